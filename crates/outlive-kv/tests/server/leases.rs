//! Reads during a lease need no unit, and a successor waits for the lease's end.

use outlive_pair::Role;

use crate::support::{Lab, eventually};
use crate::wire::Wire;

#[test]
fn reads_need_fewer_confirmations_only_with_the_option() {
    for leased_reads in [false, true] {
        let lab = Lab::start();
        let member = lab.member_with(|options| options.pair.leased_reads = leased_reads);
        let mut client = Wire::to(&member);
        client.ask("SET k v");
        assert_eq!(client.info("leased_reads"), u64::from(leased_reads));
        let mut has_confirmed = || {
            let before = member.metrics().confirms;
            assert_eq!(client.ask("GET k"), "v");
            member.metrics().confirms > before
        };
        match leased_reads {
            true => eventually(|| (!has_confirmed()).then_some(())),
            false => assert!((0..20).all(|_| has_confirmed())),
        }
    }
}

#[test]
fn a_primary_that_is_cut_off_answers_no_read_after_its_successor_has_written() {
    let lab = Lab::start();
    let (first, process) = lab.member_in_process(|options| options.pair.leased_reads = true);
    let (mut old, mut filler) = (Wire::to(&first), Wire::to(&first));
    // The successor learns of the leases from a snapshot, and has no such option itself.
    while first.metrics().snapshots == 0 {
        filler.ask(&format!("SET filler {}", "x".repeat(60_000)));
    }
    let second = lab.member();
    let mut new = Wire::to(&second);
    assert_eq!(old.ask("SET k old;GET k;GET k"), "old");
    process.kill();
    second.wait_for(Role::Primary);
    assert_eq!(new.ask("SET k new"), "+OK");
    old.send("GET k");
    assert_ne!(old.receive().as_deref(), Some("old"));
}
