//! The ways from a client to the program: the relay of `--listen`, and `outlive proxy`. The test
//! plays the program's server.

use rustix::process::Signal;

use super::{Host, Hosts, IDLES, eventually};
use crate::proxy::{Client, Echo, Proxy};

/// Starts a host whose relay leads to `program`. `$LISTEN` in the check is the relay's port.
fn host(hosts: &Hosts, name: &str, program: &Echo, check: &str) -> (Host, String) {
    let (listen, port) = (hosts.world.kept_address(), program.address.port().to_string());
    let check = check.replace("$LISTEN", listen.rsplit(':').next().unwrap());
    let options = ["--listen", &listen, "--port", &port, "--check", &check];
    (hosts.host_with(name, &options, IDLES), listen)
}

/// Asks the program through the relay, and passes once the file `HOST.ready` exists.
const LOGS_IN: &str = r#"bash -c 'exec 3<>/dev/tcp/127.0.0.1/$LISTEN && echo check >&3 && read -r _ <&3' && test -e "$OUT/$HOST.ready""#;

/// Sends a line to a program that is not ready, and lets the program become ready.
fn is_held_until_ready(hosts: &Hosts, name: &str, program: &Echo, address: &str) -> Client {
    let mut client = Client::of(address);
    client.say("early").unwrap();
    program
        .heard
        .try_iter()
        .for_each(|(line, _)| assert_eq!(line, "check"));
    // Several later checks overtake the client.
    (0..5).for_each(|_| assert_eq!(program.next().0, "check"));
    hosts.write(&format!("{name}.ready"), "");
    assert_eq!(client.hear().unwrap(), format!("{name} early"));
    client
}

#[test]
fn only_the_check_passes_the_relay_before_the_program_is_ready() {
    let Some(hosts) = Hosts::new() else { return };
    let program = Echo::start("a");
    let (host, listen) = host(&hosts, "a", &program, LOGS_IN);
    host.await_event("running", 1);
    is_held_until_ready(&hosts, "a", &program, &listen);
    host.await_event("ready", 1);
}

#[test]
fn a_check_over_http_passes_the_relay_too() {
    let Some(hosts) = Hosts::new() else { return };
    let program = Echo::start("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n");
    let (host, _) = host(&hosts, "a", &program, "http://127.0.0.1:$LISTEN/");
    host.await_event("ready", 1);
}

#[test]
fn a_proxy_leaves_a_silent_host_and_holds_clients_until_the_next_one_is_ready() {
    let Some(hosts) = Hosts::new() else { return };
    let programs = ["a", "b"].map(Echo::start);
    hosts.write("a.ready", "");
    let (first, _) = host(&hosts, "a", &programs[0], LOGS_IN);
    first.await_event("ready", 1);
    let (_second, _) = host(&hosts, "b", &programs[1], LOGS_IN);
    hosts.await_backups(1);
    let proxy = Proxy::start(&hosts.world, &hosts.name, &[]);
    let mut old = Client::of(proxy.address());
    assert_eq!(old.ask("one"), "a one");

    first.process.stop();
    old.await_reset();
    let mut new = is_held_until_ready(&hosts, "b", &programs[1], proxy.address());
    first.process.signal(Signal::CONT);
    first.await_event("lost", 1);
    assert_eq!(new.ask("two"), "b two");
}

#[test]
fn a_proxy_refuses_a_program_without_a_relay() {
    let Some(hosts) = Hosts::new() else { return };
    // It looks like an address, but without --listen it only names the host.
    let label = hosts.world.kept_address();
    let _host = hosts.host_with("a", &["--advertise", &label], IDLES);
    eventually(|| hosts.world.json(&["status"])[0]["pairs"][0]["members"][0]["role"] == "primary");
    let proxy = ["proxy", &hosts.name, "--listen", "127.0.0.1:0"];
    hosts.world.fails(&proxy, 2, "with --listen and --port");
}

#[test]
fn a_relay_that_would_hide_remote_clients_is_refused() {
    let Some(hosts) = Hosts::new() else { return };
    let mut refused = hosts.host_with("a", &["--listen", "192.0.2.21:7000", "--port", "7001"], IDLES);
    assert_eq!(refused.process.wait(), 2);
    assert!(refused.said().contains("--hide-clients"), "{}", refused.said());
}
