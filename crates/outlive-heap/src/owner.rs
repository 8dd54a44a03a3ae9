//! Does an owner's duties, also while the program commits nothing: it reports, obeys orders, keeps
//! room for the heap's growth, and saves the heap again when its region is damaged.

use std::sync::{Arc, Mutex, Weak};
use std::thread;
use std::time::{Duration, Instant};

use outlive::Commit;
use outlive::status::MemberState;

use crate::growth::Plan;
use crate::member::{Board, Order};
use crate::memory::View;
use crate::recorder::{Recorder, lock};
use crate::{Error, Result, handover};

const DUTIES_EVERY: Duration = Duration::from_millis(100);
/// Pause between two questions whether the region has room for the same growth.
const LOOKS_AHEAD_EVERY: Duration = Duration::from_secs(10);

/// A recorder that the program shares with a thread. Its lock keeps an order out of a commit.
pub(crate) struct Owner {
    pub(crate) recorder: Recorder,
    board: Arc<Board>,
    pub(crate) outlasts_outages: bool,
    /// Why this process no longer owns the heap, and whether that was intended.
    ending: Option<(Error, bool)>,
}

impl Owner {
    /// Starts the thread, which ends with the owner.
    pub(crate) fn start(
        recorder: Recorder,
        board: &Arc<Board>,
        outlasts_outages: bool,
    ) -> Result<Arc<Mutex<Self>>> {
        recorder.primary.outlast_outages(outlasts_outages);
        let owner = Arc::new(Mutex::new(Self {
            recorder,
            board: Arc::clone(board),
            outlasts_outages,
            ending: None,
        }));
        let weak = Arc::downgrade(&owner);
        let (posted, mut asked) = (Arc::clone(board), None::<(Instant, Option<usize>)>);
        let tend = move || loop {
            thread::sleep(DUTIES_EVERY);
            if weak
                .upgrade()
                .is_none_or(|owner| lock(&owner).do_duties().is_err())
            {
                break;
            }
            let size = posted.next_size();
            let is_resting = asked.is_some_and(|(at, then)| then == size && at.elapsed() < LOOKS_AHEAD_EVERY);
            let is_service = posted.notes().is_service;
            if is_service && !is_resting && look_ahead(&weak).is_some() {
                asked = Some((Instant::now(), size));
            }
        };
        let thread = thread::Builder::new().name("outlive-owner".into());
        thread.spawn(tend).map_err(Error::system("start a thread"))?;
        lock(&owner).post();
        Ok(owner)
    }

    /// Records the view as the next commit. Any error but a refusal ends the owner.
    pub(crate) fn commit(&mut self, view: &mut View) -> Result<Commit> {
        let committed = self.obey()?.commit(view);
        committed.inspect_err(|error| {
            if error.ends_heap() {
                self.fail(error);
            }
        })
    }

    /// Carries out an operator's order, if there is one. Fails once the heap is no longer owned.
    pub(crate) fn obey(&mut self) -> Result<&mut Recorder> {
        if self.ending.is_none() {
            let outcome = match self.board.order() {
                Some(Order::Stop) => self.close().map(|()| self.stop()),
                Some(Order::HandOver { generation }) if generation == self.recorder.primary.generation() => {
                    self.hand_over()
                }
                _ => Ok(()),
            };
            outcome.unwrap_or_else(|error| self.fail(&error));
        }
        match &self.ending {
            Some((error, _)) => Err(error.clone()),
            None => Ok(&mut self.recorder),
        }
    }

    /// Like [`obey`](Self::obey), and also notices a primary that has ended.
    pub(crate) fn check(&mut self) -> Result<&mut Recorder> {
        self.notice_end();
        self.obey()
    }

    /// Waits for all commits, and gives up the region. An outage does not hold that up for ever.
    pub(crate) fn close(&mut self) -> Result<()> {
        if let Some((error, is_intended)) = &self.ending {
            return if *is_intended { Ok(()) } else { Err(error.clone()) };
        }
        self.recorder.primary.outlast_outages(false);
        self.recorder.close().inspect_err(|error| self.fail(error))?;
        self.ending = Some((outlive::Error::Closed.into(), true));
        Ok(())
    }

    /// The program may live on without closing the heap, and a standby must not wait for that.
    pub(crate) fn fail(&mut self, error: &Error) {
        if self.ending.is_none() {
            self.ending = Some((error.clone(), false));
            self.recorder.primary.fail();
            self.board.leave(Some(&error.to_string()));
        }
    }

    fn do_duties(&mut self) -> Result<()> {
        self.check()?.repair_if_due();
        self.post();
        Ok(())
    }

    pub(crate) fn notice_end(&mut self) {
        if let Some(error) = self.recorder.primary.ended() {
            self.fail(&error.into());
        }
    }

    fn hand_over(&mut self) -> Result<()> {
        self.close()?;
        self.ending = None;
        if let Err(error) = handover::watch(&mut self.recorder, &self.board) {
            tracing::warn!(heap = self.recorder.rescue.name, %error, "cannot watch the successor");
        }
        match self.recorder.reopen() {
            Err(_) if self.board.order() == Some(Order::Stop) => self.stop(),
            Err(fenced @ Error::Region(outlive::Error::Fenced { .. })) => self.leave(fenced),
            Err(error) => return Err(error),
            Ok(()) => {
                let heap = &self.recorder.rescue.name;
                tracing::warn!(heap, "no successor serves, so this process stays the owner");
                self.recorder.primary.outlast_outages(self.outlasts_outages);
                self.post();
            }
        }
        Ok(())
    }

    fn stop(&mut self) {
        let region = self.recorder.rescue.name.clone();
        self.leave(Error::Stopped { region });
    }

    /// Ends on an operator's order. The program's next call gets the `reason`.
    fn leave(&mut self, reason: Error) {
        let heap = &self.recorder.rescue.name;
        tracing::warn!(heap, "this process has given up the heap on an operator's order");
        self.ending = Some((reason, true));
        self.board.leave(None);
    }

    pub(crate) fn post(&self) {
        let primary = &self.recorder.primary;
        let (sequence, journal) = (primary.committed(), primary.usage());
        let migration = self.board.notes().migration.clone();
        let state = if migration.is_some() {
            MemberState::Starting
        } else {
            MemberState::Primary
        };
        let mut notes = self.board.post(state, primary.generation());
        notes.standing.why = migration.unwrap_or_default();
        (notes.standing.sequence, notes.standing.journal) = (sequence, journal);
        notes.may_finish = true;
    }
}

/// Finds out whether a heap that is half full has room to grow. The program goes on while the
/// manager answers. `None` if the manager was not needed.
fn look_ahead(weak: &Weak<Mutex<Owner>>) -> Option<()> {
    let (plan, board) = {
        let owner = weak.upgrade()?;
        let Owner { recorder, board, .. } = &*lock(&owner);
        (
            Plan::new(recorder, board.next_size()?, usize::MAX)?,
            Arc::clone(board),
        )
    };
    let has_room = plan.check_room().is_ok();
    board.notes().has_room = has_room;
    Some(())
}

impl Drop for Owner {
    /// Only a wait may have met the failure, which must not pass for a clean end.
    fn drop(&mut self) {
        self.notice_end();
    }
}
