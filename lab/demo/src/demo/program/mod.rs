//! The demo of `outlive run`: kills the hosts of a busy, unmodified Redis, and counts what it
//! acknowledged and does not have any more. The demo of heaps does the same to a [book].

mod book;
mod client;
mod host;

use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;
use std::time::{Duration, Instant};

use fastrand::Rng;
use outlive_media::MediaSpec;
use serde_json::{Value, json};

use self::client::Clients;
use self::host::{Host, Hosts};
use super::audience::Audience;
use super::in_folder;
use super::teller::Teller;
use crate::Failure;
use crate::Interrupt;
use crate::child_process::ServerProcess;
use outlive_server::text::count;
use outlive_server::text::{duration_text, micros};

/// Enough for what the clients write, and little enough for any laptop.
const MEDIUM_BYTES: u64 = 1 << 30;
const REGION_BYTES: u64 = 512 << 20;
/// How long the program may need to serve again. Otherwise something is stuck.
const SERVES_AGAIN: Duration = Duration::from_secs(60);
/// Longest delay until Ctrl-C is noticed.
const NOTICE_INTERRUPT: Duration = Duration::from_millis(20);

/// Options of this demo.
#[derive(Clone, Debug)]
pub struct ProgramDemo {
    /// The executable, such as `redis-server`.
    pub program: &'static str,
    /// How often the primary is killed.
    pub kills: u32,
    /// Duration of the load.
    pub load_for: Duration,
    /// Clients that write at the same time.
    pub clients: u64,
    /// Decides the choices of the run.
    pub seed: u64,
    /// Keep the folder with the medium, the directories and the logs.
    pub keep: bool,
    /// Who watches.
    pub audience: Audience,
}

impl ProgramDemo {
    /// The `program` that is compiled for the demo.
    pub const BOOK: &str = "book";
}

/// What the demo counted.
#[derive(Clone, Debug)]
pub struct Counted {
    program: &'static str,
    acknowledged: u64,
    pub lost: u64,
    /// For each kill, the time until a client got the next reply.
    silences: Vec<Duration>,
    folder: Option<std::path::PathBuf>,
}

impl Counted {
    /// The result for scripts.
    pub fn json(&self) -> Value {
        let silences: Vec<_> = self.silences.iter().copied().map(micros).collect();
        json!({
            "program": self.program,
            "kills": self.silences.len(),
            "acknowledged": self.acknowledged,
            "lost": self.lost,
            "silence_us": silences,
            "folder": self.folder,
        })
    }

    /// The result for people.
    pub fn text(&self) -> String {
        let silences: Vec<_> = self
            .silences
            .iter()
            .map(|time| duration_text(micros(*time)))
            .collect();
        let how = match self.program {
            ProgramDemo::BOOK => "in a heap",
            _ => "unmodified",
        };
        let mut text = format!(
            "{}, {how}: {}, {} acknowledged, {} lost",
            self.program,
            count(self.silences.len() as u64, "kill"),
            count(self.acknowledged, "write"),
            self.lost
        );
        if !silences.is_empty() {
            text.push_str(&format!("\nfrom kill to next reply: {}", silences.join(", ")));
        }
        if let Some(folder) = &self.folder {
            text.push_str(&format!("\nkept in {}", folder.display()));
        }
        text
    }
}

/// Runs the demo. In any case it leaves no process behind, and no files unless `keep` is set.
///
/// # Errors
/// If the demo could not be finished. Lost writes are not errors here; see the result.
pub fn perform(options: &ProgramDemo, interrupt: &Interrupt) -> Result<Counted, Failure> {
    let (counted, folder) = in_folder(options.keep, |folder, teller| {
        play(options, folder, teller, interrupt)
    })?;
    Ok(Counted { folder, ..counted })
}

