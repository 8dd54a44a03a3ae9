//! What a command can do beside changing the state: set timers, and emit events.

use std::marker::PhantomData;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::State;
use super::format::{self, Part};
use crate::ledger::{Effect, whole_ms};

/// The timers and events of one command, in [`State::apply_with`]. They are committed together with
/// that command.
///
/// ```
/// # use std::collections::BTreeSet;
/// # use std::time::Duration;
/// # use outlive_pair::{Effects, Emits, Moment, State};
/// # use serde::{Deserialize, Serialize};
/// #[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
/// struct Lights(BTreeSet<String>);
///
/// #[derive(PartialEq, Serialize, Deserialize)]
/// enum Switch {
///     On(String),
///     Off(String),
/// }
///
/// impl State for Lights {
///     type Command = Switch;
///     type Query = ();
///     type Reply = bool;
///
///     fn apply_with(&mut self, switch: Switch, _at: Moment, effects: &mut Effects<Self>) -> bool {
///         match switch {
///             Switch::On(room) => {
///                 effects.schedule(&room, Duration::from_secs(60), Switch::Off(room.clone()));
///                 self.0.insert(room)
///             }
///             Switch::Off(room) => {
///                 effects.cancel(&room);
///                 effects.emit(format!("it is dark in the {room}"));
///                 self.0.remove(&room)
///             }
///         }
///     }
///
///     fn query(&self, (): (), _at: Moment) -> bool {
///         self.0.is_empty()
///     }
/// }
///
/// impl Emits for Lights {
///     type Event = String;
/// }
/// ```
#[derive(Serialize)]
#[serde(transparent, bound = "")]
pub struct Effects<S> {
    pub(super) list: Vec<Effect>,
    #[serde(skip)]
    state: PhantomData<fn() -> S>,
}

/// A state whose commands [emit](Effects::emit) events.
pub trait Emits: State {
    /// What readers and consumers get. Later versions of the program must be able to read it.
    type Event: PartialEq + Serialize + DeserializeOwned + Send;
}

/// An event that is committed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Event<E> {
    /// Counted from 1, and the same at every primary. Ids skip ahead after a restore.
    pub id: u64,
    /// What the command has emitted.
    pub data: E,
}

impl<S: State> Effects<S> {
    /// Sets a timer, which carries out `command` once, `after` this time from the present command.
    /// It replaces any timer with this name. If it falls due while no member serves, the next
    /// primary fires it. If the command panics, it is undone, and tried again later.
    ///
    /// # Panics
    /// If serde cannot write the command and read it again unchanged.
    pub fn schedule(&mut self, name: impl ToString, after: Duration, command: S::Command) {
        let command = format::encode::<S, _>(Part::Command, &command);
        self.list.push(Effect::Schedule {
            name: name.to_string(),
            after_ms: whole_ms(after),
            command: command.unwrap_or_else(|why| panic!("{why}")),
        });
    }

    /// Removes the timer with this name, if there is one.
    pub fn cancel(&mut self, name: impl ToString) {
        self.list.push(Effect::Cancel(name.to_string()));
    }

    /// Emits an event for [readers](super::Pair::events) and [consumers](super::Pair::consume).
    ///
    /// # Panics
    /// If serde cannot write the event and read it again unchanged.
    pub fn emit(&mut self, event: S::Event)
    where
        S: Emits,
    {
        let written = format::write_bare::<S, _>("event", &event);
        self.list
            .push(Effect::Emit(written.unwrap_or_else(|why| panic!("{why}"))));
    }
}

/// For a test that calls [`State::apply_with`] itself.
impl<S> Default for Effects<S> {
    fn default() -> Self {
        Self {
            list: Vec::new(),
            state: PhantomData,
        }
    }
}
