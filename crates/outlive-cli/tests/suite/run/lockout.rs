//! A program that serves only local clients is of no use behind `--listen`.

use std::io::Write;
use std::net::TcpListener;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use super::{Hosts, IDLES, eventually};

#[test]
fn a_program_that_refuses_relayed_clients_is_warned_of_until_it_admits_them() {
    let in_own_network = || {
        let set_up = "ip link set lo up && ip address add 10.77.9.1/32 dev lo";
        let is_set_up = nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).is_ok()
            && Command::new("sh")
                .args(["-c", set_up])
                .status()
                .is_ok_and(|it| it.success());
        if !is_set_up {
            return eprintln!("SKIPPED: it needs `ip` and a network namespace");
        }
        let Some(hosts) = Hosts::new() else { return };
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
        let _host = hosts.host_with("a", &["--listen", "10.77.9.1:6379", "--port", "6380"], IDLES);
        hosts.await_warning("--requirepass");
        hosts.await_warning("-DENIED local clients only");
        admits.store(true, Ordering::Relaxed);
        eventually(|| !hosts.status().contains("refuses the clients"));
    };
    thread::spawn(in_own_network).join().unwrap();
}
