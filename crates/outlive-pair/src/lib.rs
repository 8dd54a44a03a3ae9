//! Process pairs: a service whose state, replies and clients survive the process that runs it.
//!
//! Implement [`State`] for a type that serde supports, and [join](Pair::join) a [`Pair`] in each of
//! two processes:
//!
//! ```no_run
//! use outlive_pair::{Moment, Pair, State};
//! use serde::{Deserialize, Serialize};
//!
//! #[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
//! struct Tally {
//!     votes: u64,
//! }
//!
//! #[derive(PartialEq, Serialize, Deserialize)]
//! enum Command {
//!     Vote { count: u64 },
//! }
//!
//! impl State for Tally {
//!     type Command = Command;
//!     type Query = ();
//!     type Reply = u64;
//!
//!     fn apply(&mut self, Command::Vote { count }: Command, _at: Moment) -> u64 {
//!         self.votes += count;
//!         self.votes
//!     }
//!
//!     fn query(&self, (): (), _at: Moment) -> u64 {
//!         self.votes
//!     }
//! }
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let tally = Pair::<Tally>::join("tally", "10.0.0.1:7000").await?;
//! let votes = tally.submit_once("ballot 17", Command::Vote { count: 3 }).await?;
//! assert_eq!(tally.query(()).await?, votes);
//! # Ok(())
//! # }
//! ```
//!
//! With [`Effects`], a command also sets timers and emits events. [`typed`] explains how to change
//! the types later, and [`PairClient`] finds the primary for a client. The crate's example
//! `box_office` is a whole web service.
//!
//! # How a pair works
//!
//! The two members find their roles by themselves. The primary journals requests into the pair's
//! region, many at a time. It releases a reply only when everything that the reply may reflect is
//! committed and the unit has confirmed that the primary still owns the region. The backup applies
//! the journal as it grows. When the primary dies or falls silent, the backup fences it at the
//! unit, reads the rest of the journal, and serves.
//!
//! # A service over bytes
//!
//! Below [`State`], a [`Service`] (apply a request, snapshot the state, restore it) and a
//! [`Member`] take requests, replies and snapshots as bytes:
//!
//! ```no_run
//! use outlive::{Context, RegionSpec, Session};
//! use outlive_pair::{Member, Moment, PairConfig, Request, RestoreError, Service};
//!
//! /// Remembers the last request.
//! #[derive(Default)]
//! struct Last(Vec<u8>);
//!
//! impl Service for Last {
//!     fn is_read_only(&self, request: &[u8]) -> bool {
//!         request.is_empty()
//!     }
//!     fn apply(&mut self, request: &[u8], _at: Moment) -> Vec<u8> {
//!         std::mem::replace(&mut self.0, request.to_vec())
//!     }
//!     fn query(&self, _request: &[u8], _at: Moment) -> Vec<u8> {
//!         self.0.clone()
//!     }
//!     fn snapshot(&self) -> Vec<u8> {
//!         self.0.clone()
//!     }
//!     fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
//!         self.0 = snapshot.to_vec();
//!         Ok(())
//!     }
//! }
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let session = Session::connect(&Context::discover(None)?)?;
//! let config = PairConfig::new("last", "10.0.0.1:7000", Some(RegionSpec::checkpoint(64 << 20)));
//! let member = Member::start(session, config, Last::default())?;
//! let client = member.open_session().await?;
//! let reply = member.call(Request::numbered(client, 1, "hello")).await?;
//! # Ok(())
//! # }
//! ```
//!
//! # Guarantees and limits
//!
//! Not part of this crate: consensus (the unit decides which member owns the region), client
//! protocols (`outlive-kv` has one), and state larger than memory.
//!
//! Invariants, checked by a simulation of whole pairs:
//! - No reply leaves before the sets that it may reflect are committed.
//! - A member whose access was revoked answers nothing, reads included.
//! - A numbered request is carried out at most once. If it is repeated, it gets the same reply.
//! - A member does not serve from a state that gave other replies than the primary's did
//!   ([`Service::compared`]).
//! - State passes to other code as a snapshot, or by a replay that is verified
//!   ([`Service::replays_alike`]).
//! - An acknowledged request is part of every later state.
//!
//! A single request fails with [`CallError`], which says whether the request may have been carried
//! out. The whole pair fails by stopping with a message ([`RoleView::stopped`]): if it keeps
//! crashing, or if its journal is damaged below the last acknowledged set. A state that has
//! outgrown the largest snapshot of its region can still be read and made smaller
//! ([`Service::weigh`]).

#[doc(hidden)]
pub mod batch;
pub mod config;
mod deploy;
#[doc(hidden)]
pub mod frozen;
mod guard;
mod keeper;
mod lead;
mod lease;
#[doc(hidden)]
pub mod ledger;
#[doc(hidden)]
pub mod machine;
pub mod member;
#[doc(hidden)]
pub mod output;
pub mod recognise;
#[doc(hidden)]
pub mod replica;
#[doc(hidden)]
pub mod replies;
pub mod request;
pub mod role;
pub mod service;
mod sigterm;
#[cfg(test)]
mod simulation;
mod tenure;
#[cfg(test)]
mod testing;
pub mod typed;

pub use config::{ConfigError, CrashLoop, FlowBounds, PairConfig, ReplyBounds};
#[doc(hidden)]
pub use deploy::trial::Trials;
pub use keeper::start_keeper;
pub use lead::{Journalled, Led, Turn};
pub use member::{Member, StartError};
pub use request::{CallError, ParseSessionIdError, Request, SessionId};
pub use role::{MemberMetrics, Role, RoleView, Takeover};
pub use service::{Frozen, Moment, RestoreError, Service, Weight};
pub use typed::{
    Effects, Elsewhere, Emits, Event, FormatError, JoinError, Pair, PairClient, PairError, Previous, State,
};

/// Tests the example in the README.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
