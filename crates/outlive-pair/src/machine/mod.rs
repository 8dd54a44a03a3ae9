//! A member as a pure state machine (sans-IO): time and events in, effects out.
//!
//! [`Node`] handles roles, requests and the replicated state. It has no sockets, clocks or threads.
//! Its driver, either the running [`Member`](crate::Member) or the simulation in this crate's
//! tests, carries out its [`Effect`]s in order and reports the results as [`Event`]s:
//!
//! ```text
//!             opened                      suspected            took over
//! starting ───────────► primary   backup ───────────► taking over ───────────► primary
//!     │ owned              │  ▲      ▲  ▲                  │ lost the race
//!     └──────────────────────────────┘  └──────────────────┘
//!                          │ asked to hand over            failed: suspecting, tried again
//!                          ▼
//!                    handing over ──saved, closed──► backup
//! primary, handing over ──fenced──► backup        any ──asked to leave, crash loop, corruption──► stopped
//!
//! starting, backup ──the region is missing──► holding ──it is back, or an operator's word──► starting
//! ```
//!
//! For a region that holds less than the member's memory, see [`standing`].
//!
//! Answers go out with the effect that they depend on, to [`Output`](crate::output::Output). It
//! holds them until that effect is complete.

mod event;
mod node;
mod pair_clock;
mod serve;
pub mod standing;
#[cfg(test)]
mod tests;

pub use event::{Ask, Call, Cause, Clock, Effect, Event, Fed, Journal};
pub(crate) use node::{Aside, Reading, longest_request};
pub use node::{Limits, Node};
pub use standing::{Found, Holds, Missing, Others, Place};
