//! `outlive backup --all` and `outlive restore --all`.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::UNIX_EPOCH;

use outlive::group::Group;
use outlive::status::PurposeView;
use outlive::writing::SaveOptions;
use outlive::{Context, Session};
use outlive_server::health::Kind;
use serde_json::{Value, json};

use crate::health::{await_ok, await_problem, kinds, paste_remedy};
use crate::support::host::Host;
use crate::support::site::eventually;
use crate::support::{Outcome, Process, World};

/// What outlasts the sites: the backup, its key, and the clients' context files.
struct Outside(World);

impl Outside {
    fn new() -> Self {
        let world = World::new();
        fs::write(
            world.path("key"),
            "r2mYc0Vw7kq1Zb8Ht5Jx3Ln6Pd9Sf4Ga+Ue/Oi0CyA8=\n",
        )
        .unwrap();
        fs::set_permissions(world.path("key"), fs::Permissions::from_mode(0o600)).unwrap();
        Self(world)
    }

    /// Runs a line in which `~/` stands for this folder.
    fn run(&self, site: &World, line: &str) -> Outcome {
        let here = self.0.path("").display().to_string();
        let words: Vec<_> = line.split(' ').map(|word| word.replace("~/", &here)).collect();
        site.run(&words.iter().map(String::as_str).collect::<Vec<_>>())
    }

    fn ok(&self, site: &World, line: &str) -> Outcome {
        let outcome = self.run(site, line);
        assert_eq!(outcome.code, 0, "{line}: {}", outcome.stderr);
        outcome
    }

    fn fails(&self, site: &World, line: &str, text: &str) {
        let Outcome { code, stderr, .. } = self.run(site, line);
        assert!(code != 0 && stderr.contains(text), "{line}: {code} {stderr}");
    }

    fn is_admitted(&self, client: &str, site: &World) -> bool {
        let control = Context::load(&site.path("context.json"))
            .unwrap()
            .control()
            .to_owned();
        Session::connect(&Context::load(&self.0.path(client)).unwrap().moved_to(control)).is_ok()
    }
}

const BACK_UP: &str = "backup --all --to ~/site --key-file ~/key";
const RESTORE: &str = "restore ~/site --all --key-file ~/key";

fn settings(site: &World, name: &str) -> [Value; 10] {
    let mut region = site.json(&["region", "show", name]).remove(0);
    if region["purpose"].is_null() {
        region["purpose"] = json!(PurposeView::default());
    }
    [
        "kind",
        "size",
        "slots",
        "max_snapshot",
        "keep_for_s",
        "copies",
        "min_copies",
        "may_own",
        "may_read",
        "purpose",
    ]
    .map(|field| region[field].clone())
}

fn results(restored: &Outcome) -> Value {
    let value: Value = serde_json::from_str(restored.text().lines().next().unwrap()).unwrap();
    let regions = value["regions"].as_array().unwrap().iter();
    regions
        .map(|it| (it["region"].as_str().unwrap(), it["result"].clone()))
        .collect()
}

fn join(first: &Host, next: &Host) -> Process {
    next.join(first.world.run(&["host", "invite"]).text().trim())
}

#[test]
fn a_drill_has_everything_and_leaves_production_alone() {
    let (out, production, drill) = (Outside::new(), &World::new(), &World::new());
    let _servers = [production.serve(), drill.serve()];
    for line in [
        "access issue shop --output ~/shop",
        "access issue thief --output ~/thief",
        "access issue guest --administrator --valid 1h --output ~/guest",
        "region create shop --size 1MiB --owner shop --reader thief",
        "region create later --size 1MiB --slots 4 --keep-for 1d",
        "region create files --size 16MiB --directory",
        "--context ~/shop save shop -- echo first",
        BACK_UP,
    ] {
        out.ok(production, line);
    }
    let at = format!("--at @{:.3}", UNIX_EPOCH.elapsed().unwrap().as_secs_f64());
    for line in [
        "access revoke thief --yes",
        "region create last --size 1MiB",
        "--context ~/shop save shop -- echo second",
        BACK_UP,
    ] {
        out.ok(production, line);
    }
    out.fails(
        production,
        &format!("--context ~/shop {BACK_UP}"),
        "not an administrator",
    );
    out.fails(production, &format!("--context ~/guest {BACK_UP}"), "fixed time");
    out.fails(production, RESTORE, "needs a new site");
    out.fails(
        drill,
        &format!("{RESTORE} --at @1000000000"),
        "does not have that time",
    );
    assert!(!out.is_admitted("shop", drill));

    let restored = out.ok(drill, &format!("--json {RESTORE} {at}"));
    assert_eq!(
        results(&restored),
        json!({"files": "empty", "later": "empty", "shop": "restored"})
    );
    for name in ["files", "later", "shop"] {
        assert_eq!(settings(drill, name), settings(production, name), "{name}");
    }
    assert_eq!(drill.ok(&["load", "shop"]), b"first\n");
    assert!(out.is_admitted("shop", drill) && !out.is_admitted("thief", drill));
    out.fails(drill, RESTORE, "another --at");

    out.ok(drill, "access issue administrator --renew --output ~/tester");
    assert!(!out.is_admitted("tester", production));
    out.fails(drill, BACK_UP, "--take-over");
    out.ok(production, BACK_UP);
    out.fails(production, "restore ~/site --key-file ~/key", "add --all");
    out.ok(production, "restore ~/site shop --as again --key-file ~/key");
    assert_eq!(
        out.ok(production, "--context ~/shop load again").text(),
        "second\n"
    );
    await_ok(production);
}

