//! `--address`: the service's own addresses move with it.
//!
//! Each host has a network namespace on one switch, and the test is their client.

use std::io::{self, BufRead, BufReader, ErrorKind, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::Signal;
use serde_json::json;

use super::{Host, Hosts, can_run_programs, eventually, shell};
use crate::support::{Process, World};

const ADDRESSES: [&str; 4] = ["--address", "10.77.0.100/24", "--address", "fd77::100/64"];
const V4: &str = "10.77.0.100:7000";
const V6: &str = "[fd77::100]:7000";

struct Network {
    hosts: Hosts,
    /// The namespaces of `a` and `b` end with these processes.
    machines: [Process; 2],
}

fn on_a_switch(test: impl FnOnce(&Network) + Send + 'static) {
    let isolated = || {
        let switch = "ip link set lo up && ip link add switch up address 02:00:00:00:00:09 type bridge \
            && ip address add 10.77.0.9/24 dev switch && ip address add fd77::9/64 dev switch nodad";
        if !can_run_programs()
            || nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).is_err()
            || !shell(switch)
        {
            return eprintln!("SKIPPED: it needs `ip`, a bridge and IPv6");
        }
        let world = World::with_media("160MiB");
        let serve = world.serve_again(&json!({"control": "10.77.0.9:7780", "data": "10.77.0.9:7781"}));
        let name = format!("greets-{}", serve.process.id());
        let (hosts, machines) = (Hosts { world, serve, name }, [1, 2].map(machine));
        hosts.compile("greets", include_str!("greets.c"));
        let network = Network { hosts, machines };
        for (host, number) in [("a", 1), ("b", 2)] {
            network.on(host, &format!(
                "echo 0 > /proc/sys/net/ipv6/conf/eth0/accept_dad && ip link set lo up && ip link set eth0 up \
                && ip address add 10.77.0.{number}/24 dev eth0 && ip address add fd77::{number}/64 dev eth0 nodad"
            ));
            eventually(|| network.on(host, "ip link show eth0").contains("state UP"));
        }
        test(&network);
    };
    std::thread::spawn(isolated).join().unwrap();
}

fn machine(number: u8) -> Process {
    let mut command = Command::new("unshare");
    command
        .args(["--net", "sh", "-c", "echo ready; exec sleep 1000"])
        .stdout(Stdio::piped());
    let machine = Process::start(command);
    assert_eq!(machine.line(), "ready");
    assert!(shell(&format!(
        "ip link add port{number} up master switch type veth peer eth0 netns {}",
        machine.id()
    )));
    machine
}

impl Network {
    fn enter(&self, host: &str) -> Command {
        let machine = self.machines[usize::from(host == "b")].id().to_string();
        self.hosts
            .world
            .on(Command::new("nsenter"), &["--net", "--target", &machine])
    }

