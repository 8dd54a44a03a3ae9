//! What the command needs in a pod of Kubernetes, without a cluster.

mod api_server;
mod files;
mod primary;
mod probes;
mod routing;

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::{Duration, Instant};

use crate::run::can_run_programs;
use crate::support::World;

const OUTLIVE: &str = env!("CARGO_BIN_EXE_outlive");
/// Time limit for everything that is awaited here.
const PATIENCE: Duration = Duration::from_secs(60);

/// The status code and the text of the answer.
pub(crate) fn probe(address: &str, path: &str) -> io::Result<(u16, String)> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    write!(
        stream,
        "GET {path} HTTP/1.1\r\nHost: pod\r\nConnection: close\r\n\r\n"
    )?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    let (head, text) = answer
        .split_once("\r\n\r\n")
        .ok_or(io::ErrorKind::UnexpectedEof)?;
    Ok((head.split(' ').nth(1).unwrap().parse().unwrap(), text.to_owned()))
}

#[track_caller]
fn await_answer(address: &str, code: u16, words: &str) {
    let began = Instant::now();
    loop {
        let answer = probe(address, "/ready");
        if matches!(&answer, Ok((found, text)) if *found == code && text.contains(words)) {
            return assert_eq!(probe(address, "/live").unwrap().0, 200);
        }
        assert!(began.elapsed() < PATIENCE, "{answer:?}, and not {code} {words}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[track_caller]
fn await_ready(address: &str) {
    await_answer(address, 200, "ready");
}

#[track_caller]
fn await_unready(address: &str, words: &str) {
    await_answer(address, 503, words);
}

/// `outlive run` with a program that idles, in the directory `host`.
fn program(world: &World, host: &str, options: &[&str]) -> Command {
    let mut command = world.command(["run", "--name", "cache", "--size", "32MiB", "--dir"]);
    command.arg(world.path(host)).args(options);
    command.args(["--", "sleep", "1000"]);
    command
}

/// A member of the pair `cache`, for a `kind` of [`kinds`].
fn member(kind: &str, world: &World, host: &str, options: &[&str]) -> Command {
    if kind == "run" {
        return program(world, host, options);
    }
    let mut command = world.member("8MiB");
    command.args(options);
    command
}

/// The commands for members that this machine can run.
fn kinds() -> impl Iterator<Item = &'static str> {
    ["kv"].into_iter().chain(can_run_programs().then_some("run"))
}
