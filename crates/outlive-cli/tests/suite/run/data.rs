//! What a person or a program wrote is never discarded in silence, and never served unverified.

use std::fs;
use std::os::unix::net::{UnixListener, UnixStream};
use std::process::Command;

use rustix::fs::{FallocateFlags, Mode, OFlags, fallocate, statvfs};
use rustix::io::Errno;
use rustix::process::Signal;

use super::{Host, Hosts, IDLES, eventually};

/// The ways of `durable.c`.
const DURABLE: [&str; 16] = [
    "fsync",
    "fdatasync",
    "sync",
    "syncfs",
    "mmap",
    "O_SYNC",
    "O_DSYNC",
    "O_DSYNC,O_DIRECT",
    "RWF_DSYNC",
    "aio,O_DSYNC",
    "aio,O_DSYNC,O_DIRECT",
    "aio,RWF_DSYNC,O_DIRECT",
    "uring,O_DSYNC",
    "uring,RWF_DSYNC",
    "uring,O_SYNC,O_DIRECT",
    "uring,RWF_DSYNC,O_DIRECT",
];

/// The contents of the files that a host has set aside.
pub(super) fn aside(hosts: &Hosts, host: &str) -> String {
    let mut all = Command::new("sh");
    all.args(["-c", "cat $0.aside/*/*", host])
        .current_dir(hosts.world.path(""));
    String::from_utf8(all.output().unwrap().stdout).unwrap()
}

