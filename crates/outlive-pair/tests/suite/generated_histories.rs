//! A typed state behaves like one process that never stops, through commands that panic halfway,
//! kills, restores, and deploys that add, rename and drop fields.

use std::collections::{BTreeMap, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use outlive::layers::{Content, Declaration};
use outlive::{OpenOptions, RegionSpec, SetKind};
use outlive_pair::{CallError, Effects, Emits, FormatError, Moment, Pair, PairError, Previous, Role, State};
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use serde::{Deserialize, Serialize};

use crate::support::{Server, config, outside, within};

type Cents = BTreeMap<u8, i64>;
/// Payer, payee and amount. The payee 0 does not exist.
type Transfer = (u8, u8, i64);

fn random() -> u64 {
    RandomState::new().hash_one(0) | 1
}

fn transfer(cents: &mut Cents, (payer, payee, amount): Transfer, emit: impl FnOnce(i64)) {
    *cents.entry(payer).or_default() -= amount;
    emit(amount);
    assert!(payee != 0, "on purpose");
    *cents.entry(payee).or_default() += amount;
}

/// One version of the program. A query returns its balances, and its token or 0.
macro_rules! bank {
    ($name:ident, $version:literal, $cents:ident, { $($fields:tt)* }, $token:expr, $($more:item)?) => {
        #[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
        struct $name<const ALIKE: bool> {
            #[serde(default)]
            $cents: Cents,
            $($fields)*
        }

        impl<const ALIKE: bool> State for $name<ALIKE> {
            type Command = Transfer;
            type Query = ();
            type Reply = (Cents, u64);

            const VERSION: u32 = $version;
            const REPLAYS_ALIKE: bool = ALIKE;

            fn name() -> &'static str {
                "Bank"
            }

            fn apply_with(&mut self, command: Transfer, _: Moment, effects: &mut Effects<Self>) -> Self::Reply {
                transfer(&mut self.$cents, command, |amount| effects.emit(amount));
                (self.$cents.clone(), 0)
            }

            fn query(&self, (): (), _: Moment) -> Self::Reply {
                (self.$cents.clone(), $token(self))
            }

            $($more)?
        }

        impl<const ALIKE: bool> Emits for $name<ALIKE> {
            type Event = i64;
        }
    };
}

