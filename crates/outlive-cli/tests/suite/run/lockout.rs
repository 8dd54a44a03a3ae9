//! A program that serves only local clients is of no use behind `--listen`.

use std::io::Write;
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use super::{IDLES, eventually, in_own_network, shell};

#[test]
fn a_program_that_refuses_relayed_clients_is_warned_of_until_it_admits_them() {
    in_own_network(|hosts| {
        assert!(shell("ip address add 10.77.9.1/32 dev lo"));
        let program = TcpListener::bind("127.0.0.1:6380").unwrap();
        let admits = Arc::new(AtomicBool::new(false));
        let is_open = Arc::clone(&admits);
        thread::spawn(move || {
            while let Ok((mut client, from)) = program.accept() {
                if !from.ip().is_loopback() && !is_open.load(Ordering::Relaxed) {
                    drop(client.write_all(b"-DENIED local clients only\r\n"));
                }
            }
        });
        let _host = hosts.host_with(
            "a",
            &["--listen", "10.77.9.1:6379", "--port", "6380", "--hide-clients"],
            IDLES,
        );
        hosts.await_warning("--requirepass");
        hosts.await_warning("-DENIED local clients only");
        admits.store(true, Ordering::Relaxed);
        eventually(|| !hosts.status().contains("refuses the clients"));
    });
}
