//! Single decisions of the machine. The simulation covers how hosts act together.

use outlive::membership::{Restart, Restarted};

use super::lease::Predecessor;
use super::restarts::Failure;
use super::*;
use crate::error::SupervisorError;
use crate::program::ProgramError;

const SECOND: Duration = Duration::from_secs(1);
const CODE: Failure = Failure::Code(7);
const READY: Peer = Peer {
    state: PeerState::Ready,
    has_program_failed: false,
    has_hook_failed: false,
};

/// A machine whose tasks the test answers.
struct Script {
    machine: Machine,
    now: Duration,
    orders: Orders,
    /// All so far.
    effects: Vec<Effect>,
    task: Task,
}

impl Script {
    fn standby(kind: Kind) -> Self {
        let config = Config {
            name: "shop".to_owned(),
            kind,
            has_check: kind == Kind::Service,
            is_managed: false,
            adopts: false,
            ready_within: SECOND * 60,
            stop_within: SECOND * 30,
        };
        let mut script = Self {
            machine: Machine::new(config),
            now: SECOND,
            orders: Orders::default(),
            effects: Vec::new(),
            task: Task::Pause(Duration::ZERO),
        };
        script.answer(Event::Found { is_expected: true }).follow();
        script
    }

    /// It has taken over after this note, and is to start the program.
    fn owner(kind: Kind, note: Option<Note>) -> Self {
        let mut script = Self::standby(kind);
        script.answer(Event::Owning(Tenure {
            generation: 2,
            fenced_at: script.now,
            predecessor: Predecessor::default(),
            note,
            is_takeover: true,
            was_last_owner: false,
            is_alike: true,
            is_known: true,
        }));
        script.idle();
        script
    }

    fn answer(&mut self, event: Event) -> &mut Self {
        let orders = std::mem::take(&mut self.orders);
        let (effects, task) = self.machine.handle(self.now, orders, event);
        self.effects.extend(effects);
        self.task = task;
        self
    }

    fn follow(&mut self) -> &mut Self {
        self.answer(Event::Surveyed(Survey {
            generation: 1,
            owner: RegionOwner::Alive,
            may_open: true,
        }));
        self.answer(Event::Following)
    }

    /// The standby finds that the owner has left this note, and is gone.
    fn read(&mut self, note: Note, recovered_in: u64) -> &mut Self {
        self.answer(Event::Followed(Followed {
            generation: 3,
            sequence: 1,
            note: Some(note),
            recovered_in,
            suspected: Some(Suspected {
                since: Duration::ZERO,
                may_take_over: true,
            }),
            ..Followed::default()
        }))
    }

    fn observe(&mut self, run: RunView) -> &mut Self {
        self.now += SECOND;
        self.answer(Event::Observed(Observation {
            leased_until: self.now + SECOND,
            is_connected: true,
            run,
            ..Observation::default()
        }))
    }

    /// Lets time pass until the machine has another task than to wait.
    fn idle(&mut self) -> &mut Self {
        loop {
            match self.task {
                Task::Watch(_) => self.observe(RunView::default()),
                Task::Engage => self.answer(Event::Hook(HookEnd::Done)),
                _ => return self,
            };
        }
    }

    /// The program runs for so many seconds, in which its check has this result.
    fn run(&mut self, seconds: u32, passes: bool) -> &mut Self {
        if matches!(self.task, Task::Start) {
            self.answer(Event::Started);
        }
        for _ in 0..seconds {
            let checks = vec![(self.now + SECOND, passes.then_some(()).ok_or_else(String::new))];
            if matches!(self.task, Task::Watch(_)) {
                self.observe(RunView {
                    checks,
                    ..RunView::default()
                });
            }
        }
        self
    }

    fn exit(&mut self, failure: Option<Failure>) -> &mut Self {
        let (detail, killed) = (None, None);
        let end = Some(End::Exited {
            failure,
            detail,
            killed,
        });
        self.run(0, true)
            .observe(RunView {
                end,
                ..RunView::default()
            })
            .clean_up()
    }

