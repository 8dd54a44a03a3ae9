//! A site whose certificates come from the user's own authority, and name only its real hosts.

use std::process::Command;

use outlive_identity::{Folder, Party};

use crate::support::Process;
use crate::support::site::{Site, vacant};

#[test]
fn a_manager_whose_certificate_lacks_the_loopback_address_resyncs_unused_regions() {
    let site = Site::new(3);
    let (world, control) = (&site.world, vacant(9));
    let trust = world.path("trust");
    let parties = [Party::Server, Party::Administrator, Party::Manager, Party::Unit];
    let hosts = site.hosts.iter().chain([&control]);
    let hosts: Vec<_> = hosts.map(|host| host.ip().to_string()).collect();
    Folder::prepare(&trust, &parties, &hosts).unwrap();
    std::fs::remove_file(trust.join("authority.key.pem")).unwrap();
    let trust_of = |host| world.path(&format!("trust-{host}"));
    for host in 0..3 {
        let copied = Command::new("cp")
            .arg("-a")
            .args([&trust, &trust_of(host)])
            .status();
        assert!(copied.unwrap().success());
    }
    let unit = |host| site.unit_trusting(host, &trust_of(host));
    let mut units: Vec<_> = (0..3).map(unit).collect();
    let mut manager = world.command(["manager", "--json", "--trust"]);
    manager
        .arg(&trust)
        .args(["--advertise-control", &control.to_string()]);
    manager.args(["--control", &format!("0.0.0.0:{}", control.port())]);
    for host in 0..3 {
        manager.args(["--unit", &site.address(host)]);
    }
    let manager = Process::start(manager);
    assert_eq!(manager.json_line()["event"], "ready");

    world.ok(&["region", "create", "orders", "--size", "8MiB", "--copies", "2"]);
    let lost = site.host_of("orders", false);
    units.remove(lost).kill();
    world.ok_with_input(&["save", "orders", "--retry-for", "60s"], b"kept");
    units.insert(lost, unit(lost));
    site.await_whole("orders");
}
