//! Running out of disk space.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::support::{Process, World, ends_well, noise, serving};
use crate::{is_root, skipped};

/// A medium that does not fit is not created, and leaves no file behind.
#[test]
fn a_medium_that_does_not_fit_is_not_made() {
    let world = World::new();
    let media = format!("file:{},size=64MiB", world.medium().display());
    let arguments = serving(&media);
    // Limits files to 8 MiB.
    let outcome = ends_well(&mut world.limited("-f 8192", &arguments), &[12]);
    assert!(outcome.stderr.contains("no room"), "{}", outcome.stderr);
    assert!(!world.medium().exists());
    world.serve().stop();
}

/// A medium's space is allocated when it is created. If the disk fills up later, the regions still
/// accept everything that fits into them. Other files that cannot be written (the audit log, a
/// context file, a loaded set) are named in an error, and existing files stay intact.
#[test]
fn a_disk_that_is_full_takes_nothing_from_the_medium() {
    if !is_root() {
        return skipped("only the superuser can mount a disk that is soon full");
    }
    let world = World::new();
    let Some(disk) = Disk::mount(&world, "80m") else {
        return skipped("no mount namespaces here");
    };
    let context = disk.path("context.json");
    let media = format!("file:{},size=64MiB", disk.path("unit.media").display());
    let mut serve = disk.command(&world, &context);
    serve.args(serving(&media)).arg("--json");
    let log = world.path("server.log");
    let mut server = Process::start_logging(serve, &log);
    server.json_line();
    disk.ok(
        &world,
        &context,
        &["region", "create", "orders", "--size", "32MiB"],
    );
    let state = world.path("state");
    fs::write(&state, vec![7; 1 << 20]).unwrap();
    let state = state.to_str().unwrap();
    let into = disk.path("loaded");
    let into = into.to_str().unwrap();
    disk.ok(&world, &context, &["save", "orders", state]);
    disk.ok(&world, &context, &["load", "orders", "--into", into]);
    let (before, loaded) = (disk.read(&context), disk.files("loaded"));

    disk.fill();
    // More data than the disk has space for: all of it fits into the medium.
    for _ in 0..12 {
        disk.ok(&world, &context, &["save", "orders", state]);
        disk.ok(&world, &context, &["append", "orders", state]);
    }
    let failed = disk.run(&world, &context, &["load", "orders", "--into", into], &[1]);
    assert!(failed.contains("No space left"), "{failed}");
    assert_eq!(
        disk.files("loaded"),
        loaded,
        "nothing half written is left, and what was there is whole"
    );
    let out = disk.path("worker.json");
    let issued = ["access", "issue", "other", "--output", out.to_str().unwrap()];
    let failed = disk.run(&world, &context, &issued, &[1, 9]);
    assert!(failed.contains("No space left"), "{failed}");
    // A second server that would replace the context file.
    let other = format!("file:{},size=64MiB", world.path("other.media").display());
    let second = serving(&other);
    let failed = disk.run(&world, &context, &second, &[1]);
    assert!(failed.contains("which is running"), "{failed}");
    assert_eq!(disk.read(&context), before, "the context file is what it was");
    assert!(!server.has_ended());

    disk.free();
    disk.ok(&world, &context, &["load", "orders", "--into", into]);
    disk.ok(&world, &context, &["status"]);
    server.signal(rustix::process::Signal::TERM);
    assert_eq!(server.wait(), 0);
    disk.ok(
        &world,
        &context,
        &["fsck", disk.path("unit.media").to_str().unwrap()],
    );
}

/// Other lines cannot use up the room for administrative acts. When that room is gone too, those
/// acts are refused, and all other work goes on.
#[test]
fn an_administrative_act_on_a_full_disk_is_recorded_or_refused() {
    if !is_root() {
        return skipped("only the superuser can mount a disk that is soon full");
    }
    let world = World::new();
    let Some(disk) = Disk::mount(&world, "1m") else {
        return skipped("no mount namespaces here");
    };
    let (context, log) = (world.path("context.json"), disk.path("audit.jsonl"));
    let mut serve = disk.command(&world, &context);
    serve
        .args(serving("memory:size=16MiB"))
        .arg("--audit-log")
        .arg(&log);
    let server = Process::start_logging(serve, &world.path("server.log"));
    server.line();
    world.create_small("orders");
    let session = outlive::Session::connect(&outlive::Context::load(&context).unwrap()).unwrap();
    let logged = |text| String::from_utf8(disk.read(&log)).unwrap().matches(text).count();
    disk.fill();

    let open = || session.backup("orders").map(drop).unwrap();
    let is_lost = |_: &u32| {
        let before = logged("\"open\"");
        open();
        logged("\"open\"") == before
    };
    (0..1000).find(is_lost).expect("the disk is full");
    let mut granted = 0;
    let refused = loop {
        match session.grant("orders", &"r".repeat(60), outlive::admin::AccessRight::Reader) {
            Ok(_) => granted += 1,
            Err(error) => break error.to_string(),
        }
        assert!(granted < 5000, "the reserve has an end");
    };
    assert!(refused.contains("nothing was done"), "{refused}");
    assert!(granted > 500, "{granted}");
    assert_eq!(logged("\"change_access\",\"outcome\":\"done\""), granted);
    world.fails(&["region", "rm", "orders", "--yes"], 6, "audit log");
    world.ok_with_input(&["save", "orders"], b"state");
    disk.free();
    world.ok(&["region", "rm", "orders", "--yes"]);
    assert_eq!(logged("\"delete_region\",\"outcome\":\"done\""), 1);
}

