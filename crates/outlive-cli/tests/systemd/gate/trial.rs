//! The faults that each scenario goes through, and the checks after each one.

use std::cell::RefCell;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use outlive_harness::HostEvent::{Boot, CutPower, Isolate, Reconnect, Resume, Silence};
use serde_json::Value;

use super::connection::Protocol;
use super::load::Load;
use crate::site::{Site, comes_within, eventually, host_of};

/// `run` logs this if it could not install a gate.
const NO_GATE: &str = "each write waits for its commit";
/// Prints the gates' tables in each network namespace of a host, and their cgroups.
const GATES: &str = "for process in $(lsns --noheadings --type net --output PID); do
        nsenter --target $process --net nft list tables | grep ' outlive' || true
    done 2> /dev/null
    find /sys/fs/cgroup -name 'outlive-gate-*' 2> /dev/null || true";
/// How long a gate may take to end, and to show in the status.
const A_MOMENT: Duration = Duration::from_secs(10);
/// The writes before each fault.
const WARM_UP_WRITES: u64 = 200;
/// These show that a host serves, because fewer can be on their way at a fault.
const FRESH_WRITES: u64 = 25;

/// A service that `outlive-run@NAME` protects on the hosts `a` and `b`.
pub(super) struct Service<'a> {
    pub(super) name: &'a str,
    /// The options and the command of `outlive service enable run`.
    pub(super) arguments: &'a str,
    pub(super) protocol: Protocol,
    pub(super) port: u16,
}

/// Services that share their owner, and scripts that disturb them there.
#[derive(Default)]
pub(super) struct Scenario<'a> {
    pub(super) services: &'a [Service<'a>],
    /// Runs just before the power cut, and just before `run` is killed.
    pub(super) restart: Option<&'a str>,
    /// Runs just before the partition.
    pub(super) reload_firewall: Option<&'a str>,
    /// Runs after the partition, with its beginning in `$cut` as seconds since 1970.
    pub(super) check_partition: Option<&'a str>,
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    /// The owner reaches no other host, and its clients stay connected.
    Partition,
    /// `run` gets SIGKILL in a partition, while replies are held.
    KilledRun,
    /// The owner freezes and loses its link. It goes on after the takeover.
    SilentHost,
    PowerCut,
}

struct Trial<'a> {
    site: &'a Site,
    scenario: &'a Scenario<'a>,
    /// The load of each service that is not stopped yet, in the scenario's order.
    loads: Vec<Load>,
    /// All faults are tried before any of these fails the test, so that it shows each loss.
    findings: RefCell<Vec<String>>,
}

impl Scenario<'_> {
    /// No number that a client has written or seen may be lost, and no gate may stay behind.
    pub(super) fn loses_nothing(&self, site: &Site) {
        for host in ['a', 'b'] {
            for Service { name, arguments, .. } in self.services {
                site.on(
                    host,
                    &format!("outlive service enable run --name {name} {arguments}"),
                );
            }
            site.on(host, "sync -f /");
        }
        let mut trial = Trial {
            site,
            scenario: self,
            loads: Vec::from_iter(self.services.iter().map(|it| Load::new(it.protocol, it.port))),
            findings: RefCell::default(),
        };
        // A thread stays in the rig's network for good, and the threads that it starts begin there.
        thread::scope(|scope| {
            scope.spawn(|| {
                site.machines.plug_in().unwrap();
                trial.run();
            });
        });
        let findings = trial.findings.into_inner();
        assert!(findings.is_empty(), "{findings:#?}");
    }
}

impl<'a> Trial<'a> {
    fn run(&mut self) {
        for fault in [
            Fault::Partition,
            Fault::KilledRun,
            Fault::SilentHost,
            Fault::PowerCut,
        ] {
            self.go_through(fault);
        }
        self.await_hosts();
        while let Some(Service { name, .. }) = self.services().last() {
            self.site.on('c', &format!("outlive stop {name}"));
            self.loads.pop();
            // The end of one gate must not open another.
            if !self.loads.is_empty() {
                self.go_through(Fault::Partition);
            }
        }
        for host in ['a', 'b'] {
            self.check_no_gate(host, "`outlive stop`");
        }
    }

