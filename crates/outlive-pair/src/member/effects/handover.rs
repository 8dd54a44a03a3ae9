//! Keeps snapshots from delaying clients, before and after a change of the primary.

use std::thread;

use crate::Service;
use crate::machine::Event;
use crate::member::core::{Core, Link};
use crate::member::shared::Input;

impl<S: Service> Core<S> {
    /// Gives up the snapshot under way, if a handover does not need it.
    pub(super) fn drop_snapshot(&mut self) {
        if let Link::Primary(primary, _) = &self.link
            && self.node.drops_snapshot()
        {
            // The snapshot's thread ends with its next write, and its events are ignored.
            self.epoch += 1;
            primary.withdraw_save("the primary hands over");
        }
    }

    /// Puts a snapshot off while another thread verifies the predecessor's. Returns whether it did.
    pub(super) fn postpone_save(&mut self) -> bool {
        let Link::Primary(primary, _) = &self.link else {
            return false;
        };
        let Some(verify) = primary
            .pending_verification()
            .filter(|_| self.node.may_postpone_save())
        else {
            return false;
        };
        let (inputs, epoch) = (self.shared.inputs.clone(), self.epoch);
        let thread = thread::Builder::new().name("pair-verify".into()).spawn(move || {
            verify();
            // The receiver is gone only when the member has ended.
            let _ = inputs.send(Input::Verified { epoch });
        });
        if thread.is_ok() {
            drop(self.node.take_frozen());
        }
        thread.is_ok()
    }

    /// Begins the snapshot that was put off in `epoch`.
    pub(in crate::member) fn save_postponed(&mut self, epoch: u64) -> Option<Event> {
        if epoch != self.epoch {
            None
        } else if self.node.freeze_again() {
            self.save_frozen()
        } else {
            let why = "the state cannot be frozen now; the snapshot is tried again".into();
            Some(Event::SaveFailed { why })
        }
    }
}
