//! `outlive demo`: kills busy primaries and shows that no acknowledged write is lost.

use std::net::IpAddr;
use std::time::Duration;

use clap::{Args, ValueEnum};
use outlive_media::MediaSpec;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::interrupt::Interrupt;
use crate::invocation::Invocation;
use crate::quantity::{parse_size, parse_time};
use outlive_demo::demo::{
    Audience, DemoOptions, ProgramDemo, SlowDiskOptions, perform, perform_with_program,
};

/// Duration of each flush in the second act, as on a busy shared disk.
const SLOW_FLUSH: Duration = Duration::from_millis(400);

/// Kill primaries in the middle of their work and show that nothing is lost
///
/// Starts a unit and its manager on a file in a temporary folder, a key-value pair as two
/// processes, and clients that send a mixed load through a Redis client. Kills the primary with
/// SIGKILL at random moments, starts a new backup each time, and checks after each takeover every
/// acknowledged write and every reply. Then the same pair goes on while each flush of the disk
/// takes 400 ms and a large state is saved beside it: no backup may take over from a primary that
/// lives. Ends with code 1 if anything was lost or done twice, or a living primary was taken over.
#[derive(Debug, Args)]
pub(crate) struct Demo {
    /// Kill this program instead of the pair; Redis and Valkey run unmodified under `outlive run`
    #[arg(long, value_enum, conflicts_with_all = ["slow_disk", "save", "media", "host"])]
    program: Option<Program>,
    /// Mirror the pair's state on two of three hosts: let each host fall silent, reboot
    /// them, damage a mirror; then kill units, too, and destroy one; then return a host with an old
    /// disk, destroy the other two, and recover the site; without the slow disk
    #[arg(long, conflicts_with_all = ["program", "slow_disk", "save", "media", "host"])]
    mirrored: bool,
    /// With --mirrored: how often each host falls silent and is rebooted; 0 leaves that act out
    #[arg(long, default_value_t = 1, requires = "mirrored", value_parser = clap::value_parser!(u32).range(0..=10_000))]
    rounds: u32,
    /// Show it in a browser, at a pace to follow: by default 15 kills in 2 minutes
    #[arg(long)]
    watch: bool,
    /// How often the primary is killed
    #[arg(long, default_value_t = 5, default_value_if("watch", "true", "15"), value_parser = clap::value_parser!(u32).range(0..=10_000))]
    kills: u32,
    /// How long the load runs, checks and restarts not counted
    #[arg(long, default_value = "12", default_value_if("watch", "true", "120"), value_parser = parse_time)]
    seconds: Duration,
    /// How long the second act has a slow disk; 0 leaves that act out, and so does --media
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = parse_time)]
    slow_disk: Duration,
    /// Size of the state that is saved beside the pair in the second act; less where disk or memory
    /// have no room
    #[arg(long, value_name = "SIZE", default_value = "2GiB", value_parser = parse_size)]
    save: u64,
    /// Clients that write at the same time
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u64).range(1..=256))]
    clients: u64,
    /// Repeats the choices of an earlier run; default: a random one
    #[arg(long)]
    seed: Option<u64>,
    /// Keep the folder with the medium and the logs, and say where it is
    #[arg(long)]
    keep: bool,
    /// Where the unit keeps its bytes, as for `serve`; default: in a file of the temporary folder
    #[arg(long, value_name = "MEDIUM")]
    media: Option<MediaSpec>,
    /// Address at which unit and manager listen. Give an RDMA adapter's address to use RDMA
    #[arg(long, value_name = "IP", default_value = "127.0.0.1")]
    host: IpAddr,
}

/// A program to kill.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum Program {
    Redis,
    Valkey,
    /// An order book in C++ that lives in a heap; needs a C++ compiler
    Book,
}

impl Demo {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let interrupt = outlive_demo::Interrupt(Interrupt::catch()?.flag());
        let seed = match self.seed {
            Some(seed) => seed,
            None => random_seed()?,
        };
        if let Some(program) = self.program {
            return self.run_program(program, seed, invocation, &interrupt);
        }
        let options = DemoOptions {
            kills: self.kills,
            load_for: self.seconds,
            clients: self.clients,
            seed,
            keep: self.keep,
            audience: self.audience(),
            slow_disk: self.second_act(),
            media: self.media.clone(),
            host: self.host,
            rdma: invocation.rdma,
            mirrored: self.mirrored,
            rounds: self.rounds,
        };
        let report = perform(&options, &interrupt)?;
        invocation.output.result(&report.json(), || report.text())?;
        report
            .wrong()
            .map_or(Ok(()), |wrong| Err(Failure::new(Exit::Failure, wrong)))
    }

    fn run_program(
        &self,
        program: Program,
        seed: u64,
        invocation: &Invocation,
        interrupt: &outlive_demo::Interrupt,
    ) -> Result<(), Failure> {
        let options = ProgramDemo {
            program: match program {
                Program::Redis => "redis-server",
                Program::Valkey => "valkey-server",
                Program::Book => ProgramDemo::BOOK,
            },
            kills: self.kills,
            load_for: self.seconds,
            clients: self.clients,
            seed,
            keep: self.keep,
            audience: self.audience(),
        };
        let counted = perform_with_program(&options, interrupt)?;
        invocation.output.result(&counted.json(), || counted.text())?;
        match counted.lost {
            0 => Ok(()),
            lost => Err(Failure::new(
                Exit::Failure,
                format!("{lost} acknowledged writes were lost"),
            )),
        }
    }

    fn audience(&self) -> Audience {
        Audience {
            browser: self.watch.then_some(crate::browser::open),
        }
    }

    fn second_act(&self) -> Option<SlowDiskOptions> {
        let is_played = !self.slow_disk.is_zero() && self.media.is_none();
        is_played.then_some(SlowDiskOptions {
            flush: SLOW_FLUSH,
            lasts: self.slow_disk,
            state_bytes: self.save,
        })
    }
}

fn random_seed() -> Result<u64, Failure> {
    getrandom::u64()
        .map_err(|error| Failure::new(Exit::Failure, format!("no randomness for the seed: {error}")))
}
