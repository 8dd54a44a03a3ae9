//! Programs that do not sync, behind the output gate of `outlive run`, against the same programs
//! when they sync each write. Reads and a download show what the gate costs if no packet must wait.

use std::io::{self, BufReader, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::process::Command;
use std::time::Instant;

use outlive::status::Protection;
use outlive_harness::{Row, Summary, Target, Unit as Counts};

use super::client::Request;
use super::commits::{CLIENTS, load};
use super::service::{Kind, Service};
use super::{PATIENCE, Zones, nats};
use crate::error::{PeerError, Result};
use crate::stage::{Stage, compile};

pub(super) const SQLITE_PORT: u16 = 7000;
/// The default of `outlive run`.
const REGION_MIB: usize = 512;
/// A round of writes is this many times as long as usual. SQLite with `FULL` needs most of a usual
/// round to answer each of 50 clients once.
const LONGER: u32 = 3;
const MANY: usize = CLIENTS[1];
/// Where the clients of reads are, and the target for each place.
const READERS: [(&str, f64); 2] = [("another zone", 0.95), ("loopback", 0.7)];
const TRUSTING: &str = "FULL under --trust-syncs";

pub(crate) fn measure(zones: &Zones<'_>, rows: &mut Vec<Row>) -> Result<()> {
    let source = include_str!("sqlite.c");
    match compile(zones.stage.folder, "sqlite", source, "sqlite3") {
        Ok(()) => compare_sqlite(zones, rows)?,
        Err(error) => eprintln!("SKIPPED: the cases of SQLite: {error}"),
    }
    if zones.stage.programs.find(nats::PROGRAM).is_none() {
        eprintln!("SKIPPED: the case of NATS: `{}` is not installed", nats::PROGRAM);
        return Ok(());
    }
    compare_nats(zones, rows)
}

/// The server of `sqlite.c`, whose files are in the current directory.
pub(super) fn sqlite(stage: &Stage<'_>, synchronous: &str) -> Command {
    let mut command = Command::new(stage.folder.join("sqlite"));
    command.args([&SQLITE_PORT.to_string(), synchronous]);
    command
}

fn compare_sqlite(zones: &Zones<'_>, rows: &mut Vec<Row>) -> Result<()> {
    let plain = plain_sqlite(zones)?;
    let trusting = SqliteRates::measure(zones, Kind::SyncingSqlite, Protection::TrustedSyncs)?;
    let gated = SqliteRates::measure(zones, Kind::GatedSqlite, Protection::Gate)?;
    let [one, many] = gated.writes;
    let case = |clients| format!("SQLite, NORMAL, clients: {clients}");
    rows.push(row(case(MANY), many, ("FULL on one plain disk", plain), 7.0));
    rows.push(Row {
        target: None,
        ..row(case(MANY), many, (TRUSTING, trusting.writes[1]), 1.0)
    });
    rows.push(row(case(1), one, (TRUSTING, trusting.writes[0]), 0.95));
    for (at, (place, target)) in READERS.into_iter().enumerate() {
        for (load, clients) in CLIENTS.into_iter().enumerate() {
            let case = format!("SQLite, reads from {place}, clients: {clients}");
            let theirs = ("--trust-syncs", trusting.reads[at][load]);
            rows.push(row(case, gated.reads[at][load], theirs, target));
        }
    }
    let case = format!("a download of {} MB", download_bytes(&zones.stage) / 1_000_000);
    rows.push(Row {
        unit: Counts::BytesPerSecond,
        ..row(case, gated.download, ("--trust-syncs", trusting.download), 0.9)
    });
    Ok(())
}

fn plain_sqlite(zones: &Zones<'_>) -> Result<Summary> {
    zones.clear()?;
    let stage = zones.on(0);
    let folder = stage.folder_of("sqlite")?;
    let mut command = sqlite(&stage, "FULL");
    let _server = stage.start("sqlite", &folder, command.current_dir(&folder), "Server is ready")?;
    zones.begin()?;
    writes(
        zones,
        (zones.host(0).address(), SQLITE_PORT).into(),
        Request::Set,
        MANY,
    )
}

/// The rates of SQLite under `outlive run`, for each number of [`CLIENTS`].
struct SqliteRates {
    /// For each of the [`READERS`].
    reads: [[Summary; 2]; 2],
    download: Summary,
    writes: [Summary; 2],
}

impl SqliteRates {
    fn measure(zones: &Zones<'_>, kind: Kind, protection: Protection) -> Result<Self> {
        let mut service = Service::start(zones, kind, REGION_MIB, 0)?;
        let [owner, _] = service.await_health()?;
        let address = service.address(owner);
        zones.wait_for("a first write", || Ok(Request::Set.once(address).ok()))?;
        service.require(protection)?;
        let reads = |address| -> Result<_> {
            let [one, many] = CLIENTS.map(|clients| {
                load(zones, address, Request::Get, clients, zones.stage.round_time()).map(|it| it.rate)
            });
            Ok([one?, many?])
        };
        let loopback = SocketAddr::from((Ipv4Addr::LOCALHOST, SQLITE_PORT));
        // The writes come last, so that both kinds read the same database.
        let rates = Self {
            reads: [reads(address)?, zones.host(owner).host().run(|| reads(loopback))?],
            download: downloads(&zones.stage, address)?,
            writes: [
                writes(zones, address, Request::Set, 1)?,
                writes(zones, address, Request::Set, MANY)?,
            ],
        };
        service.stop()?;
        Ok(rates)
    }
}

fn compare_nats(zones: &Zones<'_>, rows: &mut Vec<Row>) -> Result<()> {
    if !nats::can_sync_always(&zones.stage)? {
        eprintln!("SKIPPED: the case of NATS: `sync_interval` needs version 2.10 or newer in PATH");
        return Ok(());
    }
    let (cluster, leader) = nats::start_cluster(zones)?;
    let theirs = writes(zones, leader, Request::Publish, MANY)?;
    drop(cluster);
    let mut service = Service::start(zones, Kind::GatedNats, REGION_MIB, 0)?;
    let [owner, _] = service.await_health()?;
    nats::create_stream(zones, service.address(owner), 1)?;
    service.require(Protection::Gate)?;
    let ours = writes(zones, service.address(owner), Request::Publish, MANY)?;
    let case = format!("NATS JetStream, publishers: {MANY}");
    rows.push(row(case, ours, ("its cluster of three, always", theirs), 2.0));
    service.stop()
}

fn writes(zones: &Zones<'_>, address: SocketAddr, request: Request, clients: usize) -> Result<Summary> {
    Ok(load(
        zones,
        address,
        request,
        clients,
        LONGER * zones.stage.round_time(),
    )?
    .rate)
}

fn download_bytes(stage: &Stage<'_>) -> u64 {
    if stage.quick { 50_000_000 } else { 1_000_000_000 }
}

/// The server sends from its memory, so the rate depends only on the way of its packets.
fn downloads(stage: &Stage<'_>, address: SocketAddr) -> Result<Summary> {
    let bytes = download_bytes(stage);
    let [rate] = stage.compare([address], stage.rounds_or(3), Counts::BytesPerSecond, |address| {
        let began = Instant::now();
        let mut stream = TcpStream::connect_timeout(address, PATIENCE)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        stream.write_all(format!("SEND {bytes}\r\n").as_bytes())?;
        match io::copy(&mut BufReader::with_capacity(1 << 20, stream), &mut io::sink())? {
            got if got == bytes => Ok(bytes as f64 / began.elapsed().as_secs_f64()),
            got => Err(PeerError::Answer {
                peer: "the server",
                answer: format!("with {got} of {bytes} bytes"),
            }),
        }
    })?;
    Ok(rate)
}

fn row(case: String, ours: Summary, baseline: (&'static str, Summary), target: f64) -> Row {
    Row {
        group: "gate",
        case,
        unit: Counts::PerSecond,
        ours,
        baseline: Some(baseline),
        target: Some(Target::times(target)),
    }
}
