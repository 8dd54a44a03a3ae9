//! Finds an active manager that has joined the site since the client last heard of its members.
//!
//! A standby names the managers to anybody, and its answer is not authenticated. So those addresses
//! are only tried, with the usual handshake, and never stored.

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use outlive_proto::MANAGERS_QUESTION;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::locks::lock;

/// Most managers that a session learns of. Beyond that it forgets those that the site has dropped.
pub(crate) const MANAGERS: usize = 16;
/// Least time between two questions to one address, and the longest wait for its answer.
const ASK_EVERY: Duration = Duration::from_secs(2);
/// Longest answer that is read.
const ANSWER_BYTES: u64 = 8192;

/// What standbys have answered, by their addresses. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Referrals(Arc<Mutex<HashMap<String, Asked>>>);

struct Asked {
    at: Instant,
    named: Vec<String>,
}

impl Referrals {
    /// The managers that standbys have named, other than the `known` ones.
    pub(crate) fn beyond(&self, known: &[String]) -> Vec<String> {
        let mut asked = self.lock();
        asked.retain(|standby, _| known.contains(standby));
        let named = asked.values().flat_map(|it| &it.named);
        let mut others: Vec<_> = named.filter(|it| !known.contains(it)).cloned().collect();
        others.sort_unstable();
        others.dedup();
        others.truncate(MANAGERS);
        others
    }

    /// Asks in the background, so that no attempt to connect waits for it.
    pub(crate) fn ask(&self, standby: String) {
        let mut asked = self.lock();
        if asked.get(&standby).is_some_and(|it| it.at.elapsed() < ASK_EVERY) {
            return;
        }
        let (at, named) = (Instant::now(), Vec::new());
        asked.entry(standby.clone()).or_insert(Asked { at, named }).at = at;
        let referrals = self.clone();
        tokio::spawn(async move {
            if let Ok(Ok(named)) = tokio::time::timeout(ASK_EVERY, named_by(&standby)).await {
                referrals.lock().insert(standby, Asked { at, named });
            }
        });
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<String, Asked>> {
        lock(&self.0)
    }
}

async fn named_by(standby: &str) -> io::Result<Vec<String>> {
    let (mut stream, mut answer) = (outlive_identity::connect_tcp(standby).await?, String::new());
    stream.write_all(MANAGERS_QUESTION.as_bytes()).await?;
    stream.take(ANSWER_BYTES).read_to_string(&mut answer).await?;
    let named = answer.strip_prefix(MANAGERS_QUESTION).unwrap_or_default();
    let is_text = |it: &&str| it.bytes().all(|byte| byte.is_ascii_graphic());
    Ok(named
        .split_whitespace()
        .filter(is_text)
        .map(str::to_owned)
        .collect())
}
