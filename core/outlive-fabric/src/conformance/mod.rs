//! What every provider must do: one list of named cases that runs unchanged on all providers.
//!
//! A provider implements [`Harness`], which says how to serve it, connect to it and, where
//! possible, interfere with it. [`run`] takes the providers and returns a table of cases and
//! providers. A case panics with what it expected if the provider does not conform. If a provider
//! has no way to show something, its harness returns [`Unable`] with the reason. That counts as a
//! failure unless the case is on the list of what this provider is known to be unable to show.
//!
//! The cases require what the design promises and no more. No rule depends on the order in which
//! operations that are in flight together are placed, so no case tests that order.

mod admission;
mod bench;
mod connections;
mod granularity;
mod lines;
mod ordering;
mod persistence;
mod refusals;
mod report;
mod revocation;
mod sessions;
mod sizes;
mod visibility;
mod waiting;

use std::sync::Arc;
use std::time::Duration;

use crate::testing::{Memory, TestTarget};
use crate::{Endpoint, FabricError, Ticket};

pub use report::{Provider, Report, Verdict, run};

/// How the suite reaches a provider.
pub trait Harness: Sized + Send + Sync + 'static {
    /// The provider's endpoint.
    type Endpoint: Endpoint + 'static;

    /// Whether reads reach a cache, in which a write lands before the medium can refuse it.
    const READS_CACHE: bool = false;

    /// Memory for a target that this provider can serve.
    fn memory(len: usize) -> Arc<Memory> {
        Memory::new(len, true)
    }

    /// Serves `target` to endpoints with these settings.
    fn serve(target: Arc<TestTarget>, settings: Settings) -> Self;

    /// Connects to the target.
    ///
    /// # Errors
    /// The provider's.
    fn connect(&self, ticket: &Ticket) -> Result<Self::Endpoint, FabricError>;

    /// Connects as a hostile initiator does: sends its own proof even if the target's proof is
    /// wrong.
    ///
    /// # Errors
    /// The provider's.
    fn connect_blindly(&self, ticket: &Ticket) -> Result<(), FabricError>;

    /// Connects over a line that the test can interfere with.
    ///
    /// # Errors
    /// Why the provider has no such line.
    fn connect_on_a_line(&self, ticket: &Ticket) -> Result<(Self::Endpoint, Box<dyn Line>), Unable>;

    /// Removes the target, as when the unit shuts down.
    fn shut_down(&self);
}

/// Settings for the endpoints of a [`Harness`].
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// An endpoint gives up its connection after this long without any sign of progress.
    pub op_timeout: Duration,
    /// Operations that may be in flight.
    pub window_ops: usize,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            op_timeout: Duration::from_secs(10),
            window_ops: 4096,
        }
    }
}

/// The line between one initiator and the target, for tests to interfere with.
pub trait Line: Send {
    /// From now on nothing travels in either direction, and neither side is notified, as when a
    /// host loses power, its process is stopped, or a cable is pulled. What is sent waits.
    fn fall_silent(&self);

    /// As [`fall_silent`](Self::fall_silent), after `bytes` more bytes have travelled to the
    /// target. Where the provider can be interrupted there, this is in the middle of an operation.
    fn fall_silent_after(&self, bytes: u64);

    /// Ends the silence: what waited travels on.
    fn heal(&self);

    /// Breaks the line: both sides learn that the connection is lost.
    fn cut(&self);

    /// Half-closes the connection: the initiator's host announces the end of its data, and still
    /// receives.
    ///
    /// # Errors
    /// Why this provider has no half-close.
    fn end_sending(&self) -> Result<(), Unable>;

    /// Delivers bytes to the target that a correct initiator would never send.
    ///
    /// # Errors
    /// Why this provider cannot do it.
    fn inject(&self, bytes: &[u8]) -> Result<(), Unable>;
}

/// The provider has no way to show what a case asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unable {
    /// The reason.
    pub reason: String,
}

impl Unable {
    /// With this reason.
    pub fn because(reason: &str) -> Self {
        Self {
            reason: reason.to_owned(),
        }
    }
}