#[test]
fn a_raw_region_fails_the_backup_until_it_is_skipped_and_never_returns_as_zeros() {
    let (out, lost, new) = (Outside::new(), &World::new(), &World::new());
    let _servers = [lost.serve(), new.serve()];
    out.ok(lost, "region create table --size 64KiB --raw");
    lost.create_small("shop");
    lost.ok_with_input(&["save", "shop"], b"paid");
    let (back_up, verify, restore) = (
        "backup --all --to ~/site",
        "backup verify ~/site",
        "restore ~/site --all",
    );
    for (site, line) in [(lost, back_up), (lost, verify), (new, restore)] {
        let Outcome { code, stderr, .. } = out.run(site, line);
        assert!(
            code == 13 && stderr.contains("--skip-raw table"),
            "{line}: {code} {stderr}"
        );
    }
    await_problem(lost, Kind::BackupOld);
    assert_eq!(new.ok(&["load", "shop"]), b"paid");
    new.fails(&["region", "show", "table"], 3, "table");

    out.ok(lost, &format!("{back_up} --skip-raw table,shop"));
    await_ok(lost);
    out.ok(lost, verify);
    let restored = out.ok(new, &format!("--json {restore}"));
    assert_eq!(results(&restored), json!({"shop": "restored_earlier"}));

    let mut follow = lost.command(["backup", "--all", "--follow", "--to"]);
    follow.arg(out.0.path("site"));
    let _follower = Process::start(follow);
    eventually(|| {
        super::status(lost)["problems"]
            .to_string()
            .contains("--skip-raw table")
    });
}

#[test]
fn a_restore_goes_on_where_it_ended_and_a_plain_backup_admits_nobody() {
    let (out, lost, new) = (Outside::new(), &World::new(), &World::new());
    let _servers = [lost.serve(), new.serve()];
    out.ok(lost, "access issue shop --output ~/shop");
    for name in ["a", "b", "c"] {
        lost.create_small(name);
        lost.ok_with_input(&["save", name], name.as_bytes());
    }
    for line in [
        "copy a gone",
        "backup --all --to ~/site",
        "region rm gone --yes",
        "backup --all --to ~/site",
    ] {
        out.ok(lost, line);
    }
    let restore = "--json restore ~/site --all";
    let said = out.ok(new, restore).stderr;
    assert!(
        said.contains("not encrypted") && said.contains("such as gone"),
        "{said}"
    );
    assert!(!out.is_admitted("shop", new));
    // As after a kill while `b` was written, and a service that has created `c` too early.
    for line in [
        "save a -- echo new",
        "region rename b b+restoring",
        "region rm c --yes",
        "region create c --size 1MiB",
    ] {
        out.ok(new, line);
    }
    let partly = out.run(new, restore);
    assert_ne!(partly.code, 0);
    assert_eq!(
        results(&partly),
        json!({"a": "restored_earlier", "b": "restored", "c": "failed"})
    );
    out.ok(new, "region rm c --yes");
    out.ok(new, restore);
    assert_eq!(
        ["a", "b", "c"].map(|name| new.run(&["load", name]).text()),
        ["new\n", "b", "c"]
    );
}