    fn on(&self, host: &str, script: &str) -> String {
        let output = self.enter(host).args(["sh", "-c", script]).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn has_address(&self, host: &str) -> bool {
        let addresses = self.on(host, "ip -brief address");
        addresses.contains("10.77.0.100") || addresses.contains("fd77::100")
    }

    fn start(&self, host: &str, inner: &Command) -> Host {
        let mut command = self.enter(host);
        command.arg(inner.get_program()).args(inner.get_args());
        command.envs(inner.get_envs().filter_map(|(name, value)| Some((name, value?))));
        Host::of(&self.hosts.world, host, command)
    }

    fn run(&self, host: &str, options: &[&str]) -> Host {
        let options = [options, &["--advertise", host]].concat();
        self.start(
            host,
            &self
                .hosts
                .command(host, &options, r#"ls; exec "$OUT/greets" $HOST"#),
        )
    }

    fn pair(&self) -> (Host, Host) {
        let first = self.run("a", &ADDRESSES);
        first.await_event("running", 1);
        let second = self.run("b", &ADDRESSES);
        eventually(|| self.hosts.status().starts_with("ok"));
        (first, second)
    }
}

fn connect(address: &str) -> io::Result<TcpStream> {
    let client = TcpStream::connect_timeout(&address.parse().unwrap(), Duration::from_millis(300))?;
    client
        .set_read_timeout(Some(Duration::from_secs(20)))
        .map(|()| client)
}

fn ask(mut client: &TcpStream, request: &str) -> io::Result<String> {
    let mut line = String::new();
    client.write_all(request.as_bytes())?;
    BufReader::new(client).read_line(&mut line)?;
    Ok(line.trim_end().to_owned())
}

/// Waits until this host answers at both addresses, and sees the client's own ones.
fn await_served_by(host: &str) {
    for (address, client) in [(V4, "::ffff:10.77.0.9"), (V6, "fd77::9")] {
        eventually(|| {
            connect(address)
                .and_then(|it| ask(&it, "?"))
                .is_ok_and(|it| it == format!("{host} {client}"))
        });
    }
}

#[test]
fn the_addresses_move_with_a_switchover_and_the_status_names_their_host() {
    on_a_switch(|network| {
        let _hosts = network.pair();
        await_served_by("a");
        let status = || network.hosts.world.run(&["status", &network.hosts.name]).text();
        assert!(
            status().contains("address: 10.77.0.100 and fd77::100 on a"),
            "{}",
            status()
        );
        // The host's own connections must outlast the addresses.
        let sources = network.on("a", "ip route get 10.77.0.9; ip route get fd77::9");
        assert!(
            sources.contains("src 10.77.0.1 ") && sources.contains("src fd77::1 "),
            "{sources}"
        );
        network.hosts.switch_over();
        assert!(network.has_address("b") && !network.has_address("a"));
        await_served_by("b");
        eventually(|| status().contains("fd77::100 on b"));
    });
}

#[test]
fn two_hosts_never_have_an_address_and_an_old_client_gets_a_reset() {
    on_a_switch(|network| {
        let (first, second) = network.pair();
        await_served_by("a");
        let await_move = |from, to| {
            eventually(|| network.has_address(to));
            assert!(!network.has_address(from));
            await_served_by(to);
        };
        let old = [V4, V6].map(|it| connect(it).unwrap());
        old.iter().for_each(|it| drop(ask(it, "?").unwrap()));
        // A power cut, after which the machine is back.
        assert!(shell("ip link set port1 nomaster"));
        first.process.stop();
        await_move("a", "b");
        for client in old {
            assert_eq!(ask(&client, "?").unwrap_err().kind(), ErrorKind::ConnectionReset);
        }
        assert!(shell("ip link set port1 master switch"));
        first.process.signal(Signal::CONT);
        first.await_event("standing_by", 1);
        second.process.kill();
        await_move("b", "a");
    });
}

#[test]
fn an_address_that_a_machine_has_is_refused_and_left_alone() {
    on_a_switch(|network| {
        for (address, cause) in [
            ("10.77.0.9/24", "02:00:00:00:00:09 answers for 10.77.0.9"),
            ("fd77::9/64", "02:00:00:00:00:09 answers for fd77::9"),
            ("10.77.0.1/24", "this host has the address 10.77.0.1"),
            ("10.77.0.255/24", "the last address of its network"),
            ("10.78.0.100/24", "no Ethernet interface"),
        ] {
            let mut refused = network.run("a", &["--address", address]);
            assert_ne!(refused.process.wait(), 0);
            assert!(refused.said().contains(cause), "{}", refused.said());
        }
        assert!(
            network
                .on("a", "ip address show eth0 permanent")
                .contains("10.77.0.1/24")
        );
    });
}

#[test]
fn the_status_is_not_ok_while_a_backup_host_could_not_take_the_address() {
    on_a_switch(|network| {
        let (_first, second) = network.pair();
        network.on("b", "ip address delete fd77::2/64 dev eth0");
        network
            .hosts
            .await_warning("could not take the service's address");
        second.end();
        let _second = network.run("b", &ADDRESSES[..2]);
        network
            .hosts
            .await_warning("--address (10.77.0.100/24 here, 10.77.0.100/24 fd77::100/64 there)");
    });
}

impl Network {
    fn member(&self, host: &str, port: u16, address: &str) -> Host {
        let (number, memory) = (
            1 + u8::from(host == "b"),
            self.hosts.world.path(&format!("{host}.json")),
        );
        let line = format!(
            "kv --json --pair cache --size 16MiB --insecure --listen 0.0.0.0:{port} --address {address} \
            --advertise 10.77.0.{number}:{port} --remember"
        );
        let mut command = self.hosts.world.command(line.split(' '));
        self.start(host, command.arg(memory))
    }

    fn members(&self) -> (Host, Host) {
        let first = self.member("a", 7000, ADDRESSES[1]);
        await_reply("SET key value\r\n", "+OK");
        let second = self.member("b", 7000, ADDRESSES[1]);
        second.process.await_role("backup");
        (first, second)
    }
}

fn await_reply(request: &str, reply: &str) {
    eventually(|| {
        connect(V4)
            .and_then(|it| ask(&it, request))
            .is_ok_and(|it| it == reply)
    });
}

#[test]
fn the_address_of_a_key_value_pair_follows_its_primary() {
    on_a_switch(|network| {
        let _members = network.members();
        assert!(shell("ip link set port1 nomaster"));
        eventually(|| network.has_address("b"));
        assert!(!network.has_address("a"));
        await_reply("STRLEN key\r\n", ":5");
    });
}

#[test]
fn a_replaced_primary_whose_link_returns_does_not_take_the_address_again() {
    on_a_switch(|network| {
        let (first, _second) = network.members();
        network.on("a", "ip link set eth0 down");
        eventually(|| network.has_address("b") && !network.has_address("a"));
        let mut monitor = network.enter("a");
        monitor
            .args(["ip", "-4", "-oneline", "monitor", "address"])
            .stdout(Stdio::piped());
        let monitor = Process::start(monitor);
        // It tries once a second, and cannot learn meanwhile that it is replaced.
        network.on("a", "ip route add blackhole 10.77.0.9 && ip link set eth0 up");
        std::thread::sleep(Duration::from_millis(2500));
        network.on("a", "ip route delete blackhole 10.77.0.9");
        first.process.await_role("backup");
        network.on("a", "ip address add 192.0.2.1/32 dev lo");
        let change = monitor.line();
        assert!(change.contains("192.0.2.1"), "{change}");
    });
}

#[test]
fn the_status_is_not_ok_while_clients_would_not_find_a_backup_at_the_address() {
    on_a_switch(|network| {
        let _first = network.member("a", 7000, ADDRESSES[1]);
        await_reply("SET key value\r\n", "+OK");
        let status = || network.hosts.world.run(&["status"]).text();
        for (port, address) in [(7001, ADDRESSES[1]), (7000, "10.77.0.101/24")] {
            let second = network.member("b", port, address);
            eventually(|| status().contains("has another --address than the primary"));
            second.end();
            eventually(|| !status().contains("has another --address"));
        }
    });
}