/// One requirement that every provider must meet.
#[derive(Clone, Copy)]
pub struct Case {
    /// The subject of the case.
    pub theme: &'static str,
    /// The requirement.
    pub name: &'static str,
    run: fn() -> Result<(), Unable>,
}

impl Case {
    /// Runs the case on the calling thread.
    pub fn check(&self) -> Verdict {
        report::carry_out(self.run)
    }
}

/// The return value of a case that does not panic.
trait Ending {
    fn verdict(self) -> Result<(), Unable>;
}

impl Ending for () {
    fn verdict(self) -> Result<(), Unable> {
        Ok(())
    }
}

impl Ending for Result<(), Unable> {
    fn verdict(self) -> Result<(), Unable> {
        self
    }
}

macro_rules! list {
    ($($theme:ident { $($name:ident)+ })+) => {
        /// The list of cases, the same for each provider.
        pub fn cases<H: Harness>() -> Vec<Case> {
            vec![$($(Case {
                theme: stringify!($theme),
                name: stringify!($name),
                run: || $theme::$name::<H>().verdict(),
            }),+),+]
        }
    };
}

list! {
    granularity {
        any_offset_and_length
        every_offset_and_length_around_every_border
        neighbours_are_never_disturbed
        parts_are_placed_side_by_side
    }
    sizes {
        the_longest_operations_and_longer_ones
        odd_and_large_sizes
        a_long_read_fills_its_callers_memory
        nothing_at_all_is_an_operation_too
    }
    ordering {
        completions_come_in_the_order_of_posting
        a_write_after_a_completed_one_wins
        more_operations_than_the_window_holds
        a_small_window_holds_everything_in_turn
    }
    visibility {
        a_read_sees_the_writes_before_it
        what_is_placed_is_seen_by_everybody
        written_told_and_read
        a_read_beside_a_write_sees_each_byte_old_or_new
        a_checksum_is_that_of_what_a_read_brings
    }
    refusals {
        refusals_touch_nothing_and_the_connection_goes_on
        one_byte_too_far_is_refused
        readers_cannot_write
        a_key_of_another_connection_is_unknown
        refusals_between_operations_change_neither
        what_is_not_the_protocol_ends_its_connection_only
    }
    persistence {
        a_persist_covers_what_was_posted_before_it
        every_connection_has_its_own_persists
        a_medium_that_cannot_persist_refuses_to
        a_failed_medium_refuses_and_says_so
        after_a_failed_flush_nothing_is_acknowledged
    }
    revocation {
        nothing_lands_after_a_confirmed_stop
        a_stop_amid_large_writes_of_several_connections
        a_stop_of_whoever_fell_silent_inside_a_write_is_confirmed
        a_stop_ends_whoever_waits_for_its_window
        an_idle_connection_learns_that_it_was_stopped
        a_stop_is_for_its_connection_only
    }
    connections {
        connections_share_memory_and_nothing_else
        each_of_hundreds_has_its_own_key
        connections_come_and_go
    }
    lines {
        whoever_ends_its_sending_is_served_to_its_end
        a_silent_target_is_given_up
        a_silence_that_ends_in_time_costs_nothing
        after_a_loss_one_reads_compares_and_goes_on
        the_target_learns_of_a_lost_line
    }
    admission {
        a_ticket_is_good_for_one_connection
        a_ticket_that_many_show_lets_one_in
        a_wrong_secret_lets_nobody_in
        other_terms_let_nobody_in
        an_impostor_is_given_nothing
        a_ticket_survives_three_wrong_answers_and_not_four
        another_ticket_changes_what_a_connection_may
        a_ticket_that_is_not_taken_changes_nothing
    }
    sessions {
        the_session_tells_what_may_be_used
        the_target_learns_that_a_connection_closed
        an_endpoint_dropped_amid_work_is_closed
        a_target_that_is_gone_is_an_error
        a_target_that_goes_amid_work_leaves_nothing_open
        another_incarnation_says_so
        an_idle_connection_stays
    }
    waiting {
        a_wait_for_nothing_ends_with_its_timeout
        polling_alone_gets_everything_done
        a_descriptor_says_when_to_look
        unsent_bytes_wait_for_output
        an_endpoint_goes_from_thread_to_thread
    }
}
