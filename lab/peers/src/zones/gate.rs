//! Programs that do not sync, behind the output gate of `outlive run`, against the same programs
//! when they sync each write. Reads and a download show what the gate costs if no packet must wait.

use std::io::{self, BufReader, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::process::Command;
use std::time::{Duration, Instant};

use outlive::status::Protection;
use outlive_harness::{Row, Summary, Target, Unit as Counts};

use super::client::{Request, repeat};
use super::commits::{CLIENTS, connect, load};
use super::service::{Kind, Service};
use super::{PATIENCE, Zones, nats};
use crate::error::{PeerError, Result};
use crate::server::Server;
use crate::stage::{Stage, compile};

pub(super) const PORT: u16 = 7000;
/// The stores of `server.c`.
pub(super) const SQLITE: &str = "sqlite";
pub(super) const MAPPED: &str = "mapped";
/// The writes a second beside a download, each with its target.
const DOWNLOADS: [(u32, f64); 2] = [(0, 0.9), (500, 0.8)];
/// The default of `outlive run`.
const REGION_MIB: usize = 512;
/// A round of writes is this many times as long as usual. SQLite with `FULL` needs most of a usual
/// round to answer each of 50 clients once.
const LONGER: u32 = 3;
const MANY: usize = CLIENTS[1];
/// Where the clients of reads are, and the target for each place.
const READERS: [(&str, f64); 2] = [("another zone", 0.95), (LOOPBACK, 0.9)];
const LOOPBACK: &str = "loopback";
/// Some targets are within a twentieth of the peer, which takes more rounds than usual to tell.
const ROUNDS: usize = 9;
const TRUSTING: &str = "FULL under --trust-syncs";

pub(crate) fn measure(zones: &Zones<'_>, rows: &mut Vec<Row>) -> Result<()> {
    let source = concat!(include_str!("server.c"), include_str!("mapped.c"));
    compile(zones.stage.folder, MAPPED, source, "c")?;
    compare_mapped(zones, rows)?;
    let source = concat!(include_str!("server.c"), include_str!("sqlite.c"));
    match compile(zones.stage.folder, SQLITE, source, "sqlite3") {
        Ok(()) => compare_sqlite(zones, rows)?,
        Err(error) => eprintln!("SKIPPED: the cases of SQLite: {error}"),
    }
    if zones.stage.programs.find(nats::PROGRAM).is_none() {
        eprintln!("SKIPPED: the case of NATS: `{}` is not installed", nats::PROGRAM);
        return Ok(());
    }
    compare_nats(zones, rows)
}

/// The program of `server.c` with this store, whose files are in the current directory.
pub(super) fn server(stage: &Stage<'_>, store: &str, port: u16, mode: &str) -> Command {
    let mut command = Command::new(stage.folder.join(store));
    command.args([&port.to_string(), mode]);
    command
}

/// Returns the host of its owner, and its address there.
fn await_ready(
    zones: &Zones<'_>,
    service: &mut Service<'_>,
    protection: Protection,
) -> Result<(usize, SocketAddr)> {
    let [owner, _] = service.await_health()?;
    let address = service.address(owner);
    zones.wait_for("a first write", || Ok(Request::Set.once(address).ok()))?;
    service.require(protection).map(|()| (owner, address))
}

fn compare_mapped(zones: &Zones<'_>, rows: &mut Vec<Row>) -> Result<()> {
    let mut gated = Service::start(zones, Kind::GatedMapping, REGION_MIB, 0)?;
    let (owner, ours) = await_ready(zones, &mut gated, Protection::Gate)?;
    let (stage, (_server, theirs)) = (&zones.stage, plain(&zones.on(owner), MAPPED, "MSYNC")?);
    let [many, plain] = stage.compare([ours, theirs], stage.rounds_or(ROUNDS), Counts::PerSecond, |it| {
        rate(*it, Request::Set, MANY, LONGER * stage.round_time())
    })?;
    let case = format!("appends through a mapping, clients: {MANY}");
    rows.push(row(case, many, ("msync on one plain disk", plain), 2.0));
    Service::stop(&mut [gated])
}

fn compare_sqlite(zones: &Zones<'_>, rows: &mut Vec<Row>) -> Result<()> {
    let mut gated = Service::start(zones, Kind::GatedSqlite, REGION_MIB, 0)?;
    let mut trusting = gated.beside(Kind::SyncingSqlite, REGION_MIB)?;
    let owners = [
        await_ready(zones, &mut gated, Protection::Gate)?,
        await_ready(zones, &mut trusting, Protection::TrustedSyncs)?,
    ];
    let (stage, [ours, theirs]) = (&zones.stage, owners.map(|(_, address)| address));

    // The writes come last, so that both read the same database.
    for (place, target) in READERS {
        for clients in CLIENTS {
            let [gated, trusting] = stage.compare(
                owners,
                stage.rounds_or(ROUNDS),
                Counts::PerSecond,
                |&mut (owner, address)| {
                    let read = |address| rate(address, Request::Get, clients, stage.round_time());
                    match place {
                        LOOPBACK => zones
                            .host(owner)
                            .host()
                            .run(|| read((Ipv4Addr::LOCALHOST, address.port()).into())),
                        _ => read(address),
                    }
                },
            )?;
            let case = format!("SQLite, reads from {place}, clients: {clients}");
            rows.push(row(case, gated, ("--trust-syncs", trusting), target));
        }
    }
    for (writes, target) in DOWNLOADS {
        let [gated, trusting] = downloads(stage, [ours, theirs], writes)?;
        let case = format!(
            "a download of {} MB, writes a second: {writes}",
            download_bytes(stage) / 1_000_000
        );
        rows.push(Row {
            unit: Counts::BytesPerSecond,
            ..row(case, gated, ("--trust-syncs", trusting), target)
        });
    }

    let write =
        |address: SocketAddr, clients| rate(address, Request::Set, clients, LONGER * stage.round_time());
    let case = |clients| format!("SQLite, NORMAL, clients: {clients}");
    let [one, full] = stage.compare([ours, theirs], stage.rounds_or(ROUNDS), Counts::PerSecond, |it| {
        write(*it, 1)
    })?;
    rows.push(row(case(1), one, (TRUSTING, full), 0.95));
    let (_server, plain) = plain(&zones.on(owners[0].0), SQLITE, "FULL")?;
    let [many, plain, full] = stage.compare(
        [ours, plain, theirs],
        stage.rounds_or(ROUNDS),
        Counts::PerSecond,
        |it| write(*it, MANY),
    )?;
    rows.push(row(case(MANY), many, ("FULL on one plain disk", plain), 7.0));
    rows.push(Row {
        target: None,
        ..row(case(MANY), many, (TRUSTING, full), 1.0)
    });
    Service::stop(&mut [trusting, gated])
}

fn plain(stage: &Stage<'_>, store: &str, mode: &str) -> Result<(Server, SocketAddr)> {
    let (folder, address) = (stage.folder_of(store)?, stage.address()?);
    let mut command = server(stage, store, address.port(), mode);
    let server = stage.start(store, &folder, command.current_dir(&folder), "Server is ready")?;
    Ok((server, address))
}

/// The requests a second in one round.
fn rate(address: SocketAddr, request: Request, clients: usize, time: Duration) -> Result<f64> {
    Ok(repeat(&mut connect(address, request, clients)?, time)?.1)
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
    Service::stop(&mut [service])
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
fn downloads(stage: &Stage<'_>, addresses: [SocketAddr; 2], writes: u32) -> Result<[Summary; 2]> {
    let bytes = download_bytes(stage);
    stage.compare(addresses, stage.rounds_or(3), Counts::BytesPerSecond, |address| {
        let began = Instant::now();
        let mut stream = TcpStream::connect_timeout(address, PATIENCE)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        stream.write_all(format!("SEND {bytes} {writes}\r\n").as_bytes())?;
        match io::copy(&mut BufReader::with_capacity(1 << 20, stream), &mut io::sink())? {
            got if got == bytes => Ok(bytes as f64 / began.elapsed().as_secs_f64()),
            got => Err(PeerError::Answer {
                peer: "the server",
                answer: format!("with {got} of {bytes} bytes"),
            }),
        }
    })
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
