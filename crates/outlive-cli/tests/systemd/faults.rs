//! The faults that each kind of service goes through.

use outlive_harness::HostEvent::{Boot, CutPower, Isolate, Reconnect, ShutDown};
use outlive_harness::Machines;

use crate::client::{Clients, Counter};
use crate::site::Site;

/// A service that `outlive-run@NAME` protects on the hosts `a` and `b`.
pub(crate) struct Protected<'a> {
    pub(crate) name: &'a str,
    pub(crate) directory: &'a str,
    pub(crate) counter: Counter,
    /// Has the manager kill the service and start it again, in a new cgroup.
    pub(crate) restart: &'a str,
    /// The daemon that manages it, if that can hang.
    pub(crate) daemon: Option<&'a str>,
}

impl Protected<'_> {
    /// No acknowledged write may be lost, no host may answer beside the owner, and the status must
    /// return to `ok` by itself.
    pub(crate) fn survives_all_faults(&self, site: &Site) {
        let (name, directory) = (self.name, self.directory);
        let signal = |host, whom, signal| {
            site.on(
                host,
                &format!("systemctl kill --kill-whom={whom} --signal={signal} outlive-run@{name}"),
            )
        };
        let signal_daemon = |host, signal| {
            self.daemon.map(|unit| {
                site.on(
                    host,
                    &format!("systemctl kill --kill-whom=main --signal={signal} {unit}"),
                )
            })
        };
        site.await_pair();
        Clients::during(&site.machines, self.counter, |clients| {
            let step = |what: &str, fault: &dyn Fn(char, char)| {
                let owner = site.await_pair();
                let backup = if owner == 'a' { 'b' } else { 'a' };
                clients.await_writes(owner);
                let sealed = format!("test -z \"$(ls -A {directory})\" && ! touch {directory}/file");
                site.on(backup, &sealed);
                eprintln!("{what}, with the owner {owner}");
                fault(owner, backup);
            };
            step("switchover", &|_, backup| {
                site.on('c', &format!("outlive switchover {name}"));
                clients.await_writes(backup);
            });
            step("restart by the manager, and a hung run", &|owner, backup| {
                site.on(owner, self.restart);
                clients.await_writes(owner);
                // No host takes over until the owner has recorded what the new containers run.
                site.await_pair();
                let _reads = clients.only_read(owner);
                signal(owner, "main", "STOP");
                clients.await_writes(backup);
                signal(owner, "main", "CONT");
            });
            step("killed run, while the manager hangs", &|owner, backup| {
                signal_daemon(owner, "STOP");
                signal(owner, "all", "KILL");
                clients.await_writes(backup);
                signal_daemon(owner, "CONT");
            });
            step(
                "partition, in which the manager starts the service again",
                &|owner, backup| {
                    signal_daemon(owner, "STOP");
                    let _reads = clients.only_read(owner);
                    site.apply(Isolate, &[owner]);
                    clients.await_writes(backup);
                    signal_daemon(owner, "CONT");
                    site.on(owner, &format!("systemd-run --quiet sh -c '{}'", self.restart));
                    (0..3).for_each(|_| clients.await_writes(backup));
                    site.apply(Reconnect, &[owner]);
                },
            );
            step("power cut", &|owner, backup| {
                site.apply(CutPower, &[owner]);
                clients.await_writes(backup);
                site.apply(Boot, &[owner]);
            });
            step("reboot", &|owner, backup| {
                site.apply(ShutDown, &[owner]);
                clients.await_writes(backup);
                site.apply(Boot, &[owner]);
            });
            step("power cut of the site", &|_, _| {
                site.apply(CutPower, &Machines::ALL);
                site.apply(Boot, &Machines::ALL);
            });
            step("end", &|_, _| site.await_ok());
        });
    }
}
