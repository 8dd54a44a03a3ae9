//! The programs in `examples/` do what their comments say.

use std::io::{BufRead, BufReader, Lines, Write};
use std::process::{Child, ChildStdout, Command, Stdio};

use outlive::{OpenOptions, RegionSpec};
use tempfile::TempDir;

use crate::support::{Server, eventually};

/// A server, and the context file by which the examples find it.
struct Site {
    server: Server,
    folder: TempDir,
}

/// A running example. Dropping it kills the process.
struct Example {
    process: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

#[test]
fn a_killed_sum_goes_on_from_its_total() {
    let site = Site::new();
    let mut first = site.start("save_and_resume", &[]);
    assert_eq!(first.line(), "starting at 0");
    assert_eq!(first.answer("40"), "saved 40");
    drop(first);
    let session = site.server.session();
    eventually(|| (!session.describe("total").expect("described").owner_alive).then_some(()));

    let mut second = site.start("save_and_resume", &[]);
    assert_eq!(second.line(), "starting at 40");
    assert_eq!(second.answer("2"), "saved 42");
    second.finish();
}

#[test]
#[ignore = "long"]
fn a_backup_reads_every_line_and_takes_over() {
    let site = Site::new();
    let mut first = site.start("follow_and_take_over", &[]);
    assert_eq!(first.line(), "primary");
    assert_eq!(first.answer("one"), "committed one");
    let mut second = site.start("follow_and_take_over", &[]);
    assert_eq!(second.line(), "backup");
    assert_eq!(second.line(), "read one");
    assert_eq!(first.answer("two"), "committed two");
    drop(first);

    assert_eq!(second.line(), "read two");
    // The certificate comes first.
    while second.line() != "primary" {}
    assert_eq!(second.answer("three"), "committed three");
    second.finish();

    let sets = site.server.session().backup("lines").expect("opened").read_all();
    let lines: Vec<_> = sets
        .expect("read")
        .updates
        .into_iter()
        .map(|set| set.bytes)
        .collect();
    assert_eq!(lines, ["one", "two", "three"].map(str::as_bytes));
}

#[test]
fn the_metadata_names_the_region_and_its_owner() {
    let site = Site::new();
    let session = site.server.session();
    let region = session.create("orders", &RegionSpec::checkpoint(1 << 20));
    let size = region.expect("created").size;
    let options = OpenOptions {
        owner: "host-a".into(),
        ..OpenOptions::default()
    };
    let primary = session.primary("orders", &options).expect("opened");

    let mut reader = site.start("read_metadata", &["orders"]);
    assert_eq!(reader.line(), "name: orders");
    assert_eq!(reader.line(), format!("size: {size} bytes"));
    assert_eq!(reader.line(), format!("generation: {}", primary.generation()));
    assert_eq!(reader.line(), "owner: host-a");
    reader.finish();
}

impl Site {
    fn new() -> Self {
        let server = Server::in_memory("16MiB");
        let folder = tempfile::tempdir().expect("a temporary folder");
        let saved = server.context().save(&folder.path().join("context.json"));
        saved.expect("a context file");
        Self { server, folder }
    }

    fn start(&self, example: &str, arguments: &[&str]) -> Example {
        let mut process = Command::new(outlive_harness::built::example(example))
            .args(arguments)
            .env("OUTLIVE_CONTEXT", self.folder.path().join("context.json"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("the example is built, as by `cargo build --examples`");
        let lines = BufReader::new(process.stdout.take().expect("piped")).lines();
        Example { process, lines }
    }
}

impl Example {
    fn line(&mut self) -> String {
        self.lines
            .next()
            .expect("the example still runs")
            .expect("a line")
    }

    fn answer(&mut self, input: &str) -> String {
        writeln!(self.process.stdin.as_mut().expect("piped"), "{input}").expect("written");
        self.line()
    }

    /// Ends its input, and expects it to succeed.
    fn finish(mut self) {
        let status = self.process.wait().expect("it ends");
        assert!(status.success(), "{status}");
    }
}

impl Drop for Example {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
