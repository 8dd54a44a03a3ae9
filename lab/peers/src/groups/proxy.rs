//! `outlive proxy` before a pair, against HAProxy in TCP mode and against a direct connection.
//!
//! All three routes lead to the same primary, at level *persistent*. HAProxy only copies bytes, so
//! its rate shows what the additional hop costs by itself.

use std::io;
use std::net::{SocketAddr, TcpStream};
use std::thread::sleep;
use std::time::{Duration, Instant};

use outlive_chaos::packages::Wanted;
use outlive_harness::{Row, Summary, Target, Unit as Counts};
use redis::{Commands, Connection};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::failover::kill_each;
use super::redis::compare;
use crate::error::{PeerError, Result};
use crate::redis_server::{Load, RedisServer};
use crate::server::Server;
use crate::stage::Stage;
use crate::unit::Unit;

/// The programs that are needed besides those of Redis, with their packages.
pub(super) const PROGRAMS: &[Wanted] = &[("haproxy", "haproxy")];

const HAPROXY: &str = "HAProxy, TCP mode";
const IDLE_CLIENTS: usize = 1000;
const MAX_RESIDENT_BYTES: f64 = 100.0 * 1024.0 * 1024.0;
const MAX_GAP_MICROSECONDS: f64 = 50_000.0;
/// The time between the start of a backup process and the next kill. The proxy has connected to the
/// new member by then, as it has to one that has run for days.
const BETWEEN_KILLS: Duration = Duration::from_millis(300);
/// Longer than any start or takeover.
const PATIENCE: Duration = Duration::from_secs(60);

/// A process that leads clients to the primary.
pub(super) struct Route {
    server: Server,
    pub(super) address: SocketAddr,
}

pub(super) fn measure(stage: &Stage<'_>) -> Result<Vec<Row>> {
    let unit = Unit::start(stage, "proxy", "600MiB")?;
    let members = unit.pair()?;
    unit.await_zeroed()?;
    let (primary, address) = (members[0].listens.clients, stage.address()?);
    let server = unit.proxy(address)?;
    let (ours, theirs) = (Route { server, address }, haproxy(stage, primary)?);
    // First, because an allocator may keep what a load has needed.
    let mut rows = vec![memory(stage, [&ours, &theirs])?];
    rows.extend(rates(stage, [ours.address, theirs.address, primary])?);
    drop(theirs);

    let (mut client, kills) = (connect(ours.address)?, if stage.quick { 5 } else { 30 });
    let gaps = kill_each(&unit, members, kills, |primary| gap(stage, &mut client, primary))?;
    let case = "SIGKILL to the reply on a kept connection".to_owned();
    let target = Some(within(MAX_GAP_MICROSECONDS));
    rows.push(row(case, Counts::Microseconds, gaps, None, target));
    Ok(rows)
}

/// Starts HAProxy with its default buffers and threads.
pub(super) fn haproxy(stage: &Stage<'_>, primary: SocketAddr) -> Result<Route> {
    let (folder, address) = (
        stage.folder_of(&format!("haproxy-{}", primary.port()))?,
        stage.address()?,
    );
    let configuration = format!(
        "global\n maxconn {}\n\
         defaults\n mode tcp\n timeout connect 10s\n timeout client 1h\n timeout server 1h\n\
         listen pair\n bind {address}\n server primary {primary}\n",
        2 * IDLE_CLIENTS
    );
    let path = folder.join("haproxy.cfg");
    std::fs::write(&path, configuration)?;
    let mut command = stage.peer("haproxy");
    command.args(["-db", "-f"]).arg(&path);
    // HAProxy prints nothing when it is ready.
    let mut server = stage.start("haproxy", &folder, &command, "")?;
    let deadline = Instant::now() + PATIENCE;
    while TcpStream::connect(address).is_err() {
        stage.check()?;
        if !server.is_running() || Instant::now() > deadline {
            return Err(server.failed_start());
        }
        sleep(Duration::from_millis(10));
    }
    Ok(Route { server, address })
}

/// The whole resident memory of each route, while its clients are idle after one write each.
fn memory(stage: &Stage<'_>, routes: [&Route; 2]) -> Result<Row> {
    // The usual soft limit of 1,024 open files leaves little room beside the clients.
    let limit = getrlimit(Resource::Nofile);
    let current = limit.maximum;
    setrlimit(Resource::Nofile, Rlimit { current, ..limit }).map_err(io::Error::from)?;
    let [ours, theirs] = stage.compare(routes, 1, Counts::Bytes, |route| {
        let mut clients = Vec::new();
        for number in 0..IDLE_CLIENTS {
            stage.check()?;
            let mut client = connect(route.address)?;
            let () = client.set("idle", number)?;
            clients.push(client);
        }
        Ok(route.server.resident_bytes()? as f64)
    })?;
    let case = format!("resident memory, {IDLE_CLIENTS} idle clients");
    let target = Some(within(MAX_RESIDENT_BYTES));
    Ok(row(case, Counts::Bytes, ours, Some((HAPROXY, theirs)), target))
}

/// `addresses` are those of the proxy, HAProxy and the primary.
fn rates(stage: &Stage<'_>, addresses: [SocketAddr; 3]) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    // The first load creates the keys that the others use.
    for command in ["SET", "GET"] {
        for (clients, pipeline) in [(50, 32), (50, 1), (1, 1)] {
            let load = Load::new(command, clients, pipeline);
            let [ours, theirs, direct] = compare(stage, load, addresses)?;
            let against =
                |baseline, target| row(load.to_string(), Counts::PerSecond, ours, Some(baseline), target);
            rows.push(against((HAPROXY, theirs), Some(Target::times(0.9))));
            rows.push(against(("directly", direct), None));
        }
    }
    Ok(rows)
}

/// Kills the primary. Returns the time until its successor has answered a write of this client,
/// which neither reconnects nor repeats a command.
fn gap(stage: &Stage<'_>, client: &mut Connection, primary: &Server) -> Result<Duration> {
    sleep(BETWEEN_KILLS);
    let (former, mut expected) = increment(client)?;
    let killed = Instant::now();
    primary.kill();
    // The old primary may answer until the signal reaches it.
    while killed.elapsed() < PATIENCE {
        stage.check()?;
        let (process, count) = increment(client)?;
        expected += 1;
        if count != expected {
            return Err(PeerError::Answer {
                peer: "the proxy",
                answer: format!("{count} to an INCR that must return {expected}"),
            });
        }
        if process != former {
            return Ok(killed.elapsed());
        }
    }
    Err(PeerError::Stuck("a failover"))
}

/// Returns the id of the process that was primary just before the increment, and the new count.
fn increment(client: &mut Connection) -> Result<(u32, u64)> {
    let mut both = redis::pipe();
    both.cmd("INFO").arg("server").incr("counter", 1);
    let (info, count): (redis::InfoDict, u64) = both.query(client)?;
    let process = info.get("process_id").ok_or_else(|| PeerError::Answer {
        peer: "the proxy",
        answer: "INFO without a process_id".to_owned(),
    })?;
    Ok((process, count))
}

fn connect(address: SocketAddr) -> Result<Connection> {
    let client = RedisServer::connect(address)?;
    client.set_read_timeout(Some(PATIENCE))?;
    Ok(client)
}

fn within(p99: f64) -> Target {
    Target::Within { p50: None, p99 }
}

fn row(
    case: String,
    unit: Counts,
    ours: Summary,
    baseline: Option<(&'static str, Summary)>,
    target: Option<Target>,
) -> Row {
    Row {
        group: "proxy",
        case,
        unit,
        ours,
        baseline,
        target,
    }
}
