//! A pair with the default options, and Redis with a replica.

use std::net::SocketAddr;
use std::process::Command;
use std::time::{Duration, Instant};

use super::{FILL_TIME, FILL_WAIT, Figures, Filler, LONGEST_WAIT};
use crate::error::{PeerError, Result};
use crate::redis_server::RedisServer;
use crate::server::Server;
use crate::stage::output;
use crate::zones::Zones;
use crate::zones::client::Request;
use crate::zones::commits::{REGION_MIB, start_redis};
use crate::zones::service::{Kind, Service};
use crate::zones::writer::Writer;

// The targets.
const DISK_PER_BYTE: u64 = 4;
const SPARE_MEMORY_BYTES: u64 = 100 << 20;
const READY_WITHIN: Duration = Duration::from_secs(1);

/// The time from `FLUSHALL` until the memory is measured.
const EMPTY_FOR: Duration = Duration::from_secs(10);
/// A pair begins a snapshot long before all its keys were overwritten this often.
const MAX_OVERWRITES: usize = 100;
const SNAPSHOT_THREAD: &str = "pair-snapshot";
const SWITCHOVERS: [(&str, bool); 2] = [("switchover", false), ("switchover in a snapshot", true)];
const START: &str = "a standby starts";

pub(super) fn pair(
    zones: &Zones<'_>,
    filler: &Filler,
    only_fill: bool,
    figures: &mut Figures<'_>,
) -> Result<()> {
    let mut pair = Service::start(zones, Kind::Pair, REGION_MIB, 0)?;
    let (hosts, generation) = (pair.await_health()?, pair.generation()?);
    let addresses = hosts.map(|host| pair.address(host));
    let mut trial = Trial::start(zones, addresses, figures)?;
    let is_saving = |pair: &Service<'_>| {
        hosts
            .iter()
            .any(|host| pair.member(*host).has_thread(SNAPSHOT_THREAD))
    };
    trial.fill(filler, hosts, hosts.map(|host| pair.member(host)), || {
        Ok(is_saving(&pair))
    })?;
    trial.figures.takeovers(pair.generation()? - generation);
    if only_fill {
        return Ok(());
    }
    let follows = |address| Ok(info(address, "member_role").is_ok_and(|role| role == "backup"));
    for (case, in_snapshot) in SWITCHOVERS {
        let [old, new] = pair.await_health()?;
        if in_snapshot {
            let mut overwrites =
                (0..MAX_OVERWRITES).map(|_| filler.run(zones, addresses, || is_saving(&pair)));
            overwrites
                .find(|ended| !matches!(ended, Ok(false)))
                .ok_or(PeerError::Stuck("a snapshot"))??;
        }
        let members = [old, new].map(|host| pair.member(host));
        trial.switch(
            case,
            members,
            || pair.switch_over(),
            || follows(pair.address(old)),
        )?;
    }
    let [old, new] = pair.await_health()?;
    pair.member(new).take_peak_bytes()?;
    let gap = Request::Set.gap(&zones.stage, pair.address(new), || {
        pair.kill(old);
        Ok(())
    })?;
    trial.figures.time("kill: gap", gap, None);
    pair.remove_member(old);
    pair.start_members()?;
    let took = trial.until(|| follows(pair.address(old)))?;
    trial.figures.time(&format!("{START}: time"), took, None);
    trial.peak(START, pair.member(old))?;
    trial.peak("kill, new primary", pair.member(new))?;
    let hosts = pair.await_health()?;
    // A running snapshot keeps the deleted values until it ends.
    trial.until(|| Ok(!is_saving(&pair)))?;
    trial.empty(pair.address(hosts[0]), hosts.map(|host| pair.member(host)))
}

pub(super) fn redis(
    zones: &Zones<'_>,
    filler: &Filler,
    only_fill: bool,
    figures: &mut Figures<'_>,
) -> Result<()> {
    let [mut old, mut new] = start_redis(zones)?;
    // The values are all alike, so they would compress as real ones do not.
    for redis in [&old, &new] {
        ask(redis.address, "CONFIG SET rdbcompression no")?;
    }
    zones.begin()?;
    let addresses = [old.address, new.address];
    let mut trial = Trial::start(zones, addresses, figures)?;
    let is_saving = || {
        Ok(info(addresses[0], "aof_rewrite_in_progress")? == "1"
            || info(addresses[1], "aof_rewrite_in_progress")? == "1")
    };
    trial.fill(filler, [0, 1], [&old.server, &new.server], is_saving)?;
    if only_fill {
        return Ok(());
    }
    for (case, in_snapshot) in SWITCHOVERS {
        Request::SetAndWait.once(old.address)?;
        trial.until(|| Ok(!is_saving()?))?;
        if in_snapshot {
            ask(old.address, "BGREWRITEAOF")?;
        }
        let switch = || {
            Request::Set
                .gap(&zones.stage, new.address, || ask(old.address, "FAILOVER"))
                .map(drop)
        };
        let follows = || Ok(info(old.address, "master_link_status")? == "up");
        trial.switch(case, [&old.server, &new.server], switch, follows)?;
        std::mem::swap(&mut old, &mut new);
    }
    drop(new);
    trial.until(|| Ok(info(old.address, "aof_rewrite_in_progress")? == "0"))?;
    let began = Instant::now();
    let new = RedisServer::replica(&zones.on(1), "new-redis", &old)?;
    trial
        .figures
        .time(&format!("{START}: time"), began.elapsed(), None);
    trial.peak(START, &new.server)?;
    trial.empty(old.address, [&old.server, &new.server])
}

