//! Mounted Secrets, init containers, Jobs, and being process 1.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use outlive_identity::{Folder, Party};
use rustix::process::{Pid, Signal, kill_process};

use super::{OUTLIVE, await_ready, await_unready, program};
use crate::run::can_run_programs;
use crate::support::child_process::children;
use crate::support::site::{eventually, vacant};
use crate::support::{Process, World};

/// Lays files out as the kubelet does for a Secret, with its default modes.
fn secret(world: &World, name: &str, files: impl Iterator<Item = PathBuf>) -> PathBuf {
    let folder = world.path(name);
    fs::create_dir_all(folder.join("..1")).unwrap();
    symlink("..1", folder.join("..data")).unwrap();
    for file in files {
        let inside = Path::new("..data").join(file.file_name().unwrap());
        fs::copy(&file, folder.join(&inside)).unwrap();
        fs::set_permissions(folder.join(&inside), Permissions::from_mode(0o644)).unwrap();
        symlink(&inside, folder.join(file.file_name().unwrap())).unwrap();
    }
    fs::set_permissions(&folder, Permissions::from_mode(0o1777)).unwrap();
    folder
}

/// `outlive` in a mount namespace of its own, in which the folder is read-only.
fn with_mounted(world: &World, folder: &Path, line: &[&str]) -> Command {
    let script = "mount --bind -o ro \"$0\" \"$0\" && exec \"$@\"";
    let mut command = world.on(Command::new("unshare"), &["--mount", "sh", "-c", script]);
    command.arg(folder).arg(OUTLIVE).args(line);
    command
}

#[test]
fn mounted_secrets_work_as_they_come() {
    if !can_run_programs() {
        return;
    }
    let world = World::new();
    let [admin, control, health] = [(); 3].map(|()| world.kept_address());
    let made = Folder::prepare(&world.trust(), &Party::ALL, &["127.0.0.1".to_owned()]).unwrap();
    let administrator = made.credentials(Party::Administrator).unwrap();
    let context = outlive::Context::new(&control, made.roots_pem().unwrap(), administrator);
    context.save(&world.path("client.json")).unwrap();
    fs::write(world.path("password"), "secret").unwrap();
    let client = secret(
        &world,
        "client",
        ["client.json", "password"].map(|it| world.path(it)).into_iter(),
    );
    for key in ["authority.key.pem", "administrator.key.pem", ".lock"] {
        fs::remove_file(world.trust().join(key)).unwrap();
    }
    let files = fs::read_dir(world.trust())
        .unwrap()
        .map(|file| file.unwrap().path());
    let trust = secret(&world, "trust", files);

    let media = format!("file:{},size=32MiB", world.medium().display());
    let shared = ["--trust", trust.to_str().unwrap(), "--audit-log", "off"];
    let unit = [
        "unit",
        "--media",
        &media,
        "--data",
        "127.0.0.1:0",
        "--admin",
        &admin,
    ];
    let unit = [&unit[..], &shared].concat();
    // The same modes are refused where others can really use them.
    assert!(world.run(&unit).stderr.contains("chmod 700"));
    let running = Process::start(with_mounted(&world, &trust, &unit));
    let unwritable = trust.join("context.json");
    let manager = ["manager", "--unit", &admin, "--control", &control];
    let manager = [
        &manager[..],
        &shared,
        &["--context", unwritable.to_str().unwrap()],
    ]
    .concat();
    let _manager = Process::start(with_mounted(&world, &trust, &manager));

    let line = [
        "kv",
        "--pair",
        "p",
        "--size",
        "8MiB",
        "--listen",
        "127.0.0.1:0",
        "--health",
        &health,
    ];
    let mut member = with_mounted(&world, &client, &line);
    member.arg("--password-file").arg(client.join("password"));
    member.arg("--context").arg(client.join("client.json"));
    let _member = Process::start_logging(member, &world.path("kv.log"));
    await_ready(&health);
    eventually(|| {
        fs::read_to_string(world.path("kv.log"))
            .unwrap()
            .contains("cannot write down")
    });

    running.kill();
    fs::remove_file(world.medium()).unwrap();
    let _ = fs::remove_dir_all(world.path("home"));
    assert_eq!(Process::start(with_mounted(&world, &trust, &unit)).wait(), 12);
}

#[test]
fn a_manager_starts_beside_the_context_file_of_a_replaced_key() {
    let (world, other) = (World::new(), World::new());
    let (admin, controls) = (
        world.kept_address(),
        [vacant(1).to_string(), vacant(2).to_string()],
    );
    let start = |home: &World, control: &str| {
        let health = world.kept_address();
        let mut command = home.command(["manager", "--unit", &admin, "--control", control]);
        command.args(["--manager", &controls[0], "--manager", &controls[1]]);
        command
            .args(["--health", &health, "--audit-log", "off", "--trust"])
            .arg(world.trust());
        let manager = Process::start(command);
        await_ready(&health);
        manager
    };
    let _active = start(&world, &controls[0]);
    let mut unit = world.command(["unit", "--media", "memory:size=16MiB", "--data", "127.0.0.1:0"]);
    unit.args(["--admin", &admin, "--trust"]).arg(world.trust());
    let _unit = Process::start(unit);
    world.ok(&["region", "ls", "--retry-for", "50s"]);
    start(&other, &controls[1]).kill();
    fs::remove_file(world.trust().join("administrator.key.pem")).unwrap();
    start(&other, &controls[1]);
}

