//! How an owner gives the directory up, in good order or not.

use std::time::Duration;

use outlive_directory::RunError;

use super::{Owner, Phase};
use crate::error::SupervisorError;
use crate::machine::host::{Host, exit};
use crate::machine::run::Told;
use crate::machine::{Clients, Closing, Effect, Loss, Note, Outcome, PutBack, Stop, Task, Topic, Transition};

/// How long another host has to take the region over, before this one may take it back.
const YIELDS_FOR: Duration = Duration::from_millis(1500);
/// The same after a switchover has failed here. The last owner first compares its whole directory.
const YIELDS_BACK_FOR: Duration = Duration::from_secs(30);

/// What a host does when it has closed the region.
pub(in crate::machine) enum Then {
    StandBy,
    /// The region is whole, but another process has changed a file, as this says. This host fetches
    /// the files again, unless another one is faster.
    Fetch(String),
    Exit(Outcome),
    Fail(SupervisorError),
}

impl Owner {
    /// The program does not run any more.
    pub(super) fn obey(mut self, host: &mut Host, told: Told) -> Transition {
        match told {
            Told::Restart => {
                self.restarts.reset();
                self.start_again(host)
            }
            Told::HandOver => self.leave(host, Note::SwitchedOver, Then::StandBy),
            Told::Stop(Stop::Here) => self.leave(host, Note::HandedOver, Then::Exit(Outcome::Stopped)),
            Told::Stop(Stop::Everywhere) => self.leave(host, Note::Finished, Then::Exit(Outcome::Stopped)),
        }
    }

    pub(super) fn lose(self, host: &mut Host, loss: Loss) -> Transition {
        match loss {
            Loss::Damaged(what) => self.leave(host, Note::HandedOver, Then::Fetch(what)),
            Loss::Ended(reason) => self.to(Phase::Abandoning, Task::Abandon(reason)),
        }
    }

    pub(super) fn leave(self, host: &mut Host, note: Note, then: Then) -> Transition {
        // The hook and the last commit may take long, and no host serves meanwhile.
        host.report_starting("it has ended the program, and gives the region up");
        host.effect(Effect::Admit(Clients::Wait));
        host.effect(Effect::Unmount);
        host.release();
        let closing = match then {
            Then::StandBy | Then::Fetch(_) => Closing::HandOver,
            Then::Exit(_) => Closing::Exit,
            Then::Fail(_) => Closing::Fail,
        };
        self.to(Phase::Leaving(note, then), Task::Close(note, closing))
    }

    pub(super) fn left(
        self,
        host: &mut Host,
        note: Note,
        then: Then,
        closed: Result<(), SupervisorError>,
    ) -> Transition {
        let has_failed_trial = self.is_on_trial && note != Note::SwitchedOver;
        host.yields_until = host.now
            + if has_failed_trial {
                YIELDS_BACK_FOR
            } else {
                YIELDS_FOR
            };
        let put_back = match note {
            Note::Finished | Note::FailedEverywhere(_) => PutBack::Yes,
            _ => PutBack::IfLast,
        };
        match (then, closed) {
            (Then::Fetch(what), _) => {
                host.yields_until = Duration::ZERO;
                let what = format!("the program was ended, since {what}");
                self.abandoned(host, Err(RunError::Differs { what }.into()))
            }
            (_, closed @ Err(_)) | (Then::StandBy, closed) => self.abandoned(host, closed),
            (Then::Exit(outcome), Ok(())) => {
                // A job under the name of a service does not finish that service.
                if outcome == Outcome::Finished && (!host.was_expected || self.is_alike) {
                    host.effect(Effect::ReportFinished);
                }
                self.vacate(host, put_back);
                exit(Ok(outcome))
            }
            (Then::Fail(error), Ok(())) => {
                self.vacate(host, put_back);
                host.after_error(error)
            }
        }
    }

    /// This host has the region no longer, and joins again.
    pub(super) fn abandoned(self, host: &mut Host, result: Result<(), SupervisorError>) -> Transition {
        self.vacate(host, PutBack::No);
        match result {
            Ok(()) => host.join(),
            Err(error) => host.after_error(error),
        }
    }

    fn vacate(mut self, host: &mut Host, put_back: PutBack) {
        self.fail_restart(host, "its host has given the directory up meanwhile");
        host.effect(Effect::Show(Topic::Failing, None));
        host.effect(Effect::Unmount);
        host.report_starting("");
        host.release();
        host.effect(Effect::Vacate(put_back));
    }
}
