//! A client that opens regions faster than the manager allows is slowed down, and does not fail.

use std::time::Duration;

use outlive::{Error, OpenOptions};
use outlive_testing::job::on_each;

use crate::support::{Server, primary_of};

#[test]
fn more_opens_than_a_burst_are_answered_even_without_retries() {
    let server = Server::in_memory("16MiB");
    let (session, _owner) = (server.session_for(Duration::ZERO), primary_of(&server, "r"));
    // The manager allows an identity 500 at once, and then 250 a second. A refused owner counts,
    // and makes no data connection, so even a slow machine asks faster than that.
    on_each(0..8, |_| {
        for _ in 0..130 {
            let opened = session.primary("r", &OpenOptions::default()).map(drop);
            assert!(matches!(opened, Err(Error::Owned { .. })), "{opened:?}");
        }
    });
}
