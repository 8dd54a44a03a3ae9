//! A client that opens regions faster than the manager allows is slowed down, and does not fail.

use std::time::Duration;

use outlive::Error;
use outlive_testing::job::on_each;

use crate::support::Server;

#[test]
fn more_opens_than_a_burst_are_answered_even_without_retries() {
    let server = Server::in_memory("16MiB");
    let session = server.session_for(Duration::ZERO);
    // The manager allows an identity 500 at once, and then 250 a second. A missing region needs no
    // data connection, so even a slow machine asks faster than that.
    on_each(0..8, |_| {
        for _ in 0..130 {
            let opened = session.raw_reader("missing").map(drop);
            assert!(matches!(opened, Err(Error::NoSuchRegion { .. })), "{opened:?}");
        }
    });
}
