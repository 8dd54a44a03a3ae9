//! Typed services: a state, its commands and its queries as plain types that serde supports.
//!
//! Implement [`State`] and [`join`](Pair::join) a pair. [`Pair`] then does the work that a plain
//! [`Service`](crate::Service) does itself: it encodes requests and replies, saves snapshots while
//! commands are carried out, and refuses data of another state. The [crate's page](crate) has an
//! example.
//!
//! Serde does not bring every value back: `Some(None)` becomes `None`, and a variant of an untagged
//! enum becomes the first one that fits. So the pair reads what it writes, compares the result with
//! `==`, and refuses a value that has changed. That is why the types need `PartialEq`. The manual's
//! page *Your own pair* lists such values.
//!
//! # Changing the types
//!
//! Data is stored as MessagePack with the names of fields and variants, so their order does not
//! matter and new ones can be added between two versions of a program:
//!
//! 1. Give each new field `#[serde(default)]`. Older data without the field gets the default, which
//!    may be random.
//! 2. Upgrade the backup first: stop it, and start the new program in its place.
//! 3. Switch over (`outlive switchover`), so that the new program serves.
//! 4. Upgrade the other member.
//!
//! The state passes as a snapshot, so the new program never repeats old commands. If the primary
//! crashes instead, another build takes over only if its replay has given the same results.
//!
//! You go back in the same way, also after commands that the old program does not know. It drops
//! fields that it does not know. `outlive status` names them, and the state from before is set
//! aside in another region. To forbid such a rollback, raise [`State::VERSION`] with the change:
//! an old program then stops with a message instead of continuing from newer data.
//!
//! Any other program that lacks a stored field does not serve, unless it has a higher version. Its
//! [`State::from_previous`] can then convert a state whose types have changed in any way.

mod client;
mod effects;
mod events;
mod fidelity;
mod format;
mod pair;
mod service;
mod watched;

use std::any;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::Moment;
use crate::ledger::Retention;

pub use self::client::{Elsewhere, PairClient};
pub use self::effects::{Effects, Emits, Event};
pub(crate) use self::fidelity::CHANGED;
pub use self::format::{FormatError, Previous};
pub use self::pair::{JoinError, Pair, PairError};

/// A state that a pair replicates, with its commands and queries. See the [module](self).
///
/// A snapshot is written from a clone of the state while commands are carried out. The first
/// command after the start of a snapshot waits for that clone. If the state is large, keep its
/// parts behind [`Arc`](std::sync::Arc) (serde's feature `rc`) and change them with
/// [`Arc::make_mut`](std::sync::Arc::make_mut): then a clone copies only what changes.
pub trait State: Clone + Default + PartialEq + Serialize + DeserializeOwned + Send + Sync + 'static {
    /// A request that changes the state. It is journalled, and carried out once.
    type Command: PartialEq + Serialize + DeserializeOwned + Send;
    /// A request that only reads the state. It is not journalled.
    type Query: PartialEq + Serialize + DeserializeOwned + Send;
    /// The reply to commands and queries.
    type Reply: PartialEq + Serialize + DeserializeOwned + Send;

    /// Version of these types. A program refuses data of a higher version than its own.
    const VERSION: u32 = 1;

    /// How long the pair remembers a [key](Pair::submit_once), not counting outages. The default is
    /// an hour.
    const KEYS_KEPT_FOR: Duration = Retention::DEFAULT.keys_kept_for;

    /// Room for the keys with their replies, each counted with 128 further bytes. While it is used
    /// up, new keys are refused, so that none is forgotten early. The default is 256 MiB.
    const KEY_BYTES: usize = Retention::DEFAULT.key_bytes;

    /// Room for the newest [events](Emits), each counted with 64 further bytes. A
    /// [consumer](Pair::consume) may be so far behind, and a quarter of it is kept for readers and
    /// new consumers. The default is 16 MiB.
    const EVENT_BYTES: usize = Retention::DEFAULT.event_bytes;

    /// Whether members [compare](crate::Service::compared) the encoded replies and [`Effects`] of
    /// commands, so that none serves from a state that has diverged. Set it to `false` if these
    /// contain a `HashMap` or `HashSet`. After a crash, only the same build can then take over.
    const COMPARES_REPLIES: bool = true;

    /// Whether members of the same build [compare](crate::Service::has_stable_snapshots) their
    /// states. Set it to `false` if a field may differ between them.
    const STABLE_SNAPSHOTS: bool = true;

    /// Whether all builds of the program [replay alike](crate::Service::replays_alike), so that a
    /// switchover needs no snapshot.
    const REPLAYS_ALIKE: bool = false;

    /// Whether a reply of [`query`](Self::query) may depend on `at`. The pair then commits the time
    /// before it answers, at most every 10 ms. With `false`, queries write to no disk.
    const QUERIES_USE_TIME: bool = true;

    /// Name of the data in the pair's region. Data with another name is refused. The default is the
    /// name of the type: return the old name after renaming the type.
    fn name() -> &'static str {
        let path = any::type_name::<Self>();
        let path = path.split_once('<').map_or(path, |(path, _)| path);
        path.rsplit_once("::").map_or(path, |(_, name)| name)
    }

    /// Carries out a command. Implement either this or [`apply_with`](Self::apply_with).
    ///
    /// Both members carry out the same commands in the same order, and must reach the same state.
    /// So this must be *deterministic*: it may depend on the state, the command and `at`, and on
    /// nothing else (no clock, no random number, no file, no iteration order of a `HashMap`). Put
    /// external input into the command. A panic fails the command and is undone, but all clients
    /// wait until the state is loaded again: refuse bad input with a reply.
    fn apply(&mut self, command: Self::Command, at: Moment) -> Self::Reply {
        let _ = (command, at);
        panic!(
            "`{}` must implement `State::apply` or `State::apply_with`",
            Self::name()
        )
    }

    /// As [`apply`](Self::apply), for commands that set timers or emit events.
    fn apply_with(&mut self, command: Self::Command, at: Moment, effects: &mut Effects<Self>) -> Self::Reply {
        let _ = effects;
        self.apply(command, at)
    }

    /// Answers a query.
    fn query(&self, query: Self::Query, at: Moment) -> Self::Reply;

    /// Converts the state of a lower [`VERSION`](Self::VERSION): [read](Previous::read) it as the
    /// type that it had then, and build the present one from that. The default reads it as `Self`.
    ///
    /// Timers, events and the replies of keys are not converted, so their types must stay readable.
    ///
    /// # Errors
    /// That of [`Previous::read`]. The member then does not serve.
    fn from_previous(previous: Previous<'_>) -> Result<Self, FormatError> {
        previous.read()
    }

    /// Whether `command` only makes the state smaller. While the state is too large for a snapshot
    /// in the pair's region, all other commands are refused.
    fn frees(&self, command: &Self::Command) -> bool {
        let _ = command;
        false
    }

    /// Drops what the state no longer needs at `at`. Called now and then while the state is too
    /// large for a snapshot. It must be as deterministic as [`apply`](Self::apply).
    fn tidy(&mut self, at: Moment) {
        let _ = at;
    }
}
