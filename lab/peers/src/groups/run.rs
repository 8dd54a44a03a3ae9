//! Unmodified programs under `outlive run`, against the same programs on the local disk.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use outlive_harness::{Row, Samples, Summary, Target, Unit as Counts};

use crate::error::{PeerError, Result};
use crate::postgres::{CLIENTS, Database, Postgres};
use crate::redis_server::{Load, RedisServer};
use crate::server::{Server, free_address};
use crate::stage::{Stage, summary};
use crate::unit::{STANDS_BY, Unit};

/// Room for a region for each program.
const MEDIUM: &str = "4GiB";
/// Pause between two attempts of a client.
const PAUSE: Duration = Duration::from_millis(1);
/// Longer than any program needs to start.
const PATIENCE: Duration = Duration::from_secs(60);
const BASELINE: &str = "the same on the local disk";

pub(super) fn measure(stage: &Stage<'_>) -> Result<Vec<Row>> {
    // A flush of a medium covers all that was placed there, so each level has its own.
    let start = |level: &'static str| Ok::<_, PeerError>((Unit::start(stage, level, MEDIUM)?, level));
    let units = [start("persistent")?, start("placed")?];
    let mut rows = redis(stage, &units)?;
    rows.extend(postgres(stage, &units)?);
    rows.extend(takeovers(stage, &units[0].0)?);
    Ok(rows)
}