    fn go_through(&self, fault: Fault) {
        struct Ends<'b>(&'b AtomicBool);
        impl Drop for Ends<'_> {
            fn drop(&mut self) {
                self.0.store(true, SeqCst);
            }
        }
        let began = Instant::now();
        let [owner, backup] = self.await_hosts();
        let is_over = AtomicBool::new(false);
        thread::scope(|scope| {
            let _ends = Ends(&is_over);
            for load in &self.loads {
                load.start(scope, [owner, backup], &is_over);
            }
            self.loads
                .iter()
                .for_each(|load| load.await_writes(owner, WARM_UP_WRITES));
            self.check_gates(owner);
            self.cause(fault, owner, backup);
            self.await_no_unsent_reply(owner);
        });
        for (service, load) in self.services().iter().zip(&self.loads) {
            let (made, broken) = load.audit(backup);
            let result = format!(
                "{}, {fault:?} of {owner}: lost {} of {} acknowledged writes, and {} of {} values that were read",
                service.name,
                broken.acknowledged.len(),
                made.acknowledged.len(),
                broken.seen.len(),
                made.seen.len(),
            );
            eprintln!("{result} ({:.0?})", began.elapsed());
            if !broken.acknowledged.is_empty() || !broken.seen.is_empty() || made.seen.is_empty() {
                self.find(result);
            }
        }
    }

    /// Returns when `backup` serves, and `owner` has its power and its network again.
    fn cause(&self, fault: Fault, owner: char, backup: char) {
        let (site, scenario) = (self.site, self.scenario);
        if let (Fault::KilledRun | Fault::PowerCut, Some(restart)) = (fault, scenario.restart) {
            site.on(owner, restart);
            self.await_serving(owner);
            // No host takes over until the owner has recorded what the new containers run.
            self.await_hosts();
        }
        let heal = match fault {
            Fault::Partition => {
                scenario.reload_firewall.map(|script| site.on(owner, script));
                site.apply(Isolate, &[owner]);
                let cut = SystemTime::now()
                    .duration_since(UNIX_EPOCH)
                    .unwrap()
                    .as_secs_f64();
                self.await_serving(backup);
                scenario
                    .check_partition
                    .map(|script| site.on(owner, &format!("cut={cut}; {script}")));
                Reconnect
            }
            Fault::KilledRun => {
                site.apply(Isolate, &[owner]);
                self.loads.iter().for_each(|load| load.await_held_replies(owner));
                // A restarted `run` would hide what the killed one has left.
                self.systemctl(owner, &["kill --kill-whom=main --signal=KILL", "stop"]);
                self.check_no_gate(owner, "a killed `run`");
                self.await_serving(backup);
                self.systemctl(owner, &["start --no-block"]);
                Reconnect
            }
            Fault::SilentHost => {
                site.apply(Silence, &[owner]);
                self.await_serving(backup);
                Resume
            }
            Fault::PowerCut => {
                site.apply(CutPower, &[owner]);
                self.await_serving(backup);
                Boot
            }
        };
        site.apply(heal, &[owner]);
    }

    /// Waits until the site is whole, and checks that no `run` has lacked a gate so far. Returns
    /// the owner and the backup host.
    fn await_hosts(&self) -> [char; 2] {
        let owners = Vec::from_iter(self.site.await_pairs(self.loads.len()).iter().map(host_of));
        assert!(owners.iter().all(|owner| *owner == owners[0]), "{owners:?}");
        for host in ['a', 'b'] {
            let log = self.site.on(host, "journalctl --unit 'outlive-run@*'");
            if let Some(line) = log.lines().find(|line| line.contains(NO_GATE)) {
                self.find(line.to_owned());
            }
        }
        if owners[0] == 'a' { ['a', 'b'] } else { ['b', 'a'] }
    }

    /// Writes that wait for their commit would lose nothing either, so gates must hold packets.
    fn check_gates(&self, owner: char) {
        let is_gated =
            |primary: &Value| primary["protection"] == "gate" && primary["gate"]["held"].as_u64() > Some(0);
        if !comes_within(A_MOMENT, || {
            self.site.await_pairs(self.loads.len()).iter().all(is_gated)
        }) {
            self.find(format!("the status shows no gate that holds packets on {owner}"));
        }
        if !self.site.on(owner, GATES).contains("table") {
            self.find(format!("{owner} has no table of a gate"));
        }
    }

    fn check_no_gate(&self, host: char, after: &str) {
        let gates = || self.site.on(host, GATES);
        if !comes_within(A_MOMENT, || gates().is_empty()) {
            self.find(format!("{after} has left this on {host}: {}", gates()));
        }
    }

    fn find(&self, finding: String) {
        self.findings.borrow_mut().push(finding);
    }

    /// The kernel goes on sending the replies of a dead program, so the clients must listen until
    /// it has none left.
    fn await_no_unsent_reply(&self, host: char) {
        for Service { port, .. } in self.services() {
            let unsent =
                format!("ss --no-header --tcp --numeric state connected sport = :{port} | awk '$3 > 0'");
            eventually(&format!("{host} has nothing to send from port {port}"), || {
                self.site.on(host, &unsent).is_empty()
            });
        }
    }

    /// The services that are not stopped yet.
    fn services(&self) -> &'a [Service<'a>] {
        &self.scenario.services[..self.loads.len()]
    }

    fn await_serving(&self, host: char) {
        self.loads
            .iter()
            .for_each(|load| load.await_writes(host, FRESH_WRITES));
    }

    /// Applies each command to the `run` of all services.
    fn systemctl(&self, host: char, commands: &[&str]) {
        let services = self.services().iter();
        let units: String = services.map(|it| format!(" outlive-run@{}", it.name)).collect();
        let script: String = commands
            .iter()
            .map(|it| format!("systemctl {it}{units}\n"))
            .collect();
        self.site.on(host, &script);
    }
}
