//! A retention that would remove most of a backup needs consent, once.

use std::time::Duration;

use outlive_backup::Error;

use crate::support::{save, site, small};

#[test]
fn only_a_shorter_retention_that_removes_most_needs_consent() {
    let (_server, site) = site();
    let primary = site.create(&small());
    let run = |hours: u64, shorten| {
        let at_ms = save(&primary, hours.to_string());
        let mut plan = site.plan();
        (plan.keep_for, plan.shorten) = (Some(Duration::from_secs(hours * 3600)), shorten);
        plan.once().map(|_| at_ms)
    };
    let first = Some(run(2, false).unwrap());
    run(1, false).unwrap();
    for _ in 0..2 {
        assert!(matches!(run(0, false), Err(Error::Shortens { .. })));
    }
    assert_eq!(site.state(first).unwrap(), b"2");
    run(0, true).unwrap();
    run(0, false).unwrap();
    assert!(matches!(site.state(first), Err(Error::NoSuchTime { .. })));
}