#[test]
fn hosts_that_join_after_the_restore_get_the_copies_and_admit_the_old_clients() {
    let (out, [a, b, c, x, y, z]) = (Outside::new(), [1, 2, 3, 4, 5, 6].map(Host::new));
    let lost = [a.start(&["--site", &a.name]).0, join(&a, &b), join(&a, &c)];
    for line in [
        "access issue shop --output ~/shop",
        "region create shop --size 1MiB --copies 3 --owner shop",
        "--context ~/shop save shop -- echo paid",
        BACK_UP,
    ] {
        out.ok(&a.world, line);
    }
    let before = settings(&a.world, "shop");
    drop(lost);

    let first = x.start(&["--site", &x.name]).0;
    assert!(out.ok(&x.world, RESTORE).stderr.contains("too few hosts"));
    let _others = [join(&x, &y), join(&x, &z)];
    out.ok(&x.world, RESTORE);
    await_ok(&x.world);
    assert_eq!(settings(&x.world, "shop"), before);
    eventually(|| {
        [&y, &z]
            .iter()
            .all(|it| it.world.trust().join("predecessors.pem").exists())
    });
    out.ok(&x.world, &format!("--context ~/shop login --at {}", x.name));
    first.kill();
    assert_eq!(
        out.ok(&y.world, "--context ~/shop --retry-for 60s load shop")
            .text(),
        "paid\n"
    );
}

#[test]
fn a_backup_of_the_site_that_stops_is_one_problem_under_every_manager() {
    let (out, world) = (Outside::new(), &World::new());
    let server = world.serve();
    for name in ["a", "b"] {
        world.create_small(name);
        world.ok_with_input(&["save", name], b"state");
    }
    out.ok(world, "backup --all --to ~/site --max-age 1h");
    let server = world.serve_again(&server.kill());
    await_ok(world);
    out.ok(world, "backup --all --to ~/site --max-age 1s");
    let server = world.serve_again(&server.kill());
    eventually(|| kinds(world) == [Kind::BackupOld.name()]);
    paste_remedy(world, Kind::BackupOld);
    await_ok(world);

    let mut follow = world.command(["--json", "backup", "--all", "--follow", "--to"]);
    follow.arg(out.0.path("site"));
    let follower = Process::start(follow);
    eventually(|| super::status(world)["backups"][0]["follows"] == true);
    follower.kill();
    let _server = world.serve_again(&server.kill());
    await_problem(world, Kind::BackupOld);
    eventually(|| kinds(world) == [Kind::BackupOld.name()]);
}

#[test]
fn a_time_between_two_runs_is_restored_and_an_unfinished_restore_is_a_problem() {
    let (out, lost, new) = (Outside::new(), &World::new(), &World::new());
    let _servers = [lost.serve(), new.serve()];
    for name in ["deleted", "renamed"] {
        lost.create_small(name);
        lost.ok_with_input(&["save", name], b"state");
    }
    out.ok(lost, BACK_UP);
    let restore = &format!(
        "--json {RESTORE} --at @{:.3}",
        UNIX_EPOCH.elapsed().unwrap().as_secs_f64()
    );
    for line in ["region rm deleted --yes", "region rename renamed other", BACK_UP] {
        out.ok(lost, line);
    }
    new.create_small("renamed+restoring");
    let session = Session::connect(&Context::load(&new.path("context.json")).unwrap()).unwrap();
    let rival = session
        .primary("renamed+restoring", &outlive::OpenOptions::default())
        .unwrap();
    out.fails(new, restore, "its last state before");
    rival.close().unwrap();
    out.ok(new, "region rename renamed+restoring renamed");
    out.fails(new, restore, "1 region could not be restored");
    out.ok(new, "region rm renamed --yes");
    await_problem(new, Kind::Restoring);
    out.fails(new, &format!("{BACK_UP} --take-over"), "has not ended");
    assert_eq!(
        results(&out.ok(new, restore)),
        json!({"deleted": "restored_earlier", "renamed": "restored"})
    );
    await_ok(new);
}

#[test]
fn a_job_that_stops_is_missed_and_forgotten_apart_from_the_others() {
    let (out, world) = (Outside::new(), &World::new());
    let _server = world.serve();
    for line in [
        "backup --all --to ~/once",
        "backup --all --to ~/healthy --max-age 1h",
        "backup --all --to ~/job's --max-age 1s",
        "backup --all --to ~/healthy",
    ] {
        out.ok(world, line);
    }
    out.fails(world, "backup forget --all --to ~/mistyped", "no such backup");
    paste_remedy(world, Kind::BackupOld);
    await_ok(world);
    let status = super::status(world);
    let allowed = status["backups"]
        .as_array()
        .unwrap()
        .iter()
        .map(|it| it["max_age_s"].as_u64());
    assert_eq!(Vec::from_iter(allowed), [Some(3600), None]);
}

