//! Stores into mapped files are committed before a packet leaves.

use std::fs;
use std::io::Write;
use std::os::unix::net::UnixListener;

use super::steps::{SCRIPT, Steps};
use super::{Client, Hosts, PATIENT, RETRANSMITS, queue_statistics, shell, with_gate};

#[test]
fn a_reply_waits_for_a_store_and_reads_skip_the_queue_while_no_page_is_dirty() {
    with_gate(|hosts| {
        let steps = Steps::start(hosts, "a");
        for count in ['1', '2'] {
            let queued = queue_statistics()[7];
            for _ in 0..1000 {
                (&steps.client.0).write_all(b"r").unwrap();
                steps.client.reply().unwrap();
            }
            assert!(queue_statistics()[7] < queued + 500, "{:?}", queue_statistics());
            hosts.serve.process.stop();
            (&steps.client.0).write_all(b"mr").unwrap();
            assert!(!steps.client.hears_within(RETRANSMITS));
            hosts.resume_unit();
            assert_eq!(steps.client.reply().unwrap(), count);
        }
    });
}

#[test]
fn the_status_names_a_mapped_file_whose_stores_an_exit_can_confirm() {
    // A connection that ends at once, and a socket that stays.
    for exposes in ["wumr", "1m"] {
        with_gate(move |hosts| {
            let _outside = UnixListener::bind(hosts.world.path("stream")).unwrap();
            let steps = Steps::start(hosts, "a");
            steps.take("mr");
            steps.client.reply().unwrap();
            assert!(!hosts.status().contains("mapped file"));
            steps.take(exposes);
            hosts.await_warning("stores into the mapped file");
        });
    }
}

#[test]
fn the_next_host_has_the_stores_into_more_files_than_the_kernel_lists() {
    with_gate(|hosts| {
        let options = ["--size", "128MiB", "--suspect-after", "9s"];
        let steps = Steps::on(hosts, || hosts.host_with("a", &options, SCRIPT));
        steps.take("Mr");
        steps.client.reply().unwrap();
        steps.host.process.kill();
        let script = "cat many* | tr -cd M | wc -c; exec sleep 1000";
        assert_eq!(hosts.host_with("b", &options, script).process.line(), "9000");
    });
}

#[test]
fn stores_that_find_no_room_are_not_confirmed() {
    with_gate(|hosts| {
        let options = ["--max-size", "64MiB"];
        let steps = Steps::on(hosts, || hosts.host_with("a", &options, SCRIPT));
        steps.begin("Fr");
        steps.host.await_words("could not be stored");
        assert!(!steps.client.hears_within(RETRANSMITS));
    });
}

#[test]
fn lmdb_with_a_writable_map_and_sqlite_lose_nothing_without_a_sync() {
    for library in ["-DLMDB -llmdb", "-lsqlite3"] {
        with_gate(move |hosts| counts_on_after_each_kill(hosts, library));
    }
}

fn counts_on_after_each_kill(hosts: &Hosts, library: &str) {
    let store = hosts.world.path("store");
    fs::write(store.with_extension("c"), include_str!("store.c")).unwrap();
    if !shell(&format!(
        "cc -o {0} {0}.c {library} 2> /dev/null",
        store.display()
    )) {
        return eprintln!("SKIPPED: it needs the packages liblmdb-dev and libsqlite3-dev");
    }
    let mut counts = '1'..;
    for name in ["a", "b", "c"] {
        let host = hosts.host_with(name, &PATIENT, r#"exec "$OUT/store""#);
        assert_eq!(host.process.line(), "listens");
        let client = Client::udp("127.0.0.1:0", "127.0.0.1:7000");
        for count in counts.by_ref().take(20) {
            (&client.0).write_all(b"c").unwrap();

            assert_eq!(client.reply().unwrap(), count, "{library}");
        }
        hosts.await_member(|member| member["protection"] == "gate");
        host.process.kill();
    }
}
