//! `outlive start` undoes `outlive stop`, and a host can be drained.

use outlive_harness::HostEvent;
use serde_json::{Value, json};

use crate::site::{Site, eventually};

const ENABLE: &str = "outlive service enable run --name shop --dir /srv/shop";
/// Adds a line to a file at each start.
const PROGRAM: &str = "-- sh -c 'echo started >> starts; exec sleep 1000'";

fn start(site: &Site, before: &str) -> Value {
    let said = site.on('c', &format!("{before} outlive start shop --json"));
    serde_json::from_str(&said).unwrap()
}

fn await_state(site: &Site, host: char, unit: &str, state: &str) {
    let show = format!("systemctl show --property ActiveState --value {unit}");
    eventually(state, || site.on(host, &show).trim() == state);
}

fn stop(site: &Site) {
    site.on('c', "outlive stop shop");
    for host in ['a', 'b'] {
        await_state(site, host, "outlive-run@shop", "inactive");
    }
}

#[test]
fn a_stopped_program_starts_again_on_the_hosts_that_are_in_service() {
    let Some(site) = Site::new() else { return };
    site.on('a', &format!("{ENABLE} --adopt {PROGRAM}"));
    site.on('b', &format!("{ENABLE} {PROGRAM}"));
    site.await_pair();
    let both = json!({"pair": "shop", "started": ["a", "b"], "failed": [], "unreached": []});
    assert_eq!(start(&site, "outlive stop shop > /dev/null;"), both);
    let owner = site.await_pair();
    let count = "outlive run --name shop --enter -- grep -c started /srv/shop/starts";
    eventually("it has started twice", || {
        site.try_on(owner, count).is_ok_and(|it| it.trim() == "2")
    });
    site.on(
        'a',
        "! systemctl status outlive-run@shop | grep -e 'outlive run.*--adopt'",
    );

    // The order changes nothing where the program runs.
    let process = || site.on(owner, "systemctl show --property MainPID outlive-run@shop");
    let before = process();
    assert_eq!(start(&site, ""), both);
    assert_eq!(process(), before);

    stop(&site);
    site.await_ok();
    site.await_status("pair shop was stopped by an operator");
    for host in ['a', 'b'] {
        site.on(host, "systemctl start outlive-run@shop");
    }
    site.await_pair();

    stop(&site);
    site.on('b', "systemctl stop outlive-run@shop");
    await_state(&site, 'b', "outlive-start@shop", "inactive");
    let one = json!({"pair": "shop", "started": ["a"], "failed": [], "unreached": ["b"]});
    assert_eq!(start(&site, ""), one);
    await_state(&site, 'b', "outlive-run@shop", "inactive");

    stop(&site);
    site.on('a', "echo OPTIONS=--cache >> /etc/outlive/run/shop.env");
    let refusal = site.try_on('c', "outlive start shop").unwrap_err();
    assert!(refusal.contains("shop on a: with --cache"), "{refusal}");
    site.on('a', "outlive service disable run shop");
    await_state(&site, 'a', "outlive-start@shop", "inactive");
    let refusal = site.try_on('c', "outlive start shop").unwrap_err();
    assert!(refusal.contains("start it on a, b by hand"), "{refusal}");
}

#[test]
fn a_starter_returns_with_its_host_and_hinders_no_repair_or_removal() {
    let Some(site) = Site::new() else { return };
    site.on('a', &format!("{ENABLE} {PROGRAM}"));
    site.on('b', &format!("{ENABLE} {PROGRAM}"));
    site.await_pair();
    site.apply(HostEvent::ShutDown, &['b']);
    site.apply(HostEvent::Boot, &['b']);
    site.await_pair();

    stop(&site);
    site.on(
        'a',
        "outlive run --name shop --dir /srv/shop --put-back; echo restored > /srv/shop/note",
    );
    site.on('a', &format!("{ENABLE} --adopt {PROGRAM}"));
    assert_eq!(start(&site, "")["started"], json!(["a", "b"]));
    site.on('b', "rm -r /srv/shop.aside; sync -f /srv");
    assert_eq!(site.await_pair(), 'a');
    site.on(
        'a',
        "outlive run --name shop --enter -- grep restored /srv/shop/note",
    );

    stop(&site);
    site.apply(HostEvent::CutPower, &['b']);
    let shown = start(&site, "outlive --retry-for 1m status > /dev/null;");
    assert_eq!(
        (&shown["started"], &shown["unreached"]),
        (&json!(["a"]), &json!(["b"]))
    );
    site.apply(HostEvent::Boot, &['b']);
    site.await_pair();

    stop(&site);
    site.on('c', "outlive region rm shop --yes");
    site.await_ok();
}

#[test]
fn a_drained_host_runs_no_program_and_may_lose_its_power() {
    let Some(site) = Site::new() else { return };
    site.on('a', &format!("{ENABLE} --prefer {PROGRAM}"));
    site.on('b', &format!("{ENABLE} {PROGRAM}"));
    assert_eq!(site.await_pair(), 'a');
    for (name, next) in [("a.example", 'b'), ("b", 'a'), ("10.77.0.1", 'b')] {
        let said = site.on('c', &format!("outlive host drain {name}"));
        assert!(
            said.contains("moved shop to") && said.contains("may go down"),
            "{said}"
        );
        assert_eq!(site.await_pair(), next);
    }
    site.apply(HostEvent::CutPower, &['a']);
    site.await_status("NO BACKUP");
    let refusal = site.try_on('c', "outlive host drain b --wait 2s").unwrap_err();
    assert!(refusal.contains("no backup on another host"), "{refusal}");
}
