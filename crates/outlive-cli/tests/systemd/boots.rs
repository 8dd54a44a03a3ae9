//! A site with a program shuts down and boots without an operator.

use outlive_harness::HostEvent::{Boot, CutPower, ShutDown};
use outlive_harness::Machines;

use crate::site::{Site, eventually};

const ENABLE: &str = "outlive service enable run --name files --dir /srv/files -- \
    sh -c 'while true; do echo $RANDOM > new; sync new; mv new file$((n = (n + 1) % 200)); sleep 0.02; done'";

#[test]
fn power_cuts_set_nothing_aside_and_a_host_boots_without_its_site() {
    let Some(site) = Site::new() else { return };
    site.on('a', ENABLE);
    site.on('b', ENABLE);
    for _ in 0..3 {
        site.await_pair();
        site.apply(CutPower, &Machines::ALL);
        site.apply(Boot, &Machines::ALL);
    }
    site.await_pair();
    for host in ['a', 'b'] {
        site.on(host, "test ! -e /srv/files.aside");
    }

    site.apply(ShutDown, &['c', 'b', 'a']);
    site.apply(Boot, &['a']);
    eventually("the boot ends", || {
        site.try_on('a', "systemctl is-active multi-user.target").is_ok()
    });
    site.apply(Boot, &['b', 'c']);
    site.await_pair();
}