    fn clean_up(&mut self) -> &mut Self {
        assert!(matches!(self.task, Task::EndRun(_)), "{:?}", self.task);
        self.answer(Event::Ended(Aftermath::default()))
    }

    /// The program fails until this host gives the region up.
    fn fail_beside(&mut self, peer: Peer) -> &mut Self {
        while matches!(self.task, Task::Start) {
            if matches!(self.exit(Some(CODE)).task, Task::AskPeers(_)) {
                self.answer(Event::Peers(Some(vec![peer])));
            }
            self.idle();
        }
        self
    }

    fn order_restart(&mut self, signal: Option<&str>) -> &mut Self {
        let signal = signal.map(str::to_owned);
        self.orders.restart = Some(Restart { id: 1, signal });
        self
    }

    fn closes_with(&self) -> Note {
        match self.task {
            Task::Close(note, _) => note,
            ref task => panic!("{task:?}"),
        }
    }

    fn has(&self, is_wanted: impl Fn(&Effect) -> bool) -> bool {
        self.effects.iter().any(is_wanted)
    }

    fn warns_of(&self, topic: Topic) -> bool {
        let last = self.effects.iter().rev().find_map(|it| match it {
            Effect::Show(of, warning) | Effect::Warn(of, warning) if *of == topic => Some(warning.is_some()),
            _ => None,
        });
        last.unwrap_or_default()
    }

    fn answers(&self) -> Vec<&str> {
        let answers = self.effects.iter().filter_map(|it| match it {
            Effect::Acknowledge(Restarted { failure, .. }) => Some(&**failure),
            _ => None,
        });
        answers.collect()
    }
}

#[test]
fn exit_code_0_finishes_a_job_and_restarts_a_service() {
    assert_eq!(
        Script::owner(Kind::Job, None).exit(None).closes_with(),
        Note::Finished
    );
    assert!(matches!(
        Script::owner(Kind::Service, None).exit(None).idle().task,
        Task::Start
    ));
}

#[test]
fn any_failure_gives_a_switchover_back() {
    let on_trial = || Script::owner(Kind::Service, Some(Note::SwitchedOver));
    assert_eq!(on_trial().exit(Some(CODE)).closes_with(), Note::HandedOver);
    assert_eq!(
        on_trial().run(61, false).clean_up().closes_with(),
        Note::HandedOver
    );
    let missing = Event::NotStarted(StartError::Command(ProgramError::NoCommand));
    assert_eq!(
        on_trial().answer(missing).clean_up().closes_with(),
        Note::HandedOver
    );
    assert!(matches!(
        on_trial().run(3, true).exit(Some(CODE)).idle().task,
        Task::Start
    ));
}

#[test]
fn only_a_host_on_which_a_job_has_failed_gives_it_up_with_the_others() {
    let everywhere = Note::FailedEverywhere(CODE);
    assert!(matches!(
        Script::standby(Kind::Job).read(everywhere, 0).task,
        Task::TakeOver { .. }
    ));
    for kind in [Kind::Job, Kind::Service] {
        let mut failed = Script::owner(kind, None);
        assert_eq!(failed.fail_beside(READY).closes_with(), Note::Failed(CODE));
        failed.answer(Event::Done).follow().read(everywhere, 0);
        let stops = matches!(failed.task, Task::Exit(Err(SupervisorError::Fails { .. })));
        assert_eq!(stops, kind == Kind::Job);
    }
}

