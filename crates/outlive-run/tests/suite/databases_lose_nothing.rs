//! SQLite is killed with its host while it inserts. Every insert that it reported is there.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;

use crate::support::mounted::{Mount, in_own_namespace};
use crate::support::{folder, own, server, take_over};

/// Inserts that are seen before the host is killed.
const SEEN: usize = 60;

fn sqlite(database: &Path) -> Command {
    let mut command = Command::new("stdbuf");
    // Each line is to be seen immediately.
    command.args(["-oL", "sqlite3", "-batch"]).arg(database);
    command
}

fn is_there() -> bool {
    sqlite(Path::new(":memory:"))
        .arg("select 1")
        .output()
        .is_ok_and(|output| output.status.success())
}

fn kill_while_inserting(journal_mode: &'static str) {
    let server = server();
    let (below, mounted, other) = (folder(), folder(), folder());
    let first = server.process();
    let owned = own(&first.session(), below.path());
    let mount = Mount::new(&owned, mounted.path());
    let mut program = sqlite(&mounted.path().join("db"))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("it is installed");
    let mut input = program.stdin.take().expect("a pipe");
    let feeder = thread::spawn(move || {
        let begin =
            format!("pragma journal_mode={journal_mode}; pragma synchronous=full; create table t(n);");
        let mut sent = writeln!(input, "{begin}");
        for number in 0.. {
            if sent.is_err() {
                return;
            }
            sent = writeln!(
                input,
                "insert into t values({number}); select 'inserted', {number};"
            );
        }
    });
    let mut lines = BufReader::new(program.stdout.take().expect("a pipe"))
        .lines()
        .map_while(Result::ok);
    let mut inserted: Vec<String> = lines
        .by_ref()
        .filter(|line| line.starts_with("inserted"))
        .take(SEEN)
        .collect();
    first.kill();

    let next = take_over(&server.session(), other.path());
    next.close().expect("the unit");
    // The program waits for the unit until its file system fails.
    drop(owned);
    program.kill().expect("it runs");
    inserted.extend(lines.filter(|line| line.starts_with("inserted")));
    program.wait().expect("it ended");
    feeder.join().expect("no panic");
    drop(mount);

    let check = "pragma integrity_check; select count(*), max(n) from t;";
    let output = sqlite(&other.path().join("db"))
        .arg(check)
        .output()
        .expect("it runs");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let (integrity, counts) = text.split_once('\n').expect("two lines");
    assert_eq!(integrity, "ok");
    let count: usize = counts
        .split('|')
        .next()
        .and_then(|count| count.parse().ok())
        .expect("a number");
    println!(
        "{journal_mode}: {} inserts were reported, {count} are there",
        inserted.len()
    );
    assert!(
        inserted.len() >= SEEN && count >= inserted.len(),
        "{count} of {} are there",
        inserted.len()
    );
}

#[test]
fn sqlite_in_wal_mode() {
    in_own_namespace("databases_lose_nothing::sqlite_in_wal_mode", || {
        match is_there() {
            true => kill_while_inserting("wal"),
            false => println!("SKIPPED: it needs sqlite3"),
        }
    });
}

/// This mode commits by removing a file, and syncs no folder.
#[test]
fn sqlite_in_delete_mode() {
    in_own_namespace(
        "databases_lose_nothing::sqlite_in_delete_mode",
        || match is_there() {
            true => (0..3).for_each(|_| kill_while_inserting("delete")),
            false => println!("SKIPPED: it needs sqlite3"),
        },
    );
}