/// All files that a start needs exist from the previous start. So a server can restart on a full
/// disk, and clients find it.
#[test]
fn a_restart_needs_no_space() {
    if !is_root() {
        return skipped("only the superuser can mount a disk that is soon full");
    }
    let world = World::new();
    let Some(disk) = Disk::mount(&world, "80m") else {
        return skipped("no mount namespaces here");
    };
    let context = disk.path("context.json");
    let media = format!("file:{},size=64MiB", disk.path("unit.media").display());
    let start = |control: &str| {
        let mut serve = disk.command(&world, &context);
        let data = "127.0.0.1:0";
        serve.args([
            "serve",
            "--json",
            "--media",
            &media,
            "--control",
            control,
            "--data",
            data,
        ]);
        let server = Process::start(serve);
        let ready = server.json_line();
        assert_eq!(ready["event"], "ready");
        (server, ready["control"].as_str().unwrap().to_owned())
    };
    let (server, control) = start("127.0.0.1:0");
    disk.ok(
        &world,
        &context,
        &["region", "create", "orders", "--size", "1MiB"],
    );
    disk.fill();
    server.kill();
    for signal in [rustix::process::Signal::TERM, rustix::process::Signal::KILL] {
        let (mut server, _) = start(&control);
        disk.ok(&world, &context, &["region", "show", "orders"]);
        server.signal(signal);
        server.wait();
    }
    // The server's address has changed. Clients find it as soon as there is space for the context
    // file.
    let (_server, control) = start("127.0.0.1:0");
    disk.free();
    let began = Instant::now();
    while !String::from_utf8_lossy(&disk.read(&context)).contains(&control) {
        assert!(
            began.elapsed() < Duration::from_secs(60),
            "the context file is written"
        );
        std::thread::sleep(Duration::from_millis(20));
    }
    disk.ok(&world, &context, &["region", "show", "orders"]);
}

/// A copy-on-write file system needs space for every write, even into a fully allocated medium. On
/// a full disk the writer gets an error, other clients continue, and the refused write succeeds
/// once there is space.
#[test]
fn a_full_disk_that_copies_on_write_refuses_only_writers() {
    if !is_root() {
        return skipped("only the superuser can mount a disk that is soon full");
    }
    let world = World::new();
    let Some(disk) = Disk::format(&world, "mkfs.btrfs -q", "300M") else {
        return skipped("no btrfs here, or no mount namespaces");
    };
    let context = disk.path("context.json");
    let start = |media: &str| {
        let mut serve = disk.command(&world, &context);
        serve.args(serving(media)).args(["--json", "--new-medium"]);
        let server = Process::start(serve);
        assert_eq!(server.json_line()["event"], "ready");
        server
    };
    let (made, copied) = (disk.path("made.media"), disk.path("unit.media"));
    let mut server = start(&format!("file:{},size=32MiB", made.display()));
    server.signal(rustix::process::Signal::TERM);
    server.wait();
    // Outlive's own medium is written in place; a copy of the file is not.
    fs::copy(disk.outside(&made), disk.outside(&copied)).unwrap();
    fs::remove_file(disk.outside(&made)).unwrap();
    let mut server = start(&format!("file:{}", copied.display()));
    let small = ["region", "create", "orders", "--size", "1MiB"];
    disk.ok(&world, &context, &small);
    let state = world.path("state");
    fs::write(&state, "kept").unwrap();
    let state = state.to_str().unwrap();
    disk.ok(&world, &context, &["save", "orders", state]);
    disk.fill();

    let into = world.path("loaded");
    let load = ["load", "orders", "--into", into.to_str().unwrap()];
    for refused in [
        &["save", "orders", state][..],
        &["append", "orders", state],
        &["region", "create", "more", "--size", "1MiB"],
    ] {
        let said = disk.run(&world, &context, refused, &[6]);
        assert!(
            said.contains("disk below the medium is full: free at least"),
            "{said}"
        );
        disk.ok(&world, &context, &load);
        disk.ok(&world, &context, &["region", "show", "orders"]);
    }
    disk.free();
    disk.ok(&world, &context, &["append", "orders", state]);
    disk.ok(&world, &context, &load);
    assert!(!server.has_ended());
    server.signal(rustix::process::Signal::TERM);
    assert_eq!(server.wait(), 0);
    disk.ok(&world, &context, &["fsck", copied.to_str().unwrap()]);
}