#[test]
fn a_failure_that_the_next_owner_has_shared_and_overcome_is_forgotten() {
    let mut second = Script::owner(Kind::Service, Some(Note::Failed(CODE)));
    second
        .exit(Some(CODE))
        .idle()
        .exit(Some(CODE))
        .idle()
        .run(2, true);
    assert!(second.warns_of(Topic::Failing) && !second.has(|it| matches!(it, Effect::NoteRecovery)));
    second.run(5, true);
    assert!(!second.warns_of(Topic::Failing) && second.has(|it| matches!(it, Effect::NoteRecovery)));
    // A host that serves at once shows nothing about the other one.
    let mut sound = Script::owner(Kind::Service, Some(Note::Failed(CODE)));
    assert!(!sound.run(10, true).has(|it| matches!(it, Effect::NoteRecovery)));

    let mut first = Script::owner(Kind::Service, None);
    first.fail_beside(READY).answer(Event::Done).follow();
    assert!(first.read(Note::HandedOver, 1).warns_of(Topic::FailedHere));
    assert!(
        !first
            .answer(Event::Done)
            .read(Note::HandedOver, 3)
            .warns_of(Topic::FailedHere)
    );
}

#[test]
fn a_host_that_must_not_start_the_service_hands_it_over_without_a_lasting_warning() {
    let mut script = Script::owner(Kind::Service, None);
    script
        .answer(Event::NotStarted(StartError::Lack("a volume".to_owned())))
        .clean_up();
    assert_eq!(
        script.answer(Event::Peers(Some(vec![READY]))).closes_with(),
        Note::HandedOver
    );
    assert!(!script.warns_of(Topic::FailedHere));
}

#[test]
fn a_restart_is_done_once_and_answered_when_the_program_serves_again() {
    let mut script = Script::owner(Kind::Service, None);
    script.run(3, true).order_restart(None).run(1, true);
    assert!(script.has(|it| matches!(it, Effect::AskToEnd)));
    script.exit(None).idle().order_restart(None).run(1, true);
    assert!(script.answers().is_empty());
    assert_eq!(script.order_restart(None).run(2, true).answers(), [""]);
    assert_eq!(
        script
            .effects
            .iter()
            .filter(|it| matches!(it, Effect::AskToEnd))
            .count(),
        1
    );
}

#[test]
fn a_restart_that_fails_or_has_to_kill_says_so() {
    let mut fails = Script::owner(Kind::Service, None);
    fails
        .run(3, true)
        .order_restart(None)
        .run(1, true)
        .exit(None)
        .idle()
        .exit(Some(CODE));
    assert_eq!(fails.answers(), ["the program failed (exit code 7)"]);
    let mut kills = Script::owner(Kind::Service, None);
    kills
        .run(3, true)
        .order_restart(None)
        .idle()
        .answer(Event::Signalled(false))
        .idle();
    assert!(kills.clean_up().idle().run(3, true).answers()[0].contains("is killed"));
    let mut piped = Script::owner(Kind::PipedJob, None);
    assert!(piped.run(3, true).order_restart(None).run(1, true).answers()[0].contains("pipe"));
    assert!(!piped.has(|it| matches!(it, Effect::AskToEnd)));
}

#[test]
fn a_restart_ends_the_pause_of_a_failing_service() {
    let mut script = Script::owner(Kind::Service, None);
    script
        .exit(Some(CODE))
        .idle()
        .exit(Some(CODE))
        .idle()
        .exit(Some(CODE));
    let failed_at = script.now;
    assert!(matches!(script.order_restart(None).idle().task, Task::Start));
    assert!(script.now < failed_at + SECOND * 5);
}

#[test]
fn a_signal_is_sent_once_and_ends_nothing() {
    let mut script = Script::owner(Kind::Service, None);
    script.run(3, true).order_restart(Some("HUP")).run(1, true);
    let signalled = Some(Ok(()));
    script.order_restart(Some("HUP")).observe(RunView {
        signalled,
        ..RunView::default()
    });
    let is_sent = |it: &&Effect| matches!(it, Effect::Signal(name) if name == "HUP");
    assert_eq!(
        (script.effects.iter().filter(is_sent).count(), script.answers()),
        (1, vec![""])
    );
    assert!(!script.has(|it| matches!(it, Effect::AskToEnd)));
}