fn play(
    options: &ProgramDemo,
    folder: &Path,
    teller: &Teller,
    interrupt: &Interrupt,
) -> Result<Counted, Failure> {
    teller.say("starting a unit and its manager");
    let media = MediaSpec::File {
        path: folder.join("unit.media"),
        size: Some(MEDIUM_BYTES),
    };
    let trust = ["--trust".into(), folder.join("trust").into()];
    let more = trust.into_iter().chain(options.audience.arguments());
    let loopback = IpAddr::V4(Ipv4Addr::LOCALHOST);
    let server = ServerProcess::start(media.to_string().into(), loopback, more, folder, interrupt)?;
    options.audience.invite(&server.context, teller)?;
    let hosts = Hosts {
        program: options.program,
        folder,
        context: &server.context,
        address: free_address()?,
        region_bytes: REGION_BYTES,
    };
    let counted = match options.program {
        ProgramDemo::BOOK => book::kill_owners(options, folder, &server.context, teller, interrupt),
        _ => kill_hosts(options, &hosts, teller, interrupt),
    };
    let stopped = server.stop();
    let counted = counted?;
    stopped?;
    Ok(counted)
}

fn kill_hosts(
    options: &ProgramDemo,
    hosts: &Hosts<'_>,
    teller: &Teller,
    interrupt: &Interrupt,
) -> Result<Counted, Failure> {
    let mut runs = Host::start(1, hosts)?;
    runs.await_event("running", interrupt)?;
    let mut stands_by = Host::start(2, hosts)?;
    stands_by.await_event("standing_by", interrupt)?;
    let begun = Instant::now();
    let clients = Clients::start(hosts.address, options.clients);
    await_reply(&clients, begun, &runs, interrupt)?;
    teller.say(&format!(
        "{} writes on host 1, and host 2 stands by",
        options.program
    ));
    let mut random = Rng::with_seed(options.seed);
    let part = options.load_for / (options.kills + 1);
    let mut silences = Vec::new();
    for kill in 1..=options.kills {
        let before_kill = part.mul_f64(random.f64());
        load(before_kill, &clients, teller, interrupt)?;
        let killed = runs.kill();
        let served = await_reply(&clients, killed, &stands_by, interrupt)?;
        let silence = served.saturating_duration_since(killed);
        teller.say(&format!(
            "kill {kill} of {}: host {} took over, next reply after {}",
            options.kills,
            stands_by.number(),
            duration_text(micros(silence))
        ));
        silences.push(silence);
        // The dead host comes back with the directory that it had.
        let mut back = Host::start(runs.number(), hosts)?;
        back.await_event("standing_by", interrupt)?;
        runs = std::mem::replace(&mut stands_by, back);
        load(part.saturating_sub(before_kill), &clients, teller, interrupt)?;
    }
    load(part, &clients, teller, interrupt)?;
    let (acknowledged, lost) = clients.check(hosts.address)?;
    // First the one that would take over.
    drop(stands_by);
    Ok(Counted {
        program: options.program,
        acknowledged,
        lost,
        silences,
        folder: None,
    })
}

/// Waits for a reply over a connection that was made after `since`. Returns when it came.
fn await_reply(
    clients: &Clients,
    since: Instant,
    host: &Host,
    interrupt: &Interrupt,
) -> Result<Instant, Failure> {
    loop {
        interrupt.check()?;
        if let Some(served) = clients.await_reply_since(since, NOTICE_INTERRUPT) {
            return Ok(served);
        }
        if since.elapsed() > SERVES_AGAIN {
            return Err(host.failed("does not serve"));
        }
    }
}

fn load(time: Duration, clients: &Clients, teller: &Teller, interrupt: &Interrupt) -> Result<(), Failure> {
    let until = Instant::now() + time;
    while let Some(left) = until
        .checked_duration_since(Instant::now())
        .filter(|left| !left.is_zero())
    {
        interrupt.check()?;
        teller.progress(&format!(
            "{} acknowledged",
            count(clients.acknowledged(), "write")
        ));
        std::thread::sleep(left.min(NOTICE_INTERRUPT));
    }
    Ok(())
}

/// An address on the loopback interface that is free.
fn free_address() -> Result<SocketAddr, Failure> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0));
    let address = listener.and_then(|listener| listener.local_addr());
    address.map_err(|error| Failure::new(format!("no free port: {error}")))
}