/// The units, each with the level of its regions.
type Units = [(Unit, &'static str); 2];

/// Compares the figures of both levels with that on the local disk, which is the last one.
fn rows(case: &str, [persistent, placed, local]: [Summary; 3], placed_target: f64) -> [Row; 2] {
    let row = |level, ours, target| Row {
        group: "run",
        case: format!("{case}, {level}"),
        unit: Counts::PerSecond,
        ours,
        baseline: Some((BASELINE, local)),
        target: Some(Target::times(target)),
    };
    [
        row("persistent", persistent, 0.9),
        row("placed", placed, placed_target),
    ]
}

fn redis(stage: &Stage<'_>, units: &Units) -> Result<Vec<Row>> {
    let local = RedisServer::start(stage, "redis-local", "always", &[])?;
    let kept = |(unit, level): &(Unit, &str)| {
        let name = format!("redis-{level}");
        let (data, address) = (stage.folder_of(&name)?, free_address()?);
        let program = RedisServer::command(stage, address, &data, "always");
        let command = unit.keep(&name, level, &data, &program);
        let server = Server::start(&name, stage.folder, &command, "Ready to accept connections")?;
        Ok::<_, PeerError>(RedisServer { server, address })
    };
    let servers = [kept(&units[0])?, kept(&units[1])?, local];
    let addresses = [0, 1, 2].map(|server: usize| servers[server].address);
    let mut found = Vec::new();
    for clients in CLIENTS {
        let load = Load::new("SET", clients, 1);
        let sides = stage.compare(addresses, stage.rounds(), Counts::PerSecond, |address| {
            let requests = load.requests_in(stage, *address, stage.round_time())?;
            load.rate(stage, *address, requests)
        })?;
        found.extend(rows(&format!("Redis, {load}"), sides, 4.0));
    }
    Ok(found)
}

fn postgres(stage: &Stage<'_>, units: &Units) -> Result<Vec<Row>> {
    let start = |name: &str, kept: Option<&(Unit, &str)>| {
        let database = Database::create(stage, name, CLIENTS[1])?;
        let program = database.command(stage);
        let command = match kept {
            Some((unit, level)) => unit.keep(name, level, &database.data, &program),
            None => program,
        };
        Postgres::start_by(stage, database, &command)
    };
    let servers = [
        start("postgres-persistent", Some(&units[0]))?,
        start("postgres-placed", Some(&units[1]))?,
        start("postgres-local", None)?,
    ];
    let mut found = Vec::new();
    for clients in CLIENTS {
        let each = [&servers[0], &servers[1], &servers[2]];
        let sides = stage.compare(each, stage.rounds().min(3), Counts::PerSecond, |server| {
            server.database.rate(stage, 64, clients, 1)
        })?;
        let case = format!("PostgreSQL, INSERT, clients: {clients}");
        found.extend(rows(&case, sides, 2.0));
    }
    Ok(found)
}

/// From the kill of the program's host until the program answers on the other one, against its
/// restart on the same disk.
fn takeovers(stage: &Stage<'_>, unit: &Unit) -> Result<Vec<Row>> {
    let kills = if stage.quick { 1 } else { 5 };
    let (mut found, mut number) = (Vec::new(), 0);
    for program in [Program::Redis, Program::Postgres] {
        let sides = stage.compare([true, false], kills, Counts::Microseconds, |is_kept| {
            number += 1;
            let name = format!("killed-{number}");
            let took = match is_kept {
                true => program.answers_elsewhere(stage, unit, &name)?,
                false => program.answers_again(stage, &name)?,
            };
            let mut samples = Samples::default();
            samples.took(took);
            Ok(summary(samples, Counts::Microseconds).p50)
        })?;
        let [ours, restarted] = sides;
        found.push(Row {
            group: "run",
            case: format!("{}, SIGKILL of its host to the next answer", program.name()),
            unit: Counts::Microseconds,
            ours,
            baseline: Some(("its restart on the same disk", restarted)),
            target: None,
        });
    }
    Ok(found)
}

#[derive(Clone, Copy)]
enum Program {
    Redis,
    Postgres,
}

/// A program that can be started anywhere, and asked whether it answers.
struct Subject<'a> {
    command: Command,
    data: std::path::PathBuf,
    answers: Box<dyn Fn() -> bool + 'a>,
}

impl Program {
    fn name(self) -> &'static str {
        match self {
            Self::Redis => "Redis",
            Self::Postgres => "PostgreSQL",
        }
    }

    fn subject<'a>(self, stage: &'a Stage<'a>, name: &str) -> Result<Subject<'a>> {
        Ok(match self {
            Self::Redis => {
                let (data, address) = (stage.folder_of(name)?, free_address()?);
                Subject {
                    command: RedisServer::command(stage, address, &data, "always"),
                    data,
                    answers: Box::new(move || redis_answers(address)),
                }
            }
            Self::Postgres => {
                let database = Database::create(stage, name, 1)?;
                Subject {
                    command: database.command(stage),
                    data: database.data.clone(),
                    answers: Box::new(move || database.answers(stage)),
                }
            }
        })
    }

    fn answers_again(self, stage: &Stage<'_>, name: &str) -> Result<Duration> {
        let subject = self.subject(stage, name)?;
        // PostgreSQL refuses to start while processes of the killed one are left. Like a service
        // manager, the shell tries again.
        let mut command = Command::new("sh");
        command.args(["-c", "until \"$0\" \"$@\"; do sleep 0.01; done"]);
        command
            .arg(subject.command.get_program())
            .args(subject.command.get_args());
        command.current_dir(&subject.data);
        let set = subject.command.get_envs();
        command.envs(set.filter_map(|(name, value)| Some((name, value?))));
        let start = |log: &str| Server::start(log, stage.folder, &command, "");
        let first = start(&format!("{name}-first"))?;
        subject.await_answer(stage)?;
        let killed = Instant::now();
        first.kill();
        drop(first);
        let _second = start(&format!("{name}-second"))?;
        subject.await_answer(stage)?;
        Ok(killed.elapsed())
    }

    fn answers_elsewhere(self, stage: &Stage<'_>, unit: &Unit, name: &str) -> Result<Duration> {
        let subject = self.subject(stage, name)?;
        let start = |host: &str, data: &Path, said| {
            let command = unit.keep(name, "persistent", data, &subject.command);
            Server::start(&format!("{name}-{host}"), stage.folder, &command, said)
        };
        let first = start("first", &subject.data, "runs the program")?;
        subject.await_answer(stage)?;
        let second = start("second", &stage.folder_of(&format!("{name}-other"))?, STANDS_BY)?;
        let killed = Instant::now();
        first.kill();
        drop(first);
        subject.await_answer(stage)?;
        let took = killed.elapsed();
        drop(second);
        unit.session()?.delete(name)?;
        Ok(took)
    }
}

impl Subject<'_> {
    fn await_answer(&self, stage: &Stage<'_>) -> Result<()> {
        let begun = Instant::now();
        while !(self.answers)() {
            stage.check()?;
            if begun.elapsed() > PATIENCE {
                return Err(PeerError::Stuck("an answer"));
            }
            sleep(PAUSE);
        }
        Ok(())
    }
}

fn redis_answers(address: SocketAddr) -> bool {
    let ping = |mut connection| redis::cmd("PING").query::<String>(&mut connection);
    RedisServer::connect(address).is_ok_and(|connection| ping(connection).is_ok())
}