#[test]
fn syncfs_waits_for_the_pages_of_a_mapped_file() {
    let Some(hosts) = Hosts::new() else { return };
    hosts.compile("mapped", include_str!("mapped.c"));
    let script = format!(r#""$OUT/mapped" || echo failed; {IDLES}"#);
    let host = hosts.host_with("a", &["--suspect-after", "9s"], &script);
    match host.process.line().as_str() {
        "unknown" => eprintln!("SKIPPED: this kernel does not count a file's unwritten pages"),
        unwritten => assert_eq!(unwritten, "0"),
    }
}

#[test]
fn syncfs_waits_under_enter_too() {
    let Some(hosts) = Hosts::new() else { return };
    hosts.compile("mapped", include_str!("mapped.c"));
    let host = hosts.host_with("a", &["--suspect-after", "9s"], IDLES);
    host.await_event("running", 1);
    let mapped = hosts.world.path("mapped").display().to_string();
    // The caller outlasts the command.
    let script = format!("(while kill -0 $$ 2> /dev/null; do :; done; {mapped}) &");
    let enter = ["run", "--name", &hosts.name, "--enter", "--", "sh", "-c", &script];
    match hosts.world.run(&enter).text().trim() {
        "unknown" => eprintln!("SKIPPED: this kernel does not count a file's unwritten pages"),
        unwritten => assert_eq!(unwritten, "0"),
    }
}

#[test]
fn no_promise_of_durability_is_given_while_the_unit_is_stopped() {
    let Some(hosts) = Hosts::new() else { return };
    hosts.compile("durable", include_str!("durable.c"));
    let ways = DURABLE.join(" ");
    let script = format!(
        r#"for way in plain {ways}; do ("$OUT/durable" $way "$OUT/$way.go"; echo $way $? >> "$OUT/done") & done; {IDLES}"#
    );
    let host = hosts.host_with("a", &["--suspect-after", "9s"], &script);
    (0..=DURABLE.len()).for_each(|_| assert_eq!(host.process.line(), "waits"));
    hosts.serve.process.stop();
    // First, since it would wait behind the others.
    hosts.write("plain.go", "");
    eventually(|| hosts.read("done").contains("plain"));
    for way in DURABLE {
        hosts.write(&format!("{way}.go"), "");
    }
    host.await_words("is frozen");
    let ended = |code: &str| {
        let done = hosts.read("done");
        done.lines()
            .filter_map(|line| Some(line.strip_suffix(code)?.to_owned()))
            .collect::<Vec<_>>()
    };
    assert_eq!(ended(" 0"), ["plain"]);
    hosts.serve.process.signal(Signal::CONT);
    host.await_event("resumed", 1);
    eventually(|| hosts.read("done").lines().count() > DURABLE.len());
    for way in ended(" 77") {
        eprintln!("SKIPPED: this kernel does not offer {way}");
    }
    assert_eq!(ended(" 1"), [""; 0]);
}

#[test]
fn the_program_and_an_entered_command_start_in_the_directory() {
    let Some(hosts) = Hosts::new() else { return };
    let (first, second) = hosts.pair(
        &[],
        &format!("echo $HOST >> hosts; sync hosts; cat hosts; {IDLES}"),
    );
    assert_eq!(first.process.line(), "a");
    first.process.kill();
    assert_eq!([second.process.line(), second.process.line()], ["a", "b"]);
    second.await_event("running", 1);
    let entered = |more: &[&str]| {
        let mut command = hosts.world.command(["run", "--name", &hosts.name, "--enter"]);
        let output = command
            .args(more)
            .current_dir(hosts.world.path(""))
            .output()
            .unwrap();
        [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap())
    };
    assert_eq!(entered(&["--", "ls", "."]), ["hosts\n", ""]);
    assert_eq!(entered(&["--workdir", "/", "--", "pwd"]), ["/\n", ""]);
    assert_eq!(entered(&["--", "ls", "b.log"])[0], "");
}

#[test]
fn a_link_that_leads_out_and_another_program_are_warned_of() {
    let Some(hosts) = Hosts::new() else { return };
    let first = hosts.host("a", &format!("ln -s /var/tmp wal; {IDLES}"));
    first.await_words("the link wal leads out");
    eventually(|| hosts.status().contains("move that folder into the directory"));
    let mut other = hosts.world.command(["run", "--name", &hosts.name, "--dir"]);
    other.arg(hosts.world.path("b")).args(["--", "sleep", "1000"]);
    let _second = Host::of(&hosts.world, "b", other);
    eventually(|| hosts.status().contains("give each its own --name"));
}

#[test]
fn a_start_is_refused_while_a_link_leads_to_data_outside() {
    let Some(hosts) = Hosts::new() else { return };
    for folder in ["a", "fast"] {
        fs::create_dir(hosts.world.path(folder)).unwrap();
    }
    for (link, target) in [
        ("wal", "../fast"),
        ("db", "../shop.db"),
        ("sh", "/bin/sh"),
        ("settings", "/proc/sys"),
    ] {
        std::os::unix::fs::symlink(target, hosts.world.path("a").join(link)).unwrap();
    }
    let database = hosts.world.path("shop.db").display().to_string();
    let ends_with = |options: &[&str], code, words: &str| {
        let mut host = hosts.host_with("a", options, "echo paid > wal/1");
        assert_eq!(host.process.wait(), code, "{}", host.said());
        assert!(host.said().contains(words), "{}", host.said());
    };
    ends_with(&["--not-kept", &database], 1, "fast/.outlive-not-kept");
    assert_eq!(hosts.read("fast/1"), "");
    hosts.write("fast/.outlive-not-kept", "");
    ends_with(&[], 1, &format!("--not-kept {database}"));
    ends_with(&["--not-kept", &database], 0, "running");
    fs::remove_file(hosts.world.path("fast/.outlive-not-kept")).unwrap();
    ends_with(&[], 1, "fast/.outlive-not-kept");
}

#[test]
fn a_standby_whose_directory_is_moved_or_removed_makes_it_again() {
    let Some(hosts) = Hosts::new() else { return };
    let (first, second) = hosts.pair(
        &[],
        &format!("[ -f by ] || echo $HOST > by; sync by; cat by; {IDLES}"),
    );
    first.process.line();
    fs::rename(second.files(), hosts.world.path("moved")).unwrap();
    second.await_event("standing_by", 2);
    second.process.stop();
    fs::remove_dir_all(second.files()).unwrap();
    let dir = second.dir.display();
    assert!(super::shell(&format!("umount -l {dir} || fusermount3 -uz {dir}")));
    fs::remove_dir(&second.dir).unwrap();
    first.process.kill();
    second.process.signal(Signal::CONT);
    assert_eq!(second.process.line(), "a");
}

#[test]
fn enter_never_guesses_between_programs_of_one_name() {
    let (Some(one), Some(mut other)) = (Hosts::new(), Hosts::new()) else {
        return;
    };
    other.name.clone_from(&one.name);
    let running = [one.host("a", IDLES), other.host("a", IDLES)];
    let enter = ["run", "--name", &one.name, "--enter"];
    for (hosts, host) in [&one, &other].into_iter().zip(&running) {
        host.await_event("running", 1);
        let found = hosts.world.run(&[&enter[..], &["--", "pwd"]].concat()).text();
        assert_eq!(found.trim_end(), host.dir.to_str().unwrap());
    }
    let mut unsaid = one.world.command(enter);
    unsaid.env_remove("OUTLIVE_CONTEXT").args(["--", "pwd"]);
    assert!(String::from_utf8_lossy(&unsaid.output().unwrap().stderr).contains("--dir"));
    let dir = running[1].dir.to_str().unwrap();
    assert_eq!(
        one.world
            .run(&[&enter[..], &["--dir", dir, "--", "pwd"]].concat())
            .text()
            .trim_end(),
        dir
    );
}

#[test]
fn damage_on_a_standby_is_set_aside_and_never_served() {
    let script = format!(
        "[ -f kept ] || for name in kept changed removed; do echo $name > $name; done; sync .; echo $(cat *); {IDLES}"
    );
    for is_noticed_before in [true, false] {
        let Some(hosts) = Hosts::new() else { return };
        let (first, second) = hosts.pair(&[], &script);
        let all = first.process.line();
        eventually(|| hosts.read("b.outlive/removed") == "removed\n");
        // Not while it writes these files itself.
        first.end();
        second.process.line();
        let third = hosts.host("a", &script);
        third.await_event("standing_by", 1);
        third.process.stop();
        hosts.write("a.outlive/changed", "CHANGED\n");
        hosts.write("a.outlive/added", "added\n");
        fs::remove_file(third.files().join("removed")).unwrap();
        if is_noticed_before {
            third.process.signal(Signal::CONT);
            third.await_event("standing_by", 2);
        }
        second.process.kill();
        third.process.signal(Signal::CONT);
        assert_eq!(third.process.line(), all, "{}", third.said());
        let aside = aside(&hosts, "a");
        assert!(aside.contains("CHANGED") && aside.contains("added"), "{aside}");
        eventually(|| hosts.status().contains("a.aside"));
    }
}

#[test]
fn other_processes_of_the_host_work_through_the_mount() {
    let Some(hosts) = Hosts::new() else { return };
    let (first, second) = hosts.pair(&[], &format!("cat note; {IDLES}"));
    let _listener = UnixListener::bind(first.dir.join("socket")).unwrap();
    UnixStream::connect(first.dir.join("socket")).unwrap();
    let unnamed = rustix::fs::open(&first.dir, OFlags::TMPFILE | OFlags::RDWR, Mode::RUSR).unwrap();
    rustix::io::write(&unnamed, b"from outside\n").unwrap();
    assert_eq!(fs::read_dir(&first.dir).unwrap().count(), 1);
    let link = rustix::fs::AtFlags::EMPTY_PATH;
    rustix::fs::linkat(&unnamed, "", rustix::fs::CWD, first.dir.join("note"), link).unwrap();
    rustix::fs::fsync(&unnamed).unwrap();
    // A file that stays open neither keeps this host from following, nor can be written on.
    hosts.switch_over();
    assert_eq!(second.process.line(), "from outside");
    first.await_event("standing_by", 1);
    assert!(rustix::io::write(&unnamed, b"late").is_err());
}

#[test]
fn files_in_lost_and_found_are_warned_of_with_a_path_that_reaches_them() {
    let Some(hosts) = Hosts::new() else { return };
    fs::create_dir_all(hosts.world.path("a/lost+found")).unwrap();
    hosts.write("a/lost+found/#12", "mail");
    let _pair = hosts.pair(&[], IDLES);
    eventually(|| hosts.status().contains("hidden and not kept"));
    let status = hosts.status();
    let folder = status.split_whitespace().find(|word| word.starts_with("/proc/"));
    fs::remove_file(format!("{}/#12", folder.unwrap())).unwrap();
    eventually(|| hosts.status().starts_with("ok"));
}

#[test]
fn other_processes_meet_the_programs_locks() {
    let Some(hosts) = Hosts::new() else { return };
    let host = hosts.host("a", &format!("exec 9> lock; flock 9; echo locked; {IDLES}"));
    assert_eq!(host.process.line(), "locked");
    let tried = fs::File::open(host.dir.join("lock")).unwrap().try_lock();
    assert!(matches!(tried, Err(fs::TryLockError::WouldBlock)), "{tried:?}");
}

#[test]
fn a_write_below_the_mount_is_set_aside_and_the_program_gets_its_file_back() {
    let Some(hosts) = Hosts::new() else { return };
    fs::create_dir(hosts.world.path("a")).unwrap();
    hosts.write("a/orders", "right\n");
    let folder = fs::File::open(hosts.world.path("a")).unwrap();
    let host = hosts.host("a", &format!("cat orders; {IDLES}"));
    assert_eq!(host.process.line(), "right");
    let flags = OFlags::WRONLY | OFlags::APPEND | OFlags::CLOEXEC;
    let below = rustix::fs::openat(folder, "orders", flags, Mode::empty()).unwrap();
    rustix::io::write(&below, b"wrong\n").unwrap();
    host.await_event("running", 2);
    assert_eq!(hosts.read("a/orders"), "right\n");
    host.await_words("set aside in");
}

#[test]
fn room_is_reserved_freed_and_told_truthfully() {
    let Some(hosts) = Hosts::new() else { return };
    let (first, second) = hosts.pair(&["--size", "32MiB", "--max-size", "32MiB"], IDLES);
    let free = |host: &Host| {
        statvfs(&host.dir)
            .map(|room| room.f_bavail * room.f_frsize)
            .unwrap()
    };
    let open = |host: &Host, name| {
        rustix::fs::open(host.dir.join(name), OFlags::CREATE | OFlags::RDWR, Mode::RWXU).unwrap()
    };
    let (all, reserved) = (free(&first), open(&first, "reserved"));
    assert_eq!(
        fallocate(&reserved, FallocateFlags::empty(), 0, 64 << 20),
        Err(Errno::NOSPC)
    );
    fallocate(&reserved, FallocateFlags::empty(), 0, all - (1 << 20)).unwrap();
    hosts.switch_over();
    second.await_event("running", 1);
    assert_eq!(free(&second), 1 << 20);
    let (reserved, other) = (open(&second, "reserved"), open(&second, "other"));
    let mebibyte = vec![1; 1 << 20];
    assert_eq!(rustix::io::write(&other, &mebibyte), Ok(1 << 20));
    assert_eq!(rustix::io::write(&other, b"x"), Err(Errno::NOSPC));
    assert_eq!(rustix::io::write(&reserved, &mebibyte), Ok(1 << 20));
    fallocate(
        &reserved,
        FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE,
        0,
        2 << 20,
    )
    .unwrap();
    assert_eq!(free(&second), 2 << 20);
}

/// `b` is stopped while `meddle` and then the program change their directories, so that it meets
/// the program's changes before its next look.
fn change_both(before: &str, meddle: impl Fn(&Hosts), change: &str) -> Option<(Hosts, Host, Host)> {
    let hosts = Hosts::new()?;
    let script = format!(
        r#"{before}; sync; until [ -f "$OUT/go" ]; do sleep 0.01; done; {change}; sync; echo changed; {IDLES}"#
    );
    let (first, second) = hosts.pair(&[], &script);
    eventually(|| hosts.read("b.outlive/folder/file") == "old\n");
    second.process.stop();
    meddle(&hosts);
    hosts.write("go", "");
    assert_eq!(first.process.line(), "changed");
    second.process.signal(Signal::CONT);
    eventually(|| hosts.read("b.outlive/last") == "theirs\n");
    Some((hosts, first, second))
}

#[test]
fn a_file_in_the_way_of_the_program_is_set_aside() {
    let meddle = |hosts: &Hosts| {
        for name in ["created", "renamed", "empty/added"] {
            hosts.write(&format!("b.outlive/{name}"), &format!("my {name}\n"));
        }
    };
    let before = "mkdir empty folder; echo old > folder/file";
    let change = "mv folder/file renamed; touch created; rmdir empty; echo theirs > last";
    let Some((hosts, ..)) = change_both(before, meddle, change) else {
        return;
    };
    assert_eq!(mine_aside(&hosts), 3);
}

#[test]
fn a_folder_that_was_moved_out_of_a_standby_is_left_alone() {
    let meddle =
        |hosts: &Hosts| fs::rename(hosts.world.path("b.outlive/folder"), hosts.world.path("moved")).unwrap();
    let before = "mkdir folder; echo old > folder/file";
    let change = "echo new >> folder/file; rm folder/file; echo theirs > last";
    let Some((hosts, ..)) = change_both(before, meddle, change) else {
        return;
    };
    assert_eq!(hosts.read("moved/file"), "old\n");
}

#[test]
fn the_first_damage_that_is_found_hides_no_other() {
    let meddle = |hosts: &Hosts| {
        for name in ["folder/file", "quiet", "added"] {
            hosts.write(&format!("b.outlive/{name}"), &format!("my {name}\n"));
        }
    };
    let before = "mkdir folder; touch quiet; echo old > folder/file";
    let change = "echo new >> folder/file; echo theirs > last";
    let Some((hosts, ..)) = change_both(before, meddle, change) else {
        return;
    };
    assert_eq!(mine_aside(&hosts), 3);
}

/// How many files that begin with `my` host `b` has set aside.
fn mine_aside(hosts: &Hosts) -> usize {
    let mut grep = Command::new("grep");
    let found = grep
        .args(["-rl", "^my"])
        .arg(hosts.world.path("b.aside"))
        .output();
    String::from_utf8_lossy(&found.unwrap().stdout).lines().count()
}

#[test]
fn a_link_to_a_folder_that_need_not_survive_is_accepted_as_status_says() {
    let Some(hosts) = Hosts::new() else { return };
    fs::create_dir(hosts.world.path("logs")).unwrap();
    let _host = hosts.host("a", &format!(r#"ln -s "$OUT/logs" logs; {IDLES}"#));
    eventually(|| hosts.status().contains("logs/.outlive-not-kept"));
    hosts.write("logs/.outlive-not-kept", "");
    eventually(|| !hosts.status().contains("leads out"));
}

#[test]
fn what_is_set_aside_below_the_mount_is_where_status_says() {
    let Some(hosts) = Hosts::new() else { return };
    fs::create_dir_all(hosts.world.path("a/.outlive-aside/1")).unwrap();
    hosts.write("a/.outlive-aside/1/mine", "mine");
    let _host = hosts.host("a", IDLES);
    let named = || {
        let status = hosts.status();
        let mut words = status.split([' ', '\n', ':']);
        words.find(|word| word.starts_with("/proc/")).map(str::to_owned)
    };
    eventually(|| named().is_some());
    let folder = named().unwrap();
    assert_eq!(fs::read_to_string(format!("{folder}/1/mine")).unwrap(), "mine");
    fs::remove_dir_all(folder).unwrap();
    eventually(|| named().is_none());
}

#[test]
fn a_file_keeps_its_inode_number_unless_a_stale_writer_such_as_sqlite_must_notice_the_new_mount() {
    let Some(hosts) = Hosts::new() else { return };
    let script = format!(r#"touch db log; echo $(stat -c %i db log) >> "$OUT/inodes"; {IDLES}"#);
    let mut stale = None;
    for mounts in 1..=3 {
        let host = hosts.host("a", &script);
        eventually(|| hosts.read("inodes").matches('\n').count() == mounts);
        let open = |name, writes| {
            let path = hosts.world.path("a").join(name);
            fs::File::options().read(true).write(writes).open(path).unwrap()
        };
        stale = (mounts == 1).then(|| [open("db", true), open("log", false)]);
        host.end();
    }
    drop(stale);
    let inodes = hosts.read("inodes");
    let [db, log, other_db, second_log, last_db, last_log] =
        inodes.split_whitespace().collect::<Vec<_>>()[..]
    else {
        panic!("{inodes}");
    };
    assert_ne!(db, other_db);
    assert_eq!([second_log, last_db, last_log], [log, db, log]);
}

#[test]
fn no_backup_is_put_into_a_kept_directory() {
    let Some(hosts) = Hosts::new() else { return };
    let (first, second) = hosts.pair(&[], IDLES);
    for host in [&first, &second] {
        let place = host.dir.join("backups/today").display().to_string();
        let back_up = ["backup", &hosts.name, "--to", &place];
        hosts.world.fails(&back_up, 2, "name a place outside");
    }
}

#[test]
fn an_ordinary_user_restores_what_only_root_could_keep_over_closed_remains() {
    let Some(hosts) = Hosts::new() else { return };
    let host = hosts.host("a", "echo kept > file; sync; echo ready; exec sleep 1000");
    assert_eq!(host.process.line(), "ready");
    let (file, flags) = (host.dir.join("file"), rustix::fs::XattrFlags::empty());
    rustix::fs::setxattr(&file, "trusted.sum", b"1", flags).unwrap();
    fs::File::open(file).unwrap().sync_all().unwrap();
    let place = hosts.world.path("user/backup").display().to_string();
    hosts.world.ok(&["backup", &hosts.name, "--to", &place]);
    // The build folder may be closed to the user, and an open file is not.
    let script = r#"cd "$OUT" && chmod 755 . && cd user && mkdir -p out.outlive-restoring/closed/inner &&
        chmod 555 out.outlive-restoring/closed && chown -R 65534:65534 . &&
        setpriv --reuid 65534 --regid 65534 --clear-groups /proc/self/fd/3 restore backup --into out 3< "$0""#;
    let mut restore = hosts.world.wrapped("sh", &["-c", script], &[]);
    let restored = crate::support::ends_well(restore.env("OUT", hosts.world.path("")), &[0]);
    assert!(
        restored.stderr.contains("`trusted.` attributes"),
        "{}",
        restored.stderr
    );
    assert_eq!(hosts.read("user/out/file"), "kept\n");
}

#[test]
fn other_processes_keep_the_mount_while_a_program_that_failed_or_hung_starts_again() {
    let Some(hosts) = Hosts::new() else { return };
    let script = r#"rm -f "$OUT/fail" "$OUT/hang"; until [ -e "$OUT/fail" ]; do sleep 0.01; done; exit 1"#;
    let host = hosts.host_with("a", &["--check", r#"[ ! -e "$OUT/hang" ]"#], script);
    host.await_event("ready", 1);
    let mut log = fs::File::create(host.dir.join("log")).unwrap();
    for (order, starts) in [("fail", 2), ("hang", 3)] {
        hosts.write(order, "");
        host.await_event("ready", starts);
        std::io::Write::write_all(&mut log, order.as_bytes()).unwrap();
        log.sync_all().unwrap();
    }
    assert_eq!(hosts.read("a/log"), "failhang");
}
