//! Time from SIGKILL to the primary until a client's next write succeeds.
//!
//! Outlive and Redis are measured with the same client, which asks sentinels for the primary's
//! address. It retries almost without a pause, so the result is the system's time, not the
//! client's.

use std::net::SocketAddr;
use std::thread::sleep;
use std::time::{Duration, Instant};

use outlive_harness::{Row, Samples, Summary, Target, Unit as Counts};
use redis::sentinel::{SentinelClient, SentinelServerType};
use redis::{Commands, Connection, cmd};

use crate::error::{PeerError, Result};
use crate::etcd;
use crate::redis_server::RedisServer;
use crate::server::Server;
use crate::stage::{Stage, summary};
use crate::unit::{Member, PAIR, Unit};

/// Pause between two attempts of a client, so that it does not take processor time from the
/// processes that take over.
const PAUSE: Duration = Duration::from_micros(200);
/// Longer than the longest expected failover.
const PATIENCE: Duration = Duration::from_secs(60);
/// Timeout of a call to etcd. The client then asks another member.
const CALL_TIMEOUT: Duration = Duration::from_millis(100);
/// Number of sentinels that watch a primary.
const SENTINELS: usize = 3;
/// Redis's own default.
const DEFAULT_DOWN_AFTER: Duration = Duration::from_secs(30);

pub(super) fn measure(stage: &Stage<'_>) -> Result<Vec<Row>> {
    let (many, few) = if stage.quick { (5, 1) } else { (30, 4) };
    let ours = ours(stage, many)?;
    let mut peers = vec![
        (
            "Redis Sentinel, down-after 1 s",
            sentinel::<Client>(stage, "everysec", Duration::from_secs(1), few)?,
        ),
        ("etcd, leader of three members", etcd(stage, few)?),
    ];
    if !stage.quick {
        peers.push((
            "Redis Sentinel, down-after 30 s (default)",
            sentinel::<Client>(stage, "everysec", DEFAULT_DOWN_AFTER, 1)?,
        ));
    }
    let row = |(baseline, theirs)| Row {
        group: "failover",
        case: "SIGKILL to first write".to_owned(),
        unit: Counts::Microseconds,
        ours,
        baseline: Some((baseline, theirs)),
        target: Some(Target::times(0.01)),
    };
    Ok(peers.into_iter().map(row).collect())
}

/// A client that finds the primary through sentinels.
pub(super) trait Follower: Sized {
    fn connect(sentinels: &[SocketAddr]) -> Result<Self>;

