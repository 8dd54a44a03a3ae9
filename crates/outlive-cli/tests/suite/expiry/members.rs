//! `status --check` fails before the access of a running member ends, and for no other certificate.

use std::fs;

use super::{Clock, field, issue, lasts, ready, run, serve, subjects, until};
use crate::support::{Process, World};

const FOUND: i32 = 13;

/// Starts a primary and a backup with these context files.
fn pair(world: &World, clock: &Clock, contexts: [&str; 2]) -> [Process; 2] {
    [(contexts[0], "primary"), (contexts[1], "backup")].map(|(context, role)| {
        let mut command = clock.on(world.member("8MiB"));
        command.args(["--context", context]);
        let member = Process::start(command);
        member.member_address();
        member.await_role(role);
        member
    })
}

fn await_ok(world: &World, clock: &Clock) {
    run(
        world,
        clock,
        &["status", "--check", "--wait", "100s", "--retry-for", "100s"],
        0,
    );
}

/// Returns the status once it has the problem.
fn await_failure(world: &World, clock: &Clock) -> String {
    until("the end of the access is a problem", || {
        subjects(world, clock, "access_ending").is_some_and(|found| found == ["cache"])
    });
    run(world, clock, &["status", "--check"], FOUND).text()
}

#[test]
fn a_fixed_end_fails_the_check_until_the_members_file_is_replaced() {
    let world = World::new();
    let Some(clock) = Clock::new(&world, "clock") else {
        return;
    };
    let _server = ready(clock.on(serve(&world)));
    let issue = |file: &str, options: &[&str]| {
        let path = world.path(file).display().to_string();
        let line = ["access", "issue", "shop", "--administrator", "--output", &path];
        run(&world, &clock, &[&line, options].concat(), 0);
        path
    };
    let fixed = issue("fixed.json", &["--valid=30d"]);
    let renewing = issue("renewing.json", &["--renew", "--valid=30d", "--self-renewing"]);
    issue("idle.json", &["--renew", "--valid=20d"]);
    let mut members = pair(&world, &clock, [&fixed, &renewing]);

    clock.set(19);
    until("the backup renews", || lasts(&renewing, 48));
    await_ok(&world, &clock);
    assert_eq!(subjects(&world, &clock, "expiring").unwrap(), ["shop"]);

    clock.set(21);
    let said = await_failure(&world, &clock);
    assert!(
        said.contains("expires in 8 days") && said.contains("fixed time"),
        "{said}"
    );
    let next = issue("next.json", &["--renew"]);
    clock.set(22);
    until("a certificate that is only issued changes nothing", || {
        await_failure(&world, &clock).contains("expires in 7 days")
    });

    fs::rename(next, &fixed).unwrap();
    await_ok(&world, &clock);
    clock.set(31);
    await_ok(&world, &clock);
    assert!(members.iter_mut().all(|member| !member.has_ended()));
}

#[test]
fn a_context_file_that_cannot_be_renewed_fails_the_check_in_its_last_days() {
    let world = World::new();
    let Some(clock) = Clock::new(&world, "clock") else {
        return;
    };
    let _server = ready(clock.on(serve(&world)));
    let (context, certificate) = (issue(&world, "shop"), world.path("shop.pem"));
    let renewable = fs::read(&context).unwrap();
    fs::write(&certificate, field(&context, "certificate")).unwrap();
    let mut separate: serde_json::Value = serde_json::from_slice(&renewable).unwrap();
    separate["certificate"] = certificate.to_str().into();
    fs::write(&context, separate.to_string()).unwrap();
    let _members = pair(&world, &clock, [&context, &context]);

    clock.set(340);
    await_ok(&world, &clock);
    clock.set(352);
    let said = await_failure(&world, &clock);
    assert!(said.contains("only names the files"), "{said}");

    fs::write(&context, renewable).unwrap();
    clock.set(353);
    await_ok(&world, &clock);
}
