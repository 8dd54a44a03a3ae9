//! Certificates renew themselves, and an end or a wrong clock is named.

pub(crate) mod clock;
mod fixed_end;
mod members;
mod untrusted;

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant, SystemTime};

use outlive_identity::{Authority, Validity};
use serde_json::Value;

use self::clock::Clock;
use crate::support::host::Host;
use crate::support::site::{Site, vacant};
use crate::support::{Outcome, Process, World, ends_well, scrape, serving};

const NO_ACCESS: i32 = 9;
/// Timeout; nothing in these tests takes this long.
const PATIENCE: Duration = Duration::from_secs(120);

/// Polls until `holds`. `what` names it if that never happens.
fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let began = Instant::now();
    while !holds() {
        assert!(began.elapsed() < PATIENCE, "never: {what}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

fn run(world: &World, clock: &Clock, arguments: &[&str], code: i32) -> Outcome {
    ends_well(&mut clock.on(world.command(arguments)), &[code])
}

fn ready(command: Command) -> (Process, Value) {
    let process = Process::start(command);
    let event = process.json_line();
    assert_eq!(event["event"], "ready");
    (process, event)
}

fn serve(world: &World) -> Command {
    let media = format!("file:{},size=64MiB", world.medium().display());
    let mut command = world.command(serving(&media));
    command.args(["--json", "--metrics", "127.0.0.1:0"]);
    command
}

/// Returns the path of the new context file.
fn issue(world: &World, name: &str) -> String {
    let path = world.path(&format!("{name}.json")).display().to_string();
    world.ok(&["access", "issue", name, "--administrator", "--output", &path]);
    path
}

/// A field of a context file.
fn field(context: impl AsRef<Path>, name: &str) -> String {
    let context: Value = serde_json::from_slice(&fs::read(context).unwrap()).unwrap();
    context[name].as_str().unwrap().to_owned()
}

/// Whether the certificate in a PEM or context file is still valid so many days from now.
fn lasts(path: impl AsRef<Path>, days: i32) -> bool {
    let path = path.as_ref();
    let pem = match path.extension().unwrap() == "json" {
        true => field(path, "certificate"),
        false => fs::read_to_string(path).unwrap(),
    };
    let then = SystemTime::now() + Duration::from_secs(u64::try_from(days).unwrap() * 86_400);
    Validity::of_pem(&pem).unwrap().until > then
}

/// Copies a folder, as an operator does to another host.
fn copy(from: &Path, to: PathBuf) -> PathBuf {
    assert!(
        Command::new("cp")
            .arg("-a")
            .args([from, &to])
            .status()
            .unwrap()
            .success()
    );
    to
}

/// The subjects of the status's problems of one kind. `None` without an answer.
fn subjects(world: &World, clock: &Clock, kind: &str) -> Option<Vec<String>> {
    let output = clock.on(world.command(["status", "--json"])).output().unwrap();
    let status: Value = serde_json::from_slice(&output.stdout).ok()?;
    let problems = status["problems"]
        .as_array()?
        .iter()
        .filter(|it| it["kind"] == kind);
    let subjects = problems.flat_map(|it| it["subjects"].as_array().unwrap());
    Some(subjects.map(|it| it.as_str().unwrap().to_owned()).collect())
}

/// Three units with a trust folder each, and their manager.
fn start(site: &Site, clock: &Clock) -> (Vec<Process>, Vec<PathBuf>) {
    let mut manager = site
        .world
        .command(["manager", "--json", "--control", "127.0.0.1:0", "--trust"]);
    manager.arg(site.world.path("trust"));
    for host in 0..3 {
        manager.args(["--unit", &site.address(host)]);
    }
    let manager = Process::start(clock.on(manager));
    let folder = |host| copy(&site.trust_of(host), site.world.path(&format!("unit-{host}")));
    let folders: Vec<_> = (0..3).map(folder).collect();
    let unit = |host: usize| ready(clock.on(site.unit_command(host, &folders[host]))).0;
    let mut processes: Vec<_> = (0..3).map(unit).collect();
    assert_eq!(manager.json_line()["event"], "ready");
    processes.push(manager);
    run(&site.world, clock, &["status", "--check", "--wait", "100s"], 0);
    (processes, folders)
}

#[test]
fn a_site_serves_through_twelve_years_without_a_restart() {
    let site = Site::new(3);
    let world = &site.world;
    let Some(clock) = Clock::new(world, "clock") else {
        return;
    };
    let (mut processes, units) = start(&site, &clock);
    let [service, cron, idle, revoked] =
        ["service", "cron", "idle", "revoked"].map(|name| issue(world, name));
    world.ok(&["access", "revoke", "revoked", "--yes"]);
    // More copies of one context than an identity has certificates.
    let copies = (0..5).map(|number| copy(cron.as_ref(), world.path(&format!("cron-{number}.json"))));
    let copies: Vec<_> = copies.map(|path| path.display().to_string()).collect();
    let mut member = clock.on(world.member("8MiB"));
    member.args(["--context", &service]);
    let member = Process::start(member);
    let mut client = BufReader::new(TcpStream::connect(member.member_address()).unwrap());
    client.get_ref().set_read_timeout(Some(PATIENCE)).unwrap();
    member.await_role("primary");

    let trust = world.path("trust");
    let mut renewing = vec![world.path("context.json"), PathBuf::from(&service)];
    renewing.extend(["authority.pem", "server.pem", "manager.pem"].map(|file| trust.join(file)));
    renewing.extend(units.iter().map(|unit| unit.join("unit.pem")));
    // Each step ends in the last half year of every certificate, also of a unit's first one.
    for (step, day) in (1..=13).map(|step| (step, step * 355)) {
        clock.set(day);
        for path in &renewing {
            until(&format!("{path:?} on day {day}"), || lasts(path, day + 182));
        }
        for copy in &copies {
            let whoami = ["access", "whoami", "--retry-for", "100s", "--context", copy];
            until("a command renews its file", || {
                run(world, &clock, &whoami, 0).code == 0 && lasts(copy, day + 182)
            });
        }
        let expected: &[&str] = if step == 1 { &["idle"] } else { &[] };
        until("only the idle identity is announced", || {
            subjects(world, &clock, "expiring").is_some_and(|found| found == expected)
        });
        if step == 1 {
            let refused = run(
                world,
                &clock,
                &["access", "whoami", "--context", &revoked],
                NO_ACCESS,
            );
            assert!(refused.stderr.contains("revoked") && !lasts(&revoked, 366));
        }
        client
            .get_mut()
            .write_all(b"*2\r\n$4\r\nINCR\r\n$5\r\nyears\r\n")
            .unwrap();
        let mut answer = String::new();
        client.read_line(&mut answer).unwrap();
        assert_eq!(answer, format!(":{step}\r\n"));
    }

    run(
        world,
        &clock,
        &[
            "region",
            "create",
            "late",
            "--size",
            "4MiB",
            "--retry-for",
            "100s",
        ],
        0,
    );
    let refused = run(
        world,
        &clock,
        &["access", "whoami", "--context", &idle],
        NO_ACCESS,
    );
    assert!(refused.stderr.contains("it expired on 2"), "{}", refused.stderr);
    assert!(processes.iter_mut().all(|process| !process.has_ended()));
}

#[test]
fn joined_hosts_still_take_over_and_admit_others_after_twelve_years() {
    let hosts = [1, 2, 3, 4].map(Host::new);
    let [a, b, c, d] = &hosts;
    let Some(clock) = Clock::new(&a.world, "clock") else {
        return;
    };
    let ask = |host: &Host, line: &[&str]| {
        let said = run(&host.world, &clock, &[&["--retry-for", "100s"], line].concat(), 0);
        said.text().trim().to_owned()
    };
    let join = |host: &Host, through| {
        let token = ask(through, &["host", "invite"]);
        ready(clock.on(host.command(&["--site", &host.name, "--join", &token]))).0
    };
    let safe = ["status", "--check", "--wait", "100s"];
    let first = ready(clock.on(a.command(&["--site", &a.name]))).0;
    let mut others = [b, c].map(|host| join(host, a));
    ask(
        a,
        &["region", "create", "orders", "--size", "1MiB", "--copies", "3"],
    );
    // The manager must then resync the unused region, as its own client.
    let save_without_c = |[second, third]: [Process; 2]| {
        ask(a, &safe);
        third.kill();
        let save = clock.on(a.world.command(["--retry-for", "100s", "save", "orders"]));
        let (mut save, mut input) = Process::start_fed(save);
        std::io::Write::write_all(&mut input, b"paid").unwrap();
        drop(input);
        assert_eq!(save.wait(), 0);
        [second, ready(clock.on(c.command(&[]))).0]
    };
    others = save_without_c(others);
    ask(a, &safe);

    for day in (1..=13).map(|step| step * 355) {
        clock.set(day);
        for Host { world, .. } in [a, b, c] {
            let files = ["authority.pem", "server.pem", "manager.pem", "unit.pem"];
            let files = files.map(|file| world.trust().join(file));
            for path in files.into_iter().chain([world.path("context.json")]) {
                until(&format!("{path:?} on day {day}"), || lasts(&path, day + 182));
            }
        }
    }

    others = save_without_c(others);
    ask(c, &safe);
    first.kill();
    assert_eq!(ask(c, &["load", "orders"]), "paid");
    let _fourth = join(d, b);
    let _first = ready(clock.on(a.command(&[])));
    ask(d, &safe);
    assert!(others.iter_mut().all(|process| !process.has_ended()));
}

#[test]
fn the_authoritys_key_is_replaced_without_a_restart() {
    let site = Site::new(3);
    let world = &site.world;
    let Some(clock) = Clock::new(world, "clock") else {
        return;
    };
    let (_processes, units) = start(&site, &clock);
    let alice = issue(world, "alice");
    let whoami = ["access", "whoami", "--retry-for", "100s", "--context", &alice];
    let (trust, new) = (world.path("trust"), Authority::generate().unwrap());
    let replace = |file: &str, text: &str| {
        let next = copy(&trust.join(file), world.path("next"));
        fs::write(&next, text).unwrap();
        fs::rename(next, trust.join(file)).unwrap();
    };
    let read = |path: PathBuf| fs::read_to_string(path).unwrap();
    let all_trust = |count: usize| {
        until("all follow the authorities", || {
            world.ok(&whoami);
            let of_units = units.iter().map(|unit| read(unit.join("authority.pem")));
            let contexts = [
                field(&alice, "authority"),
                field(world.path("context.json"), "authority"),
            ];
            of_units
                .chain(contexts)
                .all(|pem| pem.matches("BEGIN").count() == count)
        });
    };

    replace(
        "authority.pem",
        &(read(trust.join("authority.pem")) + new.certificate_pem()),
    );
    all_trust(2);
    replace("authority.key.pem", &new.key_pem());
    until("the new key has signed everything", || {
        world.ok(&whoami);
        let files = units.iter().map(|unit| unit.join("unit.pem"));
        let files = files.chain(["server.pem", "manager.pem"].map(|file| trust.join(file)));
        let contexts = [
            field(&alice, "certificate"),
            field(world.path("context.json"), "certificate"),
        ];
        files
            .map(read)
            .chain(contexts)
            .all(|pem| new.renew(&pem, new.certificate_pem()).is_ok())
    });
    // The listener reads its files a moment later. The manual waits an hour between the steps.
    let mut strict: Value = serde_json::from_str(&read(alice.clone().into())).unwrap();
    strict["authority"] = new.certificate_pem().into();
    let path = copy(Path::new(&alice), world.path("strict.json"));
    until("the manager shows its new certificate", || {
        fs::write(&path, strict.to_string()).unwrap();
        let context = path.to_str().unwrap();
        world.run(&["access", "whoami", "--context", context]).code == 0
    });
    replace("authority.pem", new.certificate_pem());
    all_trust(1);
    world.ok(&[
        "region",
        "create",
        "after",
        "--size",
        "4MiB",
        "--retry-for",
        "100s",
    ]);
}

#[test]
fn a_single_unit_is_renewed_and_what_cannot_be_is_announced() {
    let site = Site::new(1);
    let world = &site.world;
    let Some(clock) = Clock::new(world, "clock") else {
        return;
    };
    let (trust, unit) = (world.path("trust"), world.path("unit"));
    let mut manager = clock.on(world.command(["manager", "--json", "--metrics", "127.0.0.1:0", "--trust"]));
    let control = vacant(9).to_string();
    manager
        .arg(&trust)
        .args(["--control", &control, "--unit", &site.address(0)]);
    let manager = Process::start(manager);
    until("the unit's certificate is made", || {
        trust.join("unit.pem").exists()
    });
    fs::create_dir(&unit).unwrap();
    fs::set_permissions(&unit, trust.metadata().unwrap().permissions()).unwrap();
    for file in ["authority.pem", "unit.pem", "unit.key.pem"] {
        copy(&trust.join(file), unit.join(file));
    }
    let _unit = ready(clock.on(site.unit_command(0, &unit)));
    let event = manager.json_line();

    clock.set(300);
    for path in [
        unit.join("unit.pem"),
        trust.join("unit.pem"),
        trust.join("server.pem"),
        trust.join("manager.pem"),
        world.path("context.json"),
    ] {
        until("it is renewed", || lasts(&path, 600));
    }
    // Without the key, the site is like one with the operator's own authority.
    fs::remove_file(trust.join("authority.key.pem")).unwrap();
    let status = || run(world, &clock, &["status", "--retry-for", "100s"], 0);
    until("the manager has noticed", || {
        let status = run(world, &clock, &["status", "--json", "--retry-for", "100s"], 0);
        status.text().contains("lacks the authority's key")
    });
    clock.set(300 + 334);
    until("the listener has read its new certificate", || {
        clock
            .on(world.command(["status"]))
            .output()
            .unwrap()
            .status
            .success()
    });
    assert!(!status().text().contains("EXPIRING"));
    clock.set(300 + 336);
    let expected = ["server.pem", "manager.pem", &site.address(0), "administrator"];
    until("all are announced", || {
        subjects(world, &clock, "expiring").is_some_and(|found| found == expected)
    });
    let said = status();
    assert!(said.text().contains("expires in 28 days"), "{}", said.text());
    assert!(
        said.stderr.contains("this client's certificate expires on"),
        "{}",
        said.stderr
    );
    until("the metrics say so", || {
        let metrics = scrape(&event);
        metrics.contains(r#"outlive_problem{kind="expiring",severity="notice",subject="server.pem"} 1"#)
            && metrics.contains(r#"outlive_certificate_expiry_time_seconds{holder="unit","#)
    });
}

#[test]
fn an_idle_certificate_is_announced_while_another_of_its_identity_renews() {
    let world = World::new();
    let Some(clock) = Clock::new(&world, "clock") else {
        return;
    };
    let first = ready(clock.on(serve(&world))).0;
    let mut contexts = Vec::new();
    for name in ["alice", "bob"] {
        let second = world.path(&format!("{name}-2.json")).display().to_string();
        contexts.push(issue(&world, name));
        world.ok(&["access", "issue", name, "--renew", "--output", &second]);
        contexts.push(second);
    }
    let renew = |context: &str, day: i32| {
        until("it is renewed", || {
            run(&world, &clock, &["access", "whoami", "--context", context], 0);
            lasts(context, day + 300)
        });
    };
    clock.set(200);
    renew(&contexts[0], 200);
    renew(&contexts[3], 200);
    // The catalog knows it, and not only this manager.
    let control = || field(world.path("context.json"), "control");
    let before = control();
    first.kill();
    let _serve = ready(clock.on(serve(&world)));
    let moved = fs::read_to_string(&contexts[1])
        .unwrap()
        .replace(&before, &control());
    fs::write(&contexts[1], moved).unwrap();
    clock.set(340);
    let announced = || subjects(&world, &clock, "expiring").unwrap();
    assert_eq!(announced(), ["alice", "bob"]);
    renew(&contexts[1], 340);
    assert_eq!(announced(), ["bob"]);
    let replace = [
        "access",
        "issue",
        "bob",
        "--renew",
        "--force",
        "--output",
        &contexts[2],
    ];
    run(&world, &clock, &replace, 0);
    assert!(announced().is_empty());
}

#[test]
fn a_wrong_clock_is_named_on_both_sides() {
    let world = World::new();
    let Some((server, client)) = Clock::new(&world, "server").zip(Clock::new(&world, "client")) else {
        return;
    };
    let _serve = ready(server.on(serve(&world)));
    let alice = issue(&world, "alice");
    let refused = || run(&world, &client, &["status", "--context", &alice], NO_ACCESS).stderr;
    let audited = |text: &str| {
        let log = world.trust().join("audit.jsonl");
        until(text, || fs::read_to_string(&log).unwrap().contains(text));
    };
    for (days, text) in [(-2, "it is not valid before 2"), (400, "it expired on 2")] {
        client.set(days);
        let said = refused();
        assert!(
            said.contains(text) && said.contains("this host's clock says"),
            "{said}"
        );
    }
    audited("by its clock our certificate has expired");
    client.set(0);
    for (days, text) in [(-2, "it is not valid before 2"), (400, "it expired on 2")] {
        server.set(days);
        let said = refused();
        assert!(said.contains("the clocks of the two hosts differ"), "{said}");
        audited(text);
    }
    server.set(0);
    run(&world, &client, &["status", "--context", &alice], 0);
}

#[test]
fn a_restart_cures_a_first_start_with_a_clock_that_was_wrong() {
    for days in [5000, -5000] {
        let world = World::new();
        let Some(clock) = Clock::new(&world, "clock") else {
            return;
        };
        clock.set(days);
        ready(clock.on(serve(&world))).0.kill();
        let _serve = ready(serve(&world));
        world.ok(&["access", "whoami", "--context", &issue(&world, "alice")]);
        assert!(!world.run(&["status"]).text().contains("EXPIR"));
    }
}

#[test]
fn a_host_with_a_wrong_clock_takes_no_backup() {
    let world = World::new();
    let Some(clock) = Clock::new(&world, "clock") else {
        return;
    };
    let (_server, place) = (world.serve(), world.path("backup"));
    world.ok(&["region", "create", "orders", "--size", "1MiB"]);
    world.ok_with_input(&["save", "orders"], b"paid");
    let backup = ["backup", "orders", "--to", place.to_str().unwrap()];
    clock.set(1);
    let said = run(&world, &clock, &backup, 2).stderr;
    assert!(said.contains("clock differs") && !place.exists(), "{said}");
    world.ok(&backup);
}

#[test]
fn a_members_certificate_for_clients_is_a_notice_thirty_days_ahead() {
    let world = World::new();
    let Some(clock) = Clock::new(&world, "clock") else {
        return;
    };
    let _serve = ready(clock.on(serve(&world)));
    let [certificate, key] =
        ["server.pem", "server.key.pem"].map(|it| copy(&world.trust().join(it), world.path(it)));
    let mut member = clock.on(world.member("8MiB"));
    member
        .arg("--tls-certificate")
        .arg(certificate)
        .arg("--tls-key")
        .arg(key);
    let member = Process::start(member);
    let expected = [format!("cache on {}", member.member_address())];
    clock.set(336);
    until("it is announced", || {
        subjects(&world, &clock, "expiring").is_some_and(|found| found == expected)
    });
    clock.set(366);
    until("its end is a warning", || {
        subjects(&world, &clock, "member_warning").is_some_and(|found| found == ["cache"])
    });
}

#[test]
fn a_fast_clock_on_the_backup_of_an_idle_pair_lets_no_key_expire() {
    let world = World::new();
    let Some(clock) = Clock::new(&world, "clock") else {
        return;
    };
    let _serve = world.serve();
    let ask = |address: &str, request: &str| {
        let mut client = TcpStream::connect(address).unwrap();
        client.set_read_timeout(Some(PATIENCE)).unwrap();
        write!(client, "{request}\r\n").unwrap();
        BufReader::new(client).lines().next().unwrap().unwrap()
    };
    let first = Process::start(world.member("8MiB"));
    let address = first.member_address();
    first.await_role("primary");
    assert_eq!(ask(&address, "SET session 1 EX 3600"), "+OK");
    clock.set(2);
    let second = Process::start(clock.on(world.member("8MiB")));
    let address = second.member_address();
    second.await_role("backup");
    // It needs two heartbeats, and reports nothing about them.
    for _ in 0..3 {
        until("only the clock keeps the pair from being ok", || {
            let status = world.run(&["--json", "status", "--wait", "1s"]).text();
            status.matches(r#""kind":"not_ready""#).count() == 1
                && status.contains("differs from the manager's")
        });
    }
    first.kill();
    second.await_role("primary");
    assert_eq!(ask(&address, "EXISTS session"), ":1");
}