#[test]
fn ranks_return_with_their_site_and_the_backup_continues() {
    let (out, lost, new) = (Outside::new(), &World::new(), &World::new());
    let _servers = [lost.serve(), new.serve()];
    let [before, after] = [lost, new]
        .map(|site| Session::connect(&Context::load(&site.path("context.json")).unwrap()).unwrap());
    let step = |session: &Session, step: u8| {
        let group = Group::new(session, "job");
        let mut coordinator = group.coordinator().unwrap();
        let shards = [0, 1].map(|rank| group.member(rank.into()).save([vec![step, rank].into()]).unwrap());
        coordinator.commit(shards.into(), [step]).unwrap();
    };
    step(&before, 7);
    for (rank, name) in ["run", "run+rank1"].into_iter().enumerate() {
        lost.create_small(name);
        let declaration =
            outlive::layers::Declaration::replacing(Some(outlive::layers::Content::Checkpoints))
                .part_of(["", "run"][rank]);
        let primary = before
            .declaring(declaration)
            .primary(name, &outlive::OpenOptions::default())
            .unwrap();
        let options = SaveOptions::default().label(format!("step 1, rank {rank} of 2, save 0-ab"));
        primary
            .save_with([name.into()], &options)
            .unwrap()
            .wait()
            .unwrap();
        primary.close().unwrap();
    }
    out.ok(lost, BACK_UP);
    let names = ["job", "job.0", "job.1", "run", "run+rank1"];
    for result in ["restored", "restored_earlier"] {
        assert_eq!(
            results(&out.ok(new, &format!("--json {RESTORE}"))),
            Value::from_iter(names.map(|name| (name, result)))
        );
    }
    for name in names {
        assert_eq!(settings(new, name), settings(lost, name), "{name}");
    }
    assert_eq!(new.ok(&["load", "run+rank1"]), b"run+rank1");
    let manifest = Group::new(&after, "job").manifest().unwrap().unwrap();
    let (shard, mut bytes) = (&manifest.shards[1], [0; 2]);
    after
        .backup(&shard.region)
        .unwrap()
        .read_range(shard.sequence, 0, &mut bytes)
        .unwrap();
    assert_eq!(bytes, [7, 1]);

    step(&after, 8);
    let said = out.ok(new, &format!("{BACK_UP} --take-over")).stderr;
    assert!(
        !said.contains("another region") && said.matches("has a gap").count() == 2,
        "{said}"
    );
}

#[test]
fn a_time_that_has_expired_for_one_region_is_neither_listed_nor_half_restored() {
    let (out, lost, new) = (Outside::new(), &World::new(), &World::new());
    let _servers = [lost.serve(), new.serve()];
    lost.create_small("shop");
    for state in ["first", "second"] {
        lost.ok_with_input(&["save", "shop"], state.as_bytes());
        out.ok(lost, "backup --all --to ~/site --keep-for 0s");
    }
    let listed: Value = serde_json::from_str(&out.ok(new, "--json backup ls ~/site").text()).unwrap();
    let first_ms = listed["times"][0]["from_unix_ms"].as_u64().unwrap();
    let restore = |ms: u64| format!("restore ~/site --all --at @{}.{:03}", ms / 1000, ms % 1000);
    out.fails(
        new,
        &restore(first_ms - 1),
        "of region shop, so nothing was restored",
    );
    await_ok(new);
    out.ok(new, &restore(first_ms));
    assert_eq!(new.ok(&["load", "shop"]), b"second");
}

#[test]
fn clients_of_an_own_authority_use_a_site_that_is_restored_with_it() {
    let (out, site, other) = (Outside::new(), &World::new(), &World::new());
    let server = site.serve();
    for line in [
        "access issue shop --output ~/shop",
        "region create shop --size 1MiB --owner shop",
        "--context ~/shop save shop -- echo paid",
    ] {
        out.ok(site, line);
    }
    let before = server.stop();
    fs::remove_file(site.trust().join("authority.key.pem")).unwrap();
    let server = site.serve_again(&before);
    out.ok(site, BACK_UP);
    server.kill();
    fs::remove_file(site.medium()).unwrap();

    let _servers = [site.serve_again_with(&before, &["--new-medium"]), other.serve()];
    assert!(out.ok(other, RESTORE).stderr.contains("with the same authority"));
    assert!(!out.is_admitted("shop", other));
    out.ok(site, RESTORE);
    assert_eq!(out.ok(site, "--context ~/shop load shop").text(), "paid\n");
}