/// The steps that both systems take alike, while one more client writes a small value.
struct Trial<'a, 'b> {
    zones: &'a Zones<'a>,
    figures: &'a mut Figures<'b>,
    addresses: [SocketAddr; 2],
    writer: Writer,
    /// `used_memory` after the fill.
    state_bytes: u64,
}

impl<'a, 'b> Trial<'a, 'b> {
    fn start(zones: &'a Zones<'a>, addresses: [SocketAddr; 2], figures: &'a mut Figures<'b>) -> Result<Self> {
        let writer = Writer::start(Request::Set, addresses.to_vec());
        writer.take_longest_wait(zones)?;
        Ok(Self {
            zones,
            figures,
            addresses,
            writer,
            state_bytes: 0,
        })
    }

    /// The waits count until the last snapshot of the fill has ended.
    fn fill(
        &mut self,
        filler: &Filler,
        hosts: [usize; 2],
        members: [&Server; 2],
        is_saving: impl Fn() -> Result<bool>,
    ) -> Result<()> {
        let began = Instant::now();
        filler.run(self.zones, self.addresses, || false)?;
        self.figures.time(FILL_TIME, began.elapsed(), None);
        self.until(|| Ok(!is_saving()?))?;
        self.wait(FILL_WAIT)?;
        let mut disk_bytes = 0;
        for (host, address) in hosts.into_iter().zip(self.addresses) {
            let usage = output(Command::new("du").arg("-sB1").arg(self.zones.host(host).folder()))?;
            disk_bytes = disk_bytes.max(number(&usage)?);
            self.state_bytes = self.state_bytes.max(number(&info(address, "used_memory")?)?);
        }
        self.figures.bytes("fill: keys and values", filler.bytes(), None);
        self.figures.bytes(
            "fill: disk of each host",
            disk_bytes,
            Some(DISK_PER_BYTE * filler.bytes()),
        );
        self.figures.bytes("fill: used_memory", self.state_bytes, None);
        self.peak("fill, primary", members[0])?;
        self.peak("fill, standby", members[1])
    }

    fn switch(
        &mut self,
        case: &str,
        [old, new]: [&Server; 2],
        switch: impl FnOnce() -> Result<()>,
        follows: impl Fn() -> Result<bool>,
    ) -> Result<()> {
        self.writer.take_longest_wait(self.zones)?;
        old.take_peak_bytes().and(new.take_peak_bytes())?;
        switch()?;
        let took = self.until(follows)?;
        self.wait(&format!("{case}: gap"))?;
        self.figures.time(
            &format!("{case}: until the old primary is ready"),
            took,
            Some(READY_WITHIN),
        );
        self.peak(&format!("{case}, old primary"), old)?;
        self.peak(&format!("{case}, new primary"), new)
    }

    fn empty(&mut self, primary: SocketAddr, members: [&Server; 2]) -> Result<()> {
        self.writer.take_longest_wait(self.zones)?;
        ask(primary, "FLUSHALL ASYNC")?;
        std::thread::sleep(EMPTY_FOR);
        self.wait("FLUSHALL: longest wait")?;
        let bytes = members[0].resident_bytes()?.max(members[1].resident_bytes()?);
        self.figures
            .bytes("FLUSHALL: memory afterwards", bytes, Some(SPARE_MEMORY_BYTES));
        Ok(())
    }

    fn wait(&mut self, case: &str) -> Result<()> {
        self.figures.time(
            case,
            self.writer.take_longest_wait(self.zones)?,
            Some(LONGEST_WAIT),
        );
        Ok(())
    }

    fn peak(&mut self, case: &str, member: &Server) -> Result<()> {
        let most = self.state_bytes * 6 / 5 + SPARE_MEMORY_BYTES;
        self.figures.bytes(
            &format!("{case}: peak memory"),
            member.take_peak_bytes()?,
            Some(most),
        );
        Ok(())
    }

    fn until(&self, is_done: impl Fn() -> Result<bool>) -> Result<Duration> {
        let began = Instant::now();
        self.zones
            .wait_for("the end of a snapshot, or of a standby's start", || {
                Ok(is_done()?.then(|| began.elapsed()))
            })
    }
}

fn ask(address: SocketAddr, line: &str) -> Result<()> {
    let words = Vec::from_iter(line.split(' '));
    Ok(redis::Cmd::new()
        .arg(words)
        .exec(&mut RedisServer::connect(address)?)?)
}

/// A field of `INFO`. It is empty if the server has none of this name.
fn info(address: SocketAddr, field: &str) -> Result<String> {
    let fields: redis::InfoDict = redis::cmd("INFO").query(&mut RedisServer::connect(address)?)?;
    Ok(fields.get(field).unwrap_or_default())
}

fn number(text: &str) -> Result<u64> {
    let first = text.split_whitespace().next().unwrap_or_default();
    Ok(first.parse().map_err(std::io::Error::other)?)
}
