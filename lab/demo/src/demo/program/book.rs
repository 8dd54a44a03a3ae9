//! The demo of heaps: kills the order book of `outlive-c`, and checks each successor.

mod model;

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use outlive_harness::bound_to_this_thread;
use serde::Deserialize;

use self::model::Model;
use super::{Counted, ProgramDemo, Teller};
use crate::Failure;
use crate::Interrupt;
use crate::child_process::{ChildProcess, own_program};
use outlive_server::text::count;
use outlive_server::text::{duration_text, micros};

/// Below the prefix of an installation.
const SOURCE: &str = "share/doc/outlive/examples/book.cpp";

/// A line of the book's output.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Event {
    StandingBy,
    /// The number of orders that it has inherited, and the digest of the book.
    Owns(u64, u64),
    /// The number of orders that are committed.
    Acknowledged(u64),
}

pub(super) fn kill_owners(
    options: &ProgramDemo,
    folder: &Path,
    context: &Path,
    teller: &Teller,
    interrupt: &Interrupt,
) -> Result<Counted, Failure> {
    teller.say("compiling the order book");
    let mut command = bound_to_this_thread(compile(folder)?.env("OUTLIVE_CONTEXT", context));
    let mut start = |number: u32| {
        let log = folder.join(format!("book-{number}.log"));
        let book = ChildProcess::start_command("the order book", &mut command, &log)?;
        book.event::<Event>("stand by", interrupt).map(|_| book)
    };
    let mut counted = Counted {
        program: options.program,
        acknowledged: 0,
        lost: 0,
        silences: Vec::new(),
        folder: None,
    };
    let (mut model, mut random) = (Model::default(), fastrand::Rng::with_seed(options.seed));
    let mut owner = start(0)?;
    await_takeover(&owner, &mut model, interrupt)?;
    for kill in 1..=options.kills {
        let standby = start(kill)?;
        let until = Instant::now() + (options.load_for / options.kills).mul_f64(0.5 + random.f64());
        while Instant::now() < until {
            note(owner.event("commit", interrupt)?.1, &mut counted);
            teller.progress(&format!("{} acknowledged", count(counted.acknowledged, "order")));
        }
        let killed = Instant::now();
        owner.kill();
        owner.last_events().for_each(|event| note(event, &mut counted));
        owner = standby;
        let (at, orders) = await_takeover(&owner, &mut model, interrupt)?;
        counted.lost += counted.acknowledged.saturating_sub(orders);
        counted.silences.push(at - killed);
        teller.say(&format!(
            "kill {kill} of {}: next commit after {}; the book equals the model after {}",
            options.kills,
            duration_text(micros(at - killed)),
            count(orders, "order")
        ));
    }
    Ok(counted)
}

fn note(event: Event, counted: &mut Counted) {
    if let Event::Acknowledged(orders) = event {
        counted.acknowledged = orders;
    }
}

/// The time of the book's first commit, and the orders that it had then.
fn await_takeover(
    book: &ChildProcess,
    model: &mut Model,
    interrupt: &Interrupt,
) -> Result<(Instant, u64), Failure> {
    match book.event("take over", interrupt)? {
        (at, Event::Owns(orders, digest)) if model.digest_after(orders) == digest => Ok((at, orders)),
        _ => Err(book.failed("differs from the model")),
    }
}

/// Returns the command that runs the book.
fn compile(folder: &Path) -> Result<Command, Failure> {
    let (prefix, program) = (installation(folder)?, folder.join("book"));
    let mut compiler = Command::new("c++");
    compiler.args([
        "-std=c++20",
        "-O1",
        "-Iinclude",
        SOURCE,
        "-Llib",
        "-loutlive",
        "-o",
    ]);
    run(compiler.arg(&program).current_dir(&prefix))
        .map_err(|failure| failure.and("this demo needs a C++ compiler, such as Debian's g++"))?;
    let mut book = Command::new(program);
    book.env("LD_LIBRARY_PATH", prefix.join("lib"));
    Ok(book)
}

/// The prefix that has the C library: this program's, or a new one under `cargo demo`.
fn installation(folder: &Path) -> Result<PathBuf, Failure> {
    let here = own_program()?.with_file_name("");
    let mut prefixes = [here.clone(), here.join(".."), "/usr/local".into()].into_iter();
    let (Some(cargo), Some(package)) = (env::var_os("CARGO"), env::var_os("CARGO_MANIFEST_DIR")) else {
        return prefixes
            .find(|prefix| prefix.join(SOURCE).exists())
            .ok_or_else(|| {
                Failure::new("the C library is not installed: run `cargo demo --program book` in a checkout")
            });
    };
    let mut build = Command::new(cargo);
    // `cargo run` sets these. Build scripts watch them, so everything would be built again.
    for (name, _) in env::vars_os() {
        let text = name.to_string_lossy();
        if ["CARGO_PKG_", "CARGO_MANIFEST_", "OUT_DIR"]
            .iter()
            .any(|start| text.starts_with(start))
        {
            build.env_remove(&name);
        }
    }
    // With the command's package, the dependencies keep their features.
    build.args([
        "build",
        "--quiet",
        "--lib",
        "-p",
        "outlive-cli",
        "-p",
        "outlive-c",
    ]);
    run(build
        .args(here.ends_with("release").then_some("--release"))
        .current_dir(&package))?;
    let (install, prefix) = (
        Path::new(&package).join("../outlive-c/install.sh"),
        folder.join("prefix"),
    );
    run(Command::new(install).arg(&prefix).arg(here))?;
    Ok(prefix)
}

fn run(command: &mut Command) -> Result<(), Failure> {
    let problem = match command.output() {
        Ok(output) if output.status.success() => return Ok(()),
        Ok(output) => String::from_utf8_lossy(&output.stderr).into_owned(),
        Err(error) => error.to_string(),
    };
    Err(Failure::new(format!(
        "{} failed: {problem}",
        command.get_program().display()
    )))
}