#[test]
fn a_backup_on_a_full_disk_goes_on_once_its_past_may_expire() {
    if !is_root() {
        return skipped("only the superuser can mount a disk that is soon full");
    }
    let world = World::new();
    let Some(disk) = Disk::mount(&world, "8m") else {
        return skipped("no mount namespaces here");
    };
    let (_server, context, place) = (world.serve(), world.path("context.json"), disk.path("shop"));
    let back_up = ["backup", "shop", "--to", place.to_str().unwrap()];
    let save = |seed| world.ok_with_input(&["save", "shop"], &noise(seed, 1 << 20));
    world.create_sized("shop", "8MiB", "2MiB");
    for seed in 0..4 {
        save(seed);
        disk.ok(&world, &context, &back_up);
    }
    disk.fill();
    save(4);
    assert!(
        disk.run(&world, &context, &back_up, &[1])
            .contains("No space left")
    );
    disk.ok(
        &world,
        &context,
        &[&back_up[..], &["--keep-for", "0s", "--shorten"]].concat(),
    );
    disk.ok(&world, &context, &["restore", back_up[3], "--as", "again"]);
    assert!(world.ok(&["load", "again"]) == noise(4, 1 << 20));
}

/// A small disk in its own mount namespace. It disappears with the process that holds it.
struct Disk {
    holder: Child,
    at: PathBuf,
}

impl Disk {
    fn mount(world: &World, size: &str) -> Option<Self> {
        Self::hold(world, &format!("mount -t tmpfs -o size={size} tmpfs"))
    }

    /// Creates a file system in a file and mounts it.
    fn format(world: &World, format: &str, size: &str) -> Option<Self> {
        let image = world.path("image");
        let image = image.display();
        Self::hold(
            world,
            &format!("truncate -s {size} '{image}' && {format} '{image}' && mount -o loop '{image}'"),
        )
    }

    fn hold(world: &World, mount: &str) -> Option<Self> {
        use std::io::{BufRead, BufReader};
        let at = world.path("disk");
        fs::create_dir(&at).unwrap();
        let script = format!(
            "{mount} '{0}' && chmod 700 '{0}' && echo mounted && exec cat",
            at.display()
        );
        let mut holder = Command::new("unshare")
            .args(["--mount", "--propagation", "private", "sh", "-c", &script])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .ok()?;
        let mut line = String::new();
        BufReader::new(holder.stdout.take()?).read_line(&mut line).ok()?;
        let disk = Self { holder, at };
        (line == "mounted\n").then_some(disk)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.at.join(name)
    }

    /// The path of the same file outside the mount namespace.
    fn outside(&self, path: &Path) -> PathBuf {
        let inside = path.strip_prefix("/").unwrap();
        Path::new("/proc")
            .join(self.holder.id().to_string())
            .join("root")
            .join(inside)
    }

    fn read(&self, path: &Path) -> Vec<u8> {
        fs::read(self.outside(path)).unwrap()
    }

    /// Names and contents of the files in a folder.
    fn files(&self, folder: &str) -> Vec<(std::ffi::OsString, Vec<u8>)> {
        let folder = self.outside(&self.path(folder));
        let mut files: Vec<_> = fs::read_dir(folder)
            .unwrap()
            .map(|entry| entry.unwrap())
            .map(|entry| (entry.file_name(), fs::read(entry.path()).unwrap()))
            .collect();
        files.sort();
        files
    }

    fn fill(&self) {
        use std::io::Write;
        let mut file = fs::File::create(self.outside(&self.path("fill"))).unwrap();
        // Fill the last page, too. On some file systems a flush frees a little space, so repeat.
        for piece in [1 << 20, 4096, 1, 4096, 1] {
            while file.write_all(&vec![1; piece]).is_ok() {}
            let _ = file.sync_all();
        }
    }

    fn free(&self) {
        fs::remove_file(self.outside(&self.path("fill"))).unwrap();
    }

    fn command(&self, world: &World, context: &Path) -> Command {
        let holder = self.holder.id().to_string();
        let mut command = world.wrapped("nsenter", &["--target", &holder, "--mount"], &[]);
        command.env("OUTLIVE_CONTEXT", context);
        command.env("OUTLIVE_VOLATILE_MEDIUM", "1");
        command
    }

    fn run(&self, world: &World, context: &Path, arguments: &[&str], codes: &[i32]) -> String {
        ends_well(self.command(world, context).args(arguments), codes).stderr
    }

    fn ok(&self, world: &World, context: &Path, arguments: &[&str]) {
        self.run(world, context, arguments, &[0]);
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}