#[test]
fn each_printed_or_listed_time_restores_all_regions_as_of_then() {
    let (out, lost) = (Outside::new(), &World::new());
    let _server = lost.serve();
    for name in ["empty", "shop"] {
        lost.create_small(name);
    }
    let json = |line: &str| serde_json::from_str::<Value>(&out.ok(lost, line).text()).unwrap();
    let days = ["monday", "tuesday"];
    let printed = days.map(|day| {
        // The region overwrites some of these, which leaves a gap before each run.
        for _ in 0..4 {
            lost.ok_with_input(&["save", "shop"], day.as_bytes());
        }
        json("--json backup --all --to ~/site")["until_unix_ms"]
            .as_u64()
            .unwrap()
    });
    let restore = |ms: u64| {
        let new = &World::new();
        let _server = new.serve();
        let said = out.ok(
            new,
            &format!("restore ~/site --all --at @{}.{:03}", ms / 1000, ms % 1000),
        );
        (new.run(&["load", "shop"]).text(), said.stderr)
    };
    let listed = json("--json backup ls ~/site");
    let ends = |it: &Value| ["from_unix_ms", "until_unix_ms"].map(|end| it[end].as_u64().unwrap());
    let listed: Vec<_> = listed["times"].as_array().unwrap().iter().map(ends).collect();
    assert_eq!(listed.len(), days.len(), "{listed:?}");
    for ((day, printed), &[from, until]) in days.into_iter().zip(printed).zip(&listed) {
        assert!((from..=until).contains(&printed));
        for (state, said) in [from, printed, until].map(restore) {
            assert!(state == day && !said.contains("lacks"), "{day}: {state} {said}");
        }
    }
    let (new, in_gap) = (&World::new(), listed[1][0] - 1);
    let _server = new.serve();
    let restore = format!(
        "restore ~/site --all --at @{}.{:03}",
        in_gap / 1000,
        in_gap % 1000
    );
    let refused = out.run(new, &restore);
    assert!(
        refused.code != 0 && refused.stderr.matches("use --at").count() == 2,
        "{}",
        refused.stderr
    );
    assert_ne!(new.run(&["region", "show", "empty"]).code, 0);
}

#[test]
fn a_single_region_returns_with_its_copies_and_its_minimum_or_a_warning() {
    let (out, [a, b, c], small) = (Outside::new(), [1, 2, 3].map(Host::new), &World::new());
    let _servers = (
        [a.start(&["--site", &a.name]).0, join(&a, &b), join(&a, &c)],
        small.serve(),
    );
    for line in [
        "region create shop --size 1MiB --copies 3 --min-copies 3",
        "save shop -- echo paid",
        "backup shop --to ~/one",
        "backup --all --to ~/site",
    ] {
        out.ok(&a.world, line);
    }
    for place in ["one", "site"] {
        for (options, expected) in [
            ("", [3, 3]),
            (" --copies 3", [3, 3]),
            (" --min-copies 2", [3, 2]),
            (" --copies 2", [2, 1]),
        ] {
            out.ok(&a.world, &format!("restore ~/{place} shop --as again{options}"));
            let region = a.world.json(&["region", "show", "again"]).remove(0);
            let found = ["copies", "min_copies"].map(|field| region[field].as_u64().unwrap_or(1));
            assert_eq!(found, expected, "{place}{options}");
            out.ok(&a.world, "region rm again --yes");
        }
        let said = out
            .ok(small, &format!("restore ~/{place} shop --as {place}"))
            .stderr;
        assert!(
            said.contains(&format!("mirror {place} --copies 3 --min-copies 3")) && !said.contains("--all"),
            "{said}"
        );
    }
}

#[test]
fn a_printed_time_is_not_in_doubt_because_its_run_has_read_another_mirror() {
    let (out, [a, b, c]) = (Outside::new(), [1, 2, 3].map(Host::new));
    let _servers = [a.start(&["--site", &a.name]).0, join(&a, &b), join(&a, &c)];
    out.ok(&a.world, "region create shop --size 1MiB --copies 3");
    out.ok(&a.world, "save shop -- echo paid");
    for round in 0..8 {
        let printed = out.ok(&a.world, "backup --all --to ~/site").text();
        let time = printed.split(' ').find(|word| word.ends_with('Z')).unwrap();
        let said = out.ok(
            &a.world,
            &format!("restore ~/site shop --at {time} --as again{round}"),
        );
        assert!(!said.stderr.contains("the unit restarted"), "{}", said.stderr);
    }
}
