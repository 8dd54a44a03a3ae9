//! What an operator's program needs to manage a site. The calls are those of
//! [`Session`](crate::Session).
//!
//! | task | items |
//! |---|---|
//! | issue certificates and grant rights | [`IssueOptions`], [`IdentityView`], [`AccessRight`] |
//! | add a unit, or promote a mirror | [`UnitSpec`], [`Promotion`] |
//! | give a pair an order | [`PairOrder`] |
//! | check stored data for damage | [`Scrubber`], [`ScrubReport`] |
//! | read a unit's catalog without its manager's help | [`CatalogView`] |

pub use outlive_layout::catalog::WHOLE_SITE;

pub use crate::access::{AccessRight, IdentityView, IssueOptions, IssuedIdentity};
pub use crate::catalog::CatalogView;
pub use crate::holding::RehomeView;
pub use crate::scrub::{ScrubFinding, ScrubOptions, ScrubProgress, ScrubReport, ScrubbedSet, Scrubber};
pub use crate::session::{Directed, PairOrder, Promotion, RestartView, StartOutcome, UnitSpec};
