//! What a recent kernel does not show: the table for kernels before Linux 6.9.

use std::thread;
use std::time::{Duration, Instant};

use nix::sched::{CloneFlags, unshare};

use super::new_cgroup;
use super::rules::Cgroups;
use super::table::{Nftables, Table, TableName};

#[test]
fn a_table_that_another_process_deletes_is_restored() {
    let in_own_network = || {
        let Some(own) = unshare(CloneFlags::CLONE_NEWNET)
            .ok()
            .and_then(|()| new_cgroup().ok())
        else {
            return eprintln!("SKIPPED: it needs root, a network namespace and a writable cgroup v2");
        };
        let (table, firewall) = (Table::restored(7).unwrap(), Nftables::open().unwrap());
        table
            .change(|scope| scope.cgroups = Cgroups::of(std::slice::from_ref(&own)))
            .unwrap();
        let name = TableName::of_gate(7);
        for _ in 0..3 {
            firewall.delete(&name).unwrap();
            let deadline = Instant::now() + Duration::from_secs(60);
            while firewall.cgroups(&name).unwrap() != [own.id().unwrap()] {
                assert!(Instant::now() < deadline);
                thread::yield_now();
            }
        }
        own.remove().unwrap();
    };
    thread::spawn(in_own_network).join().unwrap();
}