bank!(First, 1, cents, { name: String }, |_| 0,);
bank!(Added, 1, cents, { name: String, #[serde(default = "random")] token: u64 }, |it: &Self| it.token,);
bank!(Renamed, 1, balances, { name: String }, |_| 0,);
bank!(Shortened, 1, cents, {}, |_| 0,);
bank!(
    Converted,
    2,
    balances,
    {},
    |_| 0,
    fn from_previous(previous: Previous<'_>) -> Result<Self, FormatError> {
        previous
            .read::<Shortened<ALIKE>>()
            .map(|old| Self { balances: old.cents })
    }
);

trait Bank: Emits<Command = Transfer, Query = (), Reply = (Cents, u64), Event = i64> {}
impl<S: Emits<Command = Transfer, Query = (), Reply = (Cents, u64), Event = i64>> Bank for S {}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Step {
    Transfer(Transfer),
    Kill,
    Rename,
    Shorten,
    BackUp,
    Restore,
}

/// The state of the process that never stops.
#[derive(Clone, Default)]
struct Alone {
    cents: Cents,
    token: u64,
    /// With the ids that the pair has given them.
    events: Vec<(u64, i64)>,
}

struct World {
    server: Server,
    /// The number of restores, which names the pair.
    restores: u32,
    members: u32,
    alone: Alone,
    /// The ids of the events that a restore has taken back.
    taken_back: Vec<u64>,
}

impl World {
    async fn try_join<S: Bank>(&mut self) -> Result<Pair<S>, String> {
        self.members += 1;
        let mut config = config(
            &format!("bank-{}", self.restores),
            &format!("member-{}", self.members),
        );
        config.crash_loop.window = Duration::ZERO;
        config.region = Some(RegionSpec::checkpoint(1 << 20));
        let joined = within(Pair::join_with(self.server.session(), config)).await;
        joined.map_err(|error| error.to_string())
    }

    async fn join<S: Bank>(&mut self) -> Pair<S> {
        self.try_join().await.expect("it joins")
    }

    /// Deploys `S` beside a second new backup, and plays the steps. The last primary is returned.
    async fn play<S: Bank, const ALIKE: bool>(&mut self, old: Pair<impl Bank>, steps: &[Step]) -> Pair<S> {
        let (one, other) = (self.join::<S>().await, self.join::<S>().await);
        within(old.leave()).await;
        let (mut primary, mut backup) = within(async {
            tokio::select! {
                () = serving(&one) => (one.clone(), other.clone()),
                () = serving(&other) => (other.clone(), one.clone()),
            }
        })
        .await;
        self.alone.token = primary.query(()).await.expect("a reply").1;
        let mut stored = None;
        for step in [&[Step::Kill], steps].concat() {
            match step {
                Step::Transfer(command) => self.transfer(&primary, command).await,
                Step::Kill => {
                    primary.handle().member().crash().await;
                    serving(&backup).await;
                    primary = std::mem::replace(&mut backup, self.join().await);
                }
                Step::Rename | Step::Shorten if S::VERSION == 1 => {
                    within(backup.leave()).await;
                    within(primary.leave()).await;
                    let (field, refusal) = match step {
                        Step::Rename => ("cents", self.try_join::<Renamed<ALIKE>>().await.err()),
                        _ => ("name", self.try_join::<Shortened<ALIKE>>().await.err()),
                    };
                    let refusal = refusal.expect("it would lose a field");
                    assert!(
                        refusal.contains(&format!("drop the field {field:?}")),
                        "{refusal}"
                    );
                    (primary, backup) = (self.join().await, self.join().await);
                }
                Step::BackUp => stored = Some((self.read_region(), self.alone.clone())),
                Step::Restore if let Some((sets, then)) = &stored => {
                    within(backup.leave()).await;
                    within(primary.leave()).await;
                    self.restore(sets, then.clone());
                    (primary, backup) = (self.join().await, self.join().await);
                }
                _ => {}
            }
            self.check(&primary, step).await;
        }
        within(backup.leave()).await;
        primary
    }

    async fn transfer(&mut self, pair: &Pair<impl Bank>, command: Transfer) {
        let reply = within(pair.submit(command)).await;
        if command.1 == 0 {
            return assert!(matches!(reply, Err(PairError::Call(CallError::Failed { .. }))));
        }
        let id = pair.last_event_id().await.expect("an id");
        let Alone { cents, events, .. } = &mut self.alone;
        transfer(cents, command, |amount| events.push((id, amount)));
        assert_eq!(reply, Ok((cents.clone(), 0)));
    }

    async fn check(&self, pair: &Pair<impl Bank>, step: Step) {
        let Alone { cents, token, events } = &self.alone;
        assert_eq!(
            within(pair.query(())).await,
            Ok((cents.clone(), *token)),
            "{step:?}"
        );
        let read = pair.events_so_far(0).await.expect("events");
        assert_eq!(
            &Vec::from_iter(read.iter().map(|it| (it.id, it.data))),
            events,
            "{step:?}"
        );
        for id in &self.taken_back {
            let read = pair.events_so_far(*id).await;
            assert!(
                matches!(read, Err(PairError::Call(CallError::EventsGone { .. }))),
                "{id}: {read:?}"
            );
        }
    }

    fn read_region(&self) -> outlive::reading::Sets {
        let (session, name) = (self.server.session(), format!("bank-{}", self.restores));
        outside(|| session.backup(&name)?.read_all()).expect("a region")
    }

    fn restore(&mut self, sets: &outlive::reading::Sets, then: Alone) {
        self.restores += 1;
        let (session, name) = (self.server.session(), format!("bank-{}", self.restores));
        let session = session.declaring(Declaration::replacing(Some(Content::Pair)));
        let write = || {
            session.create(&name, &RegionSpec::checkpoint(1 << 20))?;
            let region = session.primary(&name, &OpenOptions::default())?;
            region
                .save(sets.snapshot.clone().expect("a snapshot").bytes)?
                .wait()?;
            for set in sets.updates.iter().filter(|set| set.kind == SetKind::Update) {
                region.append(&set.bytes)?.wait()?;
            }
            region.close()
        };
        outside(write).expect("a region");
        let lost = std::mem::replace(&mut self.alone, then).events;
        self.taken_back
            .extend(lost[self.alone.events.len()..].iter().map(|it| it.0));
    }
}

async fn serving(pair: &Pair<impl Bank>) {
    let view = within(pair.wait_until(|view| view.role == Role::Primary)).await;
    assert_eq!(view.role, Role::Primary, "{view:?}");
}

async fn behaves_like_one_process<const ALIKE: bool>() {
    let step = prop_oneof![
        12 => (1..4_u8, 0..4_u8, 1..99_i64).prop_map(Step::Transfer),
        5 => prop::sample::select(&[Step::Kill, Step::Rename, Step::Shorten][..]),
        2 => Just(Step::BackUp),
        2 => Just(Step::Restore),
    ];
    let steps = prop::collection::vec(step, 80).new_tree(&mut TestRunner::deterministic());
    let steps = steps.expect("steps").current();
    let kinds = HashSet::<_>::from_iter(steps[..60].iter().map(std::mem::discriminant));
    let mut world = World {
        server: Server::start(),
        restores: 0,
        members: 0,
        alone: Alone::default(),
        taken_back: Vec::new(),
    };
    let pair = world.join::<First<ALIKE>>().await;
    let pair = world.play::<First<ALIKE>, ALIKE>(pair, &steps[..20]).await;
    let pair = world.play::<Added<ALIKE>, ALIKE>(pair, &steps[20..40]).await;
    assert_ne!(world.alone.token, 0);
    let pair = world.play::<First<ALIKE>, ALIKE>(pair, &steps[40..60]).await;
    world.play::<Converted<ALIKE>, ALIKE>(pair, &steps[60..]).await;
    assert!(kinds.len() == 6 && !world.taken_back.is_empty(), "{steps:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pair_behaves_like_one_process() {
    behaves_like_one_process::<false>().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pair_whose_editions_replay_alike_behaves_like_one_process() {
    behaves_like_one_process::<true>().await;
}