    /// Kills the primary. Returns the time until another one has served this client.
    fn gap(&mut self, stage: &Stage<'_>, primary: &Server) -> Result<Duration>;
}

fn ours(stage: &Stage<'_>, kills: usize) -> Result<Summary> {
    let unit = Unit::start(stage, "pair", "600MiB")?;
    kill_members::<Client>(stage, &unit, unit.pair()?, kills)
}

/// [Kills each primary](kill_each) under a client that uses the members as its sentinels.
pub(super) fn kill_members<F: Follower>(
    stage: &Stage<'_>,
    unit: &Unit,
    members: [Member; 2],
    kills: usize,
) -> Result<Summary> {
    let mut client = F::connect(&members.each_ref().map(|member| member.listens.sentinel))?;
    kill_each(unit, members, kills, |primary| client.gap(stage, primary))
}

/// Lets `gap` kill the primary of a pair again and again. Each time the backup takes over, and a
/// new backup starts.
pub(super) fn kill_each(
    unit: &Unit,
    [mut primary, mut backup]: [Member; 2],
    kills: usize,
    mut gap: impl FnMut(&Server) -> Result<Duration>,
) -> Result<Summary> {
    let mut took = Samples::default();
    for kill in 0..kills {
        took.took(gap(&primary.server)?);
        let listens = primary.listens;
        // Dropping it waits until it has ended, since the next member uses its address.
        drop(primary);
        primary = backup;
        backup = unit.member(&format!("member-{kill}"), listens, "persistent", "backup")?;
    }
    Ok(summary(took, Counts::Microseconds))
}

/// Repeats a measurement of one kill.
fn each(kills: usize, kill: impl Fn(usize) -> Result<Duration>) -> Result<Summary> {
    let mut took = Samples::default();
    for number in 0..kills {
        took.took(kill(number)?);
    }
    Ok(summary(took, Counts::Microseconds))
}

/// Starts a new primary, replica and set of sentinels for each kill.
pub(super) fn sentinel<F: Follower>(
    stage: &Stage<'_>,
    appendfsync: &str,
    down_after: Duration,
    kills: usize,
) -> Result<Summary> {
    let kill = |kill| {
        let name = |what: &str| format!("{what}-{}s-{kill}", down_after.as_secs());
        let primary = RedisServer::start(stage, &name("primary"), appendfsync, &[])?;
        let _replica = RedisServer::replica(stage, &name("replica"), &primary)?;
        let mut sentinels = Vec::new();
        for number in 0..SENTINELS {
            sentinels.push(start_sentinel(
                stage,
                &name(&format!("sentinel-{number}")),
                &primary,
                down_after,
            )?);
        }
        let addresses: Vec<SocketAddr> = sentinels.iter().map(|(_, address)| *address).collect();
        for address in &addresses {
            await_watch(stage, *address)?;
        }
        F::connect(&addresses)?.gap(stage, &primary.server)
    };
    each(kills, kill)
}

pub(crate) fn start_sentinel(
    stage: &Stage<'_>,
    name: &str,
    primary: &RedisServer,
    down_after: Duration,
) -> Result<(Server, SocketAddr)> {
    let (folder, address) = (stage.folder_of(name)?, stage.address()?);
    // A file, since a sentinel keeps its state in its configuration. The failover timeout is set
    // because an election that fails is repeated after twice this time.
    let configuration = format!(
        "port {}\nbind {}\ndir {}\nsentinel monitor {PAIR} {} {} 2\n\
         sentinel down-after-milliseconds {PAIR} {}\nsentinel failover-timeout {PAIR} 5000\n",
        address.port(),
        address.ip(),
        folder.display(),
        primary.address.ip(),
        primary.address.port(),
        down_after.as_millis(),
    );
    let path = folder.join("sentinel.conf");
    std::fs::write(&path, configuration)?;
    let mut command = stage.peer("redis-server");
    command.arg(&path).arg("--sentinel");
    let server = stage.start("sentinel", &folder, &command, "+monitor master")?;
    Ok((server, address))
}

/// Waits until a sentinel knows the replica and the other sentinels.
pub(crate) fn await_watch(stage: &Stage<'_>, sentinel: SocketAddr) -> Result<()> {
    let mut connection = RedisServer::connect(sentinel)?;
    let deadline = Instant::now() + PATIENCE;
    while Instant::now() < deadline {
        stage.check()?;
        let fields: Vec<String> = cmd("SENTINEL").arg("MASTER").arg(PAIR).query(&mut connection)?;
        let is = |name: &str, count: usize| {
            let mut pairs = fields.as_chunks::<2>().0.iter();
            pairs.any(|pair| pair[0] == name && pair[1] == count.to_string())
        };
        if is("num-slaves", 1) && is("num-other-sentinels", SENTINELS - 1) {
            return Ok(());
        }
        sleep(Duration::from_millis(10));
    }
    Err(PeerError::Stuck("that the sentinels found one another"))
}

/// A client that writes, and asks the sentinels for the primary.
struct Client {
    sentinels: SentinelClient,
    primary: Connection,
}

impl Follower for Client {
    fn connect(sentinels: &[SocketAddr]) -> Result<Self> {
        let sentinels = sentinels
            .iter()
            .map(|address| format!("redis://{address}/"))
            .collect();
        let mut sentinels =
            SentinelClient::build(sentinels, PAIR.to_owned(), None, SentinelServerType::Master)?;
        let primary = sentinels.get_connection()?;
        Ok(Self { sentinels, primary })
    }

    fn gap(&mut self, stage: &Stage<'_>, primary: &Server) -> Result<Duration> {
        write(&mut self.primary)?;
        let killed = Instant::now();
        primary.kill();
        // The old primary may answer until the signal reaches it.
        while write(&mut self.primary).is_ok() {}
        while killed.elapsed() < PATIENCE {
            stage.check()?;
            if let Ok(mut found) = self.sentinels.get_connection()
                && write(&mut found).is_ok()
            {
                self.primary = found;
                return Ok(killed.elapsed());
            }
            sleep(PAUSE);
        }
        Err(PeerError::Stuck("a failover"))
    }
}

fn write(connection: &mut Connection) -> redis::RedisResult<()> {
    connection.set("key", "value")
}

/// Starts a new cluster for each kill. The client tries the remaining members in turn.
fn etcd(stage: &Stage<'_>, kills: usize) -> Result<Summary> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let kill = |kill| {
        let members = etcd::start(stage, &format!("cluster-{kill}"), 3)?;
        runtime.block_on(async {
            let mut clients = Vec::new();
            let mut leader = None;
            for member in &members {
                let mut client = etcd::Client::new(member.clients, CALL_TIMEOUT)?;
                match client.leads().await? {
                    true => leader = Some(member),
                    false => clients.push(client),
                }
            }
            let leader = leader.ok_or(PeerError::Stuck("the election of a leader"))?;
            for client in &mut clients {
                client.put("key", b"value").await?;
            }
            let killed = Instant::now();
            leader.server.kill();
            while killed.elapsed() < PATIENCE {
                stage.check()?;
                for client in &mut clients {
                    if client.put("key", b"value").await.is_ok() {
                        return Ok(killed.elapsed());
                    }
                }
                tokio::time::sleep(PAUSE).await;
            }
            Err(PeerError::Stuck("an election"))
        })
    };
    each(kills, kill)
}
