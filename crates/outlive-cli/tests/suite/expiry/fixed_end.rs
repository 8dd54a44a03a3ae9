//! A time that was asked for with `--valid` ends the access, unless `--self-renewing` is given.

use super::{Clock, NO_ACCESS, issue, lasts, ready, run, serve, until};
use crate::support::{Process, World};

#[test]
fn a_chosen_time_ends_the_access_of_a_client_that_is_in_use() {
    let world = World::new();
    let Some(clock) = Clock::new(&world, "clock") else {
        return;
    };
    let _server = ready(clock.on(serve(&world)));
    world.ok(&[
        "region", "create", "orders", "--size", "1MiB", "--reader", "guest",
    ]);
    world.ok_with_input(&["save", "orders"], b"paid");
    let service = issue(&world, "service");
    let guest = world.path("guest.json").display().to_string();
    world.ok(&["access", "issue", "guest", "--valid", "300d", "--output", &guest]);
    let watch = world.command(["watch", "orders", "--json", "--context", &guest]);
    let mut watch = Process::start(clock.on(watch));
    watch.json_line();

    clock.set(290);
    let whoami = |context, code| {
        run(
            &world,
            &clock,
            &["access", "whoami", "--retry-for", "100s", "--context", context],
            code,
        )
    };
    until("the other identity renews", || {
        whoami(&service, 0).code == 0 && lasts(&service, 400)
    });
    let said = whoami(&guest, 0).stderr;
    assert!(!lasts(&guest, 301) && said.contains("fixed time"), "{said}");
    assert!(!watch.has_ended());

    clock.set(301);
    assert!(whoami(&guest, NO_ACCESS).stderr.contains("expired"));
    until("the open data connection ends", || watch.has_ended());
    assert_eq!(watch.wait(), NO_ACCESS);
}

#[test]
fn a_self_renewing_certificate_ends_only_when_it_is_idle() {
    let world = World::new();
    let Some(clock) = Clock::new(&world, "clock") else {
        return;
    };
    let _server = ready(clock.on(serve(&world)));
    let [busy, idle] = ["busy", "idle"].map(|name| {
        let path = world.path(&format!("{name}.json")).display().to_string();
        world.ok(&[
            "access",
            "issue",
            name,
            "--valid=30d",
            "--self-renewing",
            "--output",
            &path,
        ]);
        path
    });
    let whoami = |context, code| run(&world, &clock, &["access", "whoami", "--context", context], code);

    clock.set(20);
    until("it renews", || whoami(&busy, 0).code == 0 && lasts(&busy, 49));
    assert!(!lasts(&busy, 51));

    clock.set(31);
    whoami(&busy, 0);
    assert!(whoami(&idle, NO_ACCESS).stderr.contains("expired"));
}
