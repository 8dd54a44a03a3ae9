//! Lets the members of a process leave before it ends, so that a stop leaves a final snapshot.

use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};
use std::{io, process, thread};

use super::Member;
use super::shared::{Input, Shared, lock};
use crate::Role;

/// How long the end of a process waits for a primary, whose unit or service may hang.
const PRIMARY_LEAVES: Duration = Duration::from_secs(30);
/// How long it waits for another member, which has only a last report to send.
const OTHER_LEAVES: Duration = Duration::from_secs(1);
const LOOK_EVERY: Duration = Duration::from_millis(5);

/// Each member with its process, because a forked child has none of the parent's threads.
static MEMBERS: Mutex<Vec<(u32, Weak<Shared>)>> = Mutex::new(Vec::new());

pub(super) fn register(shared: &Arc<Shared>) -> io::Result<()> {
    let mut members = lock(&MEMBERS);
    members.retain(|(_, member)| member.strong_count() > 0);
    members.push((process::id(), Arc::downgrade(shared)));
    crate::sigterm::before_default(Member::leave_all)?;
    Ok(())
}

impl Member {
    /// Lets the members of this process leave that need a final snapshot. Waits for a bounded time.
    #[doc(hidden)]
    pub fn leave_all() {
        let members = lock(&MEMBERS).clone();
        let own = members.iter().filter(|(owner, _)| *owner == process::id());
        leave(&own.filter_map(|(_, member)| member.upgrade()).collect::<Vec<_>>());
    }

    /// For tests: ends the member as a crash would, without a final snapshot.
    #[doc(hidden)]
    pub async fn crash(&self) {
        self.tell(Input::Dropped);
        self.wait_until(|_| false).await;
    }

    /// Lets the member leave, even if its last handle is dropped now.
    #[doc(hidden)]
    pub fn leave_in_background(&self) {
        if self.role().role != Role::Stopped {
            let inner = Arc::clone(&self.inner);
            let thread = thread::Builder::new().name("pair-leave".into());
            // Without a thread, the member ends as in a crash.
            let _ = thread.spawn(move || leave(std::slice::from_ref(&inner.shared)));
        }
    }
}

fn leave(members: &[Arc<Shared>]) {
    for member in members {
        member.tell(Input::Leave);
    }
    let patience = |member: &Arc<Shared>| match member.view.borrow().role {
        Role::Stopped => Duration::ZERO,
        Role::Primary | Role::HandingOver | Role::TakingOver => PRIMARY_LEAVES,
        _ => OTHER_LEAVES,
    };
    let began = Instant::now();
    while members.iter().any(|member| began.elapsed() < patience(member)) {
        thread::sleep(LOOK_EVERY);
    }
}
