//! A typed state on a pair behaves as it does in one process that never stops, or the pair refuses
//! the value. The values have the shapes that serde changes, among those that it keeps.

use std::collections::{BTreeMap, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use outlive_pair::{CallError, Effects, Emits, Moment, PairError, State};
use outlive_testing::Rehearsal;
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use serde::{Deserialize, Serialize};

const SLOTS: u8 = 3;
const HOUR: Duration = Duration::from_secs(3600);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Value {
    Number(i128),
    Text(String),
    Unit(Option<()>),
    Optional(Option<Option<Box<Value>>>),
    List(Vec<Value>),
    Map(BTreeMap<(u8, bool), Value>),
    Entry(Entry),
    Limit {
        #[serde(default = "ten", skip_serializing_if = "Option::is_none")]
        most: Option<u8>,
        #[serde(skip)]
        used: bool,
    },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Entry {
    Credit { cents: u8 },
    Debit { cents: u8 },
    Note { text: String },
}

#[allow(clippy::unnecessary_wraps, reason = "it is the default of an `Option`")]
fn ten() -> Option<u8> {
    Some(10)
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Shelf {
    identity: u64,
    slots: BTreeMap<u8, Value>,
}

impl Default for Shelf {
    fn default() -> Self {
        let identity = RandomState::new().hash_one(0);
        Self {
            identity,
            slots: BTreeMap::new(),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Command {
    Put(u8, Value),
    /// Makes a value inside the state, where it cannot be refused.
    Debit(u8),
    /// Emits the value of a slot, and copies it to the first one later.
    Announce(u8),
}

impl State for Shelf {
    type Command = Command;
    type Query = ();
    /// A text describes the state without the help of serde.
    type Reply = (String, Option<Value>);

    fn apply_with(&mut self, command: Command, _: Moment, effects: &mut Effects<Self>) -> Self::Reply {
        let replaced = match command {
            Command::Put(slot, value) => self.slots.insert(slot, value),
            Command::Debit(slot) => self.slots.insert(slot, Value::Entry(Entry::Debit { cents: 30 })),
            Command::Announce(slot) => {
                if let Some(value) = self.slots.get(&slot) {
                    effects.schedule("copy", HOUR, Command::Put(0, value.clone()));
                    effects.emit(value.clone());
                }
                None
            }
        };
        (String::new(), replaced)
    }

    fn query(&self, (): (), _: Moment) -> Self::Reply {
        (format!("{self:?}"), Some(Value::Number(self.identity.into())))
    }
}

impl Emits for Shelf {
    type Event = Value;
}

fn value() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        any::<i128>().prop_map(Value::Number),
        ".{0,3}".prop_map(Value::Text),
        any::<Option<()>>().prop_map(Value::Unit),
        any::<u8>().prop_map(|cents| Value::Entry(Entry::Credit { cents })),
        any::<u8>().prop_map(|cents| Value::Entry(Entry::Debit { cents })),
        ".{0,3}".prop_map(|text| Value::Entry(Entry::Note { text })),
        any::<(Option<u8>, bool)>().prop_map(|(most, used)| Value::Limit { most, used }),
    ];
    leaf.prop_recursive(2, 4, 2, |inner| {
        prop_oneof![
            prop::option::of(prop::option::of(inner.clone().prop_map(Box::new))).prop_map(Value::Optional),
            prop::collection::vec(inner.clone(), 0..3).prop_map(Value::List),
            prop::collection::btree_map(any::<(u8, bool)>(), inner, 0..3).prop_map(Value::Map),
        ]
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pair_behaves_like_one_process_or_refuses() {
    let commands = prop_oneof![
        6 => (0..SLOTS, value()).prop_map(|(slot, value)| Command::Put(slot, value)),
        1 => (0..SLOTS).prop_map(Command::Debit),
        2 => (0..SLOTS).prop_map(Command::Announce),
    ];
    let steps = prop::collection::vec((commands, 0..16), 200);
    let steps = steps.new_tree(&mut TestRunner::deterministic()).expect("steps");

    let mut pair = Rehearsal::<Shelf>::start().await;
    let Some(Value::Number(identity)) = pair.query(()).await.1 else {
        panic!("the query returns it");
    };
    let identity = identity.try_into().expect("it was one");
    let (mut alone, mut events) = (
        Shelf {
            identity,
            ..Shelf::default()
        },
        Vec::new(),
    );
    let mut outcomes = HashSet::new();
    pair.kill().await;
    for (step, (command, change)) in steps.current().into_iter().enumerate() {
        let mut apply = |command| alone.apply_with(command, Moment::default(), &mut Effects::default());
        outcomes.insert(match (pair.pair().submit(&command).await, command) {
            (Err(PairError::Request(_)), _) => "not sent",
            (Err(PairError::Call(CallError::Failed { .. })), Command::Announce(_)) => "undone",
            (Ok(_), Command::Announce(slot)) => {
                if let Some(value) = alone.slots.get(&slot).cloned() {
                    events.push(value.clone());
                    alone.slots.insert(0, value);
                }
                "announced"
            }
            (Err(PairError::Reply(_)), command) => {
                apply(command);
                "no reply"
            }
            (reply, command) => {
                assert_eq!(reply, Ok(apply(command)), "step {step}");
                "answered"
            }
        });
        match change {
            0 => pair.kill().await,
            1 => pair = pair.deploy().await,
            _ => {}
        }
        pair.advance(HOUR).await;
        assert_eq!(pair.query(()).await.0, format!("{alone:?}"), "step {step}");
    }
    assert_eq!(
        Vec::from_iter(pair.events(0).await.into_iter().map(|it| it.data)),
        events
    );
    assert_eq!(outcomes.len(), 5, "{outcomes:?}");
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Gauge(f64);

impl State for Gauge {
    type Command = f64;
    type Query = ();
    type Reply = f64;

    fn apply(&mut self, level: f64, _: Moment) -> f64 {
        std::mem::replace(&mut self.0, level)
    }

    fn query(&self, (): (), _: Moment) -> f64 {
        self.0
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_that_is_not_equal_to_itself_is_kept() {
    let mut gauge = Rehearsal::<Gauge>::start().await;
    gauge.call(f64::NAN).await;
    assert!(gauge.deploy::<Gauge>().await.query(()).await.is_nan());
}
