//! BullMQ on a mirrored pair, against Redis with `appendfsync always` and a replica: jobs a second,
//! and the time from a kill to the next finished job.
//!
//! BullMQ does not send `WAIT`, so Redis answers after one flush, and the pair after both mirrors'.

use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use outlive_harness::{Row, Target, Unit as Counts};

use super::failover::{self, Follower};
use super::redis::Mirrored;
use crate::error::{PeerError, Result};
use crate::server::Server;
use crate::stage::{Stage, in_workspace, output};
use crate::unit::PAIR;

pub(super) fn measure(stage: &Stage<'_>) -> Result<Vec<Row>> {
    output(Command::new(in_workspace("lab/queues/install.sh")).arg("node"))?;
    // The servers have the same names as in the groups that this one borrows from.
    let folder = &stage.folder_of("bullmq")?;
    let stage = &Stage { folder, ..*stage };
    let both = Mirrored::start(stage)?;
    let mut rows = rates(stage, both.addresses())?;
    let (many, few) = if stage.quick { (2, 1) } else { (10, 3) };
    let ours = failover::kill_members::<Node>(stage, &both.site, both.members, many)?;
    let theirs = failover::sentinel::<Node>(stage, "always", Duration::from_secs(1), few)?;
    rows.push(Row {
        group: "bullmq",
        case: "SIGKILL to next finished job".to_owned(),
        unit: Counts::Microseconds,
        ours,
        baseline: Some(("Redis Sentinel, down-after 1 s", theirs)),
        target: None,
    });
    Ok(rows)
}

fn rates(stage: &Stage<'_>, addresses: [SocketAddr; 2]) -> Result<Vec<Row>> {
    let (mut node, mut rows) = (Node::start()?, Vec::new());
    let adding_ms = 2 * stage.round_time().as_millis();
    for concurrency in [1, 50] {
        let mut rate = |address: &mut SocketAddr| {
            node.ask(&format!("rate {} {concurrency} {adding_ms}", address.port()))
        };
        // The first round only warms up Node's compiler.
        stage.compare(addresses, 1, Counts::PerSecond, &mut rate)?;
        let [ours, theirs] = stage.compare(addresses, stage.rounds(), Counts::PerSecond, rate)?;
        rows.push(Row {
            group: "bullmq",
            case: format!("jobs added and finished, concurrency {concurrency}, mirrored"),
            unit: Counts::PerSecond,
            ours,
            baseline: Some(("Redis, always, a replica", theirs)),
            target: Some(Target::times(1.0)),
        });
    }
    Ok(rows)
}

/// A process that runs `bullmq.js`. It ends with its input, or if a request takes a minute.
struct Node {
    process: Child,
    answers: BufReader<ChildStdout>,
}

impl Node {
    fn start() -> Result<Self> {
        let mut process = Command::new("node")
            .arg(in_workspace("lab/peers/src/groups/bullmq.js"))
            .env("NODE_PATH", in_workspace("target/queues/node/node_modules"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let answers = BufReader::new(process.stdout.take().expect("it is piped"));
        Ok(Self { process, answers })
    }

    fn ask(&mut self, request: &str) -> Result<f64> {
        writeln!(self.process.stdin.as_ref().expect("it is piped"), "{request}")?;
        let mut answer = String::new();
        self.answers.read_line(&mut answer)?;
        answer.trim().parse().map_err(|_| PeerError::Answer {
            peer: "BullMQ",
            answer: format!("{answer:?} to `{request}`"),
        })
    }
}

impl Follower for Node {
    fn connect(sentinels: &[SocketAddr]) -> Result<Self> {
        let sentinels: Vec<_> = sentinels.iter().map(ToString::to_string).collect();
        let mut node = Self::start()?;
        node.ask(&format!("follow {PAIR} {}", sentinels.join(" ")))?;
        Ok(node)
    }

    fn gap(&mut self, stage: &Stage<'_>, primary: &Server) -> Result<Duration> {
        stage.check()?;
        self.ask("finish")?;
        let killed = Instant::now();
        primary.kill();
        self.ask("finish")?;
        Ok(killed.elapsed())
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // An error means that it has ended.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