#[test]
fn install_replaces_a_copy_that_runs() {
    let world = World::new();
    let (folder, copy) = (world.path("shared/bin"), world.path("shared/bin/outlive"));
    let install = ["install", folder.to_str().unwrap()];
    world.ok(&install);
    assert_eq!(fs::metadata(&copy).unwrap().permissions().mode() & 0o7777, 0o755);
    let again = world.on(Command::new(&copy), &install).output().unwrap();
    assert!(again.status.success(), "{again:?}");
    assert!(fs::read(&copy).unwrap() == fs::read(OUTLIVE).unwrap());
    assert_eq!(fs::read_dir(&folder).unwrap().count(), 1);
    world.fails(&["install", copy.to_str().unwrap()], 1, "cannot install");
}

#[test]
fn a_job_may_repeat_the_creation_of_a_region() {
    let world = World::new();
    let _server = world.serve();
    let create = |more: &[&'static str]| [&["region", "create", "orders", "--size", "1MiB"], more].concat();
    let first = world.json(&create(&["--if-missing"]));
    assert_eq!(world.json(&create(&["--if-missing"]))[0]["id"], first[0]["id"]);
    world.fails(&create(&[]), 4, "exists");
    world.fails(&create(&["--if-missing", "--raw"]), 4, "checkpoint");
    let other = world.run(&create(&["--if-missing", "--owner", "carol"]));
    assert_eq!(other.code, 0);
    assert!(
        other.stderr.contains("region grant orders --owner carol"),
        "{other:?}"
    );
}

#[test]
fn as_process_1_run_reaps_orphans_and_ends_in_order_at_sigterm() {
    if !can_run_programs() {
        return;
    }
    let world = World::new();
    let (_server, health) = (world.serve(), world.kept_address());
    // The shell becomes process 1, with a child that nothing in `outlive` knows of.
    let script = "sleep 1000 & exec \"$@\"";
    let isolated = [
        "--pid",
        "--fork",
        "--kill-child",
        "--mount-proc",
        "sh",
        "-c",
        script,
        "sh",
    ];
    let mut command = world.on(Command::new("unshare"), &isolated);
    command.args([
        OUTLIVE, "run", "--name", "p", "--size", "32MiB", "--health", &health,
    ]);
    command
        .arg("--dir")
        .arg(world.path("a"))
        .args(["--", "sleep", "1000"]);
    let mut container = Process::start(command);
    await_ready(&health);
    let signal = |process: u32, signal| kill_process(Pid::from_raw(process.cast_signed()).unwrap(), signal);
    let first = children(container.id()).pop_first().unwrap();
    let is_sleep = |it: &u32| fs::read_to_string(format!("/proc/{it}/comm")).is_ok_and(|it| it == "sleep\n");
    eventually(|| children(first).iter().any(is_sleep));
    let orphan = children(first).into_iter().find(is_sleep).unwrap();
    signal(orphan, Signal::KILL).unwrap();
    eventually(|| !Path::new(&format!("/proc/{orphan}")).exists());
    signal(first, Signal::TERM).unwrap();
    assert_eq!(container.wait(), 0);
}

#[test]
fn a_standby_that_has_found_the_region_empty_follows_its_first_owner() {
    if !can_run_programs() {
        return;
    }
    let world = World::new();
    let (_server, health) = (world.serve(), [(); 2].map(|()| world.kept_address()));
    world.ok(&["region", "create", "cache", "--directory", "--size", "32MiB"]);
    let context = outlive::Context::load(&world.path("context.json")).unwrap();
    let session = outlive::Session::connect(&context).unwrap();
    // It plays an owner that has not saved its directory yet.
    let opened = session
        .primary("cache", &outlive::OpenOptions::default())
        .unwrap();
    let (options, log) = (
        ["--health", &health[1], "--suspect-after", "10m"],
        world.path("b.log"),
    );
    let standby = Process::start_logging(program(&world, "b", &options), &log);
    await_unready(&health[1], "compares");
    eventually(|| world.run(&["status"]).text().contains("compares"));
    standby.stop();
    opened.close().unwrap();
    fs::create_dir(world.path("a")).unwrap();
    fs::write(world.path("a/file"), "kept").unwrap();
    let options = ["--health", &health[0], "--adopt", "--workdir", "/"];
    let _owner = Process::start(program(&world, "a", &options));
    await_ready(&health[0]);
    standby.signal(Signal::CONT);
    await_ready(&health[1]);
    assert!(!fs::read_to_string(log).unwrap().contains("has no state"));
}
