//! Follows the managers of a site whose hosts come and go.
//!
//! A session must know of a new manager before the last one that it knows is lost. So it keeps
//! asking, and writes the answer into its context file for the next start.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use outlive_proto::{JOINED_HEADER, MANAGER_HEADER, v1};
use tonic::Response;

use super::Control;
use super::renewal::{Failure, SAVING, authority_marks, failure};
use crate::Context;
use crate::connecting::Transport;

/// Interval for looking whether the session has connected again.
const TICK: Duration = Duration::from_secs(1);
/// Ticks between two questions to a site that hosts can join.
const ASK_EVERY: u32 = 3;

/// Tells the transport which managers an answer to `WhoAmI` names. Returns them if hosts can join
/// the site.
pub(crate) fn learn_managers(
    transport: &dyn Transport,
    answer: &Response<v1::Identity>,
) -> Option<Vec<String>> {
    let named = answer.metadata().get_all(MANAGER_HEADER);
    let named: Vec<_> = named.iter().flat_map(|address| address.to_str()).collect();
    transport.learn_managers(&named);
    let has_joined = answer.metadata().contains_key(JOINED_HEADER);
    has_joined.then(|| named.into_iter().map(str::to_owned).collect())
}

impl Control {
    /// Follows the managers while the session lives. `joined` is from [`learn_managers`], and
    /// `marks` from [`authority_marks`].
    pub(crate) fn follow_managers(&self, mut joined: Option<Vec<String>>, mut marks: Option<String>) {
        let (transport, mut client) = (Arc::clone(&self.transport), self.client.clone());
        let Some(mut connects) = transport.connects() else {
            return;
        };
        let mut saved = match (transport.context(), &joined) {
            (Some(context), Some(managers)) if save(context, managers) => joined.clone(),
            _ => None,
        };
        let renewal_due = Arc::clone(&self.renewal_due);
        self.handle().spawn(async move {
            for tick in (0..ASK_EVERY).rev().cycle() {
                tokio::time::sleep(TICK).await;
                // After a restart, a single server may be the first host of a site.
                let is_due = transport.connects() != Some(connects) || joined.is_some() && tick == 0;
                if !is_due {
                    continue;
                }
                let answer = client.who_am_i(v1::WhoAmIRequest {}).await;
                joined = match answer.map_err(|status| failure(&status)) {
                    Ok(answer) => {
                        let before = std::mem::replace(&mut marks, authority_marks(&answer));
                        let has_changed = before != marks || transport.connects() != Some(connects);
                        renewal_due.fetch_or(has_changed, Ordering::Relaxed);
                        learn_managers(&*transport, &answer)
                    }
                    Err(Failure::Transient) => continue,
                    Err(Failure::Obstacle(_)) => None,
                };
                connects = transport.connects().unwrap_or_default();
                if let (Some(context), Some(managers)) = (transport.context(), &joined)
                    && saved != joined
                    && save_aside(context.clone(), managers.clone()).await
                {
                    saved.clone_from(&joined);
                }
            }
        });
    }
}

/// Saves on a thread of its own: this one answers the manager, and must not wait for a disk.
async fn save_aside(context: Context, managers: Vec<String>) -> bool {
    let (done, outcome) = tokio::sync::oneshot::channel();
    // Without a thread the sender is dropped, and the next answer is saved.
    drop(std::thread::Builder::new().spawn(move || done.send(save(&context, &managers))));
    outcome.await.unwrap_or(false)
}

/// Returns false if it is to be repeated, because another thread is writing a context file.
fn save(context: &Context, managers: &[String]) -> bool {
    let Ok(_alone) = SAVING.try_lock() else {
        return false;
    };
    if let Err(obstacle) = context.add_managers(managers) {
        tracing::warn!("the site has managers that this client will not know after a restart: {obstacle}");
    }
    true
}
