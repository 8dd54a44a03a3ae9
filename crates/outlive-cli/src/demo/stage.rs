//! Runs the demo: the server and the members as child processes, clients as threads.

use std::net::IpAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use fastrand::Rng;
use outlive::{Context, Rdma, Session};
use outlive_harness::DiskSpeed;
use outlive_media::MediaSpec;

use super::audience::Audience;
use super::client::Crew;
use super::in_folder;
use super::member::{Member, MemberOptions, PAIR, Served, detected_after_kill};
use super::mirrored;
use super::report::{Figures, Report, SecondAct, Takeover};
use super::slow_disk::{Saving, SlowDiskOptions, slow_down};
use super::teller::Teller;
use crate::child_process::ServerProcess;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::interrupt::Interrupt;
use crate::output::{count, size};
use crate::site::SiteUnit;
use crate::views::{duration_text, micros};

/// Enough space for everything that the pair writes between two snapshots, and little enough for
/// any laptop.
pub(super) const MEDIUM_BYTES: u64 = 256 << 20;
/// The catalog takes 1/32 of the size of a second region, in addition to it.
const CATALOG_SHARE: u64 = 32;
pub(super) const REGION_BYTES: u64 = 192 << 20;
/// All clients must get their replies within this time, even during a takeover. Otherwise something
/// is stuck.
const ALL_ANSWERED: Duration = Duration::from_secs(60);
/// When a host that died is up again, if it is needed.
const HOST_IS_BACK: Duration = Duration::from_secs(5);
/// Longest delay until Ctrl-C is noticed.
const NOTICE_INTERRUPT: Duration = Duration::from_millis(50);

/// Options of the demo.
#[derive(Clone, Debug)]
pub(crate) struct DemoOptions {
    pub(crate) kills: u32,
    /// Duration of the load, without checks and restarts.
    pub(crate) load_for: Duration,
    pub(crate) clients: u64,
    pub(crate) seed: u64,
    pub(crate) keep: bool,
    pub(crate) audience: Audience,
    /// Options of the second act; `None` to leave it out.
    pub(crate) slow_disk: Option<SlowDiskOptions>,
    /// The unit's medium; `None` for a file that is deleted with the demo's folder.
    pub(crate) media: Option<MediaSpec>,
    /// The address at which unit and manager listen.
    pub(crate) host: IpAddr,
    pub(crate) rdma: Rdma,
    /// Three units hold the pair's region, and are killed, too.
    pub(crate) mirrored: bool,
}

/// Runs the demo. In any case it leaves no process behind, and no files unless `keep` is set.
///
/// # Errors
/// If the demo could not be finished. Lost and duplicated writes are not errors here; see the
/// report.
pub(crate) fn perform(options: &DemoOptions, interrupt: &Interrupt) -> Result<Report, Failure> {
    let play = if options.mirrored { mirrored::play } else { play };
    let (report, folder) = in_folder(options.keep, |folder, teller| {
        play(options, folder, teller, interrupt)
    })?;
    Ok(Report { folder, ..report })
}

fn play(
    options: &DemoOptions,
    folder: &Path,
    teller: &Teller,
    interrupt: &Interrupt,
) -> Result<Report, Failure> {
    let slow_disk = second_act(options, folder, teller);
    let disk = DiskSpeed::new(folder).map_err(|error| Failure::file("write to", folder, &error))?;
    teller.say("starting a unit and its manager");
    let server = start_server(
        options,
        slow_disk.map(|slow_disk| (slow_disk, &disk)),
        folder,
        interrupt,
    )?;
    let context = server.context.clone();
    let members = MemberOptions {
        folder,
        context: &context,
        region_bytes: REGION_BYTES,
    };
    let played = Play::begin(options, &members, teller, interrupt)
        .and_then(|play| play.finish(|play| play.both_acts(slow_disk.map(|slow_disk| (slow_disk, &disk)))));
    // The members have ended by now; the unit must end last.
    let stopped = server.stop();
    let report = played?;
    stopped?;
    Ok(report)
}

/// The second act, reduced to what this host has space for.
fn second_act(options: &DemoOptions, folder: &Path, teller: &Teller) -> Option<SlowDiskOptions> {
    let asked = options.slow_disk?;
    let fitted = asked.fitted_to_host(folder);
    match fitted {
        None => teller.say("the second act is left out: it has no room on this disk or in memory"),
        Some(fitted) if fitted.state_bytes < asked.state_bytes => teller.say(&format!(
            "the second act saves {} instead of {}: there is no room for more on this disk or in memory",
            size(fitted.state_bytes),
            size(asked.state_bytes)
        )),
        Some(_) => {}
    }
    fitted
}

fn start_server(
    demo: &DemoOptions,
    slow_disk: Option<(SlowDiskOptions, &DiskSpeed)>,
    folder: &Path,
    interrupt: &Interrupt,
) -> Result<ServerProcess, Failure> {
    let beside_bytes = slow_disk.map_or(0, |(slow_disk, _)| slow_disk.region_bytes());
    let file = || MediaSpec::File {
        path: folder.join("unit.media"),
        size: Some(MEDIUM_BYTES + beside_bytes + beside_bytes / CATALOG_SHARE),
    };
    let media = demo.media.clone().unwrap_or_else(file).to_string();
    let rdma = match demo.rdma {
        Rdma::Auto => "auto",
        Rdma::Off => "off",
        Rdma::Require => "on",
    };
    // Beside a medium that the user named, no file may stay behind.
    let mut more = vec![
        "--trust".into(),
        folder.join("trust").into(),
        "--rdma".into(),
        rdma.into(),
    ];
    if let Some((_, disk)) = slow_disk {
        more.extend(["--rehearse-disk".into(), disk.file().into()]);
    }
    more.extend(demo.audience.arguments());
    ServerProcess::start(media.into(), demo.host, more, folder, interrupt)
}

pub(super) struct Play<'a> {
    pub(super) options: &'a DemoOptions,
    members: &'a MemberOptions<'a>,
    pub(super) teller: &'a Teller,
    pub(super) interrupt: &'a Interrupt,
    primary: Member,
    backup: Member,
    pub(super) crew: std::sync::Arc<Crew>,
    clients: Vec<std::thread::JoinHandle<()>>,
    random: Rng,
    started: u32,
    begun: Instant,
}

impl<'a> Play<'a> {
    pub(super) fn begin(
        options: &'a DemoOptions,
        members: &'a MemberOptions<'a>,
        teller: &'a Teller,
        interrupt: &'a Interrupt,
    ) -> Result<Self, Failure> {
        options.audience.invite(members.context, teller)?;
        let begun = Instant::now();
        let primary = Member::start(1, "127.0.0.1:0", members, interrupt)?;
        primary.await_primary(interrupt)?;
        teller.say(&format!(
            "primary is process {} at {}",
            primary.process_id(),
            primary.address()
        ));
        let backup = Member::start(2, "127.0.0.1:0", members, interrupt)?;
        backup.await_backup(interrupt)?;
        teller.say(&format!(
            "backup is process {} at {}",
            backup.process_id(),
            backup.address()
        ));
        let addresses = [&primary, &backup].map(|member| member.address().to_owned());
        let crew = Crew::new(addresses.to_vec(), options.clients, options.seed);
        let clients = crew
            .start()
            .map_err(|error| Failure::new(Exit::Failure, format!("cannot start threads: {error}")))?;
        teller.say(&format!("{} clients write", options.clients));
        let random = Rng::with_seed(options.seed);
        Ok(Self {
            options,
            members,
            teller,
            interrupt,
            primary,
            backup,
            crew,
            clients,
            random,
            started: 2,
            begun,
        })
    }

    /// Performs the acts, ends the clients, and counts.
    pub(super) fn finish(
        mut self,
        perform: impl FnOnce(&mut Self) -> Result<Figures, Failure>,
    ) -> Result<Report, Failure> {
        let played = perform(&mut self);
        self.crew.gate.end();
        let figures = played?;
        for client in self.clients.drain(..) {
            // A client that failed has recorded the reason, and one that panicked has printed it.
            let _ = client.join();
        }
        self.crew.check()?;
        Ok(Report {
            acknowledged: self.crew.acknowledged(),
            tally: self.crew.tally(),
            figures,
            took: self.begun.elapsed(),
            clients: self.options.clients,
            seed: self.options.seed,
            folder: None,
        })
    }

    fn both_acts(&mut self, slow_disk: Option<(SlowDiskOptions, &DiskSpeed)>) -> Result<Figures, Failure> {
        let takeovers = self.first_act()?;
        let second_act = slow_disk.map(|(options, disk)| {
            let played = self.second_act(options, disk);
            // Also after a failure: the processes must not wait for a disk that is slow only for
            // the demo.
            slow_down(disk, Duration::ZERO)?;
            played
        });
        Ok(Figures {
            takeovers,
            second_act: second_act.transpose()?,
            units: Vec::new(),
        })
    }

    /// Kills the primary repeatedly. At the end every client waits at the gate.
    fn first_act(&mut self) -> Result<Vec<Takeover>, Failure> {
        let mut takeovers = Vec::new();
        // All parts take the same time, and each kill happens at a random point in its part. After
        // the last check no client writes any more.
        let part = self.options.load_for / (self.options.kills + 1);
        for number in 1..=self.options.kills {
            let before_kill = self.part_of(part);
            self.load(before_kill)?;
            takeovers.push(self.kill(&format!("kill {number} of {}", self.options.kills))?);
            self.load(part.saturating_sub(before_kill))?;
        }
        self.load(part)?;
        self.check_everything()?;
        Ok(takeovers)
    }

    /// Makes each flush slow and saves a large state beside the pair. No backup may take over until
    /// the primary is killed.
    fn second_act(&mut self, options: SlowDiskOptions, disk: &DiskSpeed) -> Result<SecondAct, Failure> {
        let session = Session::connect(&Context::load(self.members.context)?)?;
        let generation = session.describe(PAIR)?.generation;
        let before = self.crew.acknowledged();
        slow_down(disk, options.flush)?;
        self.teller.say(&format!(
            "second act: each flush of the disk takes {}, and {} are saved beside the pair",
            duration_text(micros(options.flush)),
            size(options.state_bytes)
        ));
        let saving = Saving::start(session.clone(), options, self.options.seed)?;
        self.crew.resume();
        let before_kill = options.lasts / 2 + self.part_of(options.lasts / 2);
        self.load(before_kill)?;
        let takeover = self.kill("kill on a slow disk")?;
        self.load(options.lasts.saturating_sub(before_kill))?;
        slow_down(disk, Duration::ZERO)?;
        while !saving.is_finished() {
            self.load(NOTICE_INTERRUPT)?;
        }
        let saved = saving.finish()?;
        self.check_everything()?;
        let takeovers = session.describe(PAIR)?.generation - generation;
        let second_act = SecondAct {
            flush: options.flush,
            acknowledged: self.crew.acknowledged() - before,
            takeover,
            from_living_primaries: takeovers.saturating_sub(1),
            saved,
        };
        self.teller.say(&second_act.line());
        Ok(second_act)
    }

    /// Kills the primary at work and waits until the backup is primary. Then starts a new backup
    /// and checks everything.
    pub(super) fn kill(&mut self, what: &str) -> Result<Takeover, Failure> {
        self.kill_with(None, what)
    }

    /// Like [`kill`](Self::kill), with a unit that dies at the same moment.
    pub(super) fn kill_with(&mut self, unit: Option<&mut SiteUnit>, what: &str) -> Result<Takeover, Failure> {
        self.crew.begin_measuring();
        let (process, address) = (self.primary.process_id(), self.primary.address().to_owned());
        let killed = Instant::now();
        let (served, figures) = match unit {
            None => {
                self.primary.kill();
                self.backup.await_primary(self.interrupt)?
            }
            Some(unit) => {
                unit.kill();
                self.primary.kill();
                self.await_primary_without(unit)?
            }
        };
        let served_after = served.saturating_duration_since(killed);
        let figures = detected_after_kill(figures.unwrap_or_default(), served_after);
        let (acknowledged, pid) = (self.crew.acknowledged(), self.backup.process_id());
        self.teller.say(&format!(
            "{what}: process {process} after {acknowledged} writes; process {pid} took over, {} unread, detect {}, fence {}, read {}, resume {}",
            count(figures.unread_sets, "set"),
            duration_text(figures.detect_us),
            duration_text(figures.fence_us),
            duration_text(figures.read_us),
            duration_text(figures.resume_us),
        ));
        self.started += 1;
        // At the same address, where clients expect a member.
        let next = Member::start(self.started, &address, self.members, self.interrupt)?;
        self.primary = std::mem::replace(&mut self.backup, next);
        self.backup.await_backup(self.interrupt)?;
        let silence = self.check_everything()?;
        self.crew.resume();
        Ok(Takeover { figures, silence })
    }

    /// The other copy can be left out at the very moment when a unit dies, as `outlive status`
    /// says. Then its host must come back first.
    fn await_primary_without(&self, unit: &mut SiteUnit) -> Result<Served, Failure> {
        if let Some(served) = self.backup.await_primary_for(HOST_IS_BACK, self.interrupt)? {
            return Ok(served);
        }
        self.teller.say(&format!(
            "{} had the only complete copy: it is started again",
            unit.name()
        ));
        unit.restart(self.interrupt)?;
        self.backup.await_primary(self.interrupt)
    }

    /// Reads everything back while the clients wait, and leaves them waiting. Returns the longest
    /// time without any reply before the check.
    pub(super) fn check_everything(&mut self) -> Result<Duration, Failure> {
        self.await_clients()?;
        let silence = self.crew.longest_silence();
        self.crew.audit()?;
        let tally = self.crew.tally();
        self.teller.say(&format!(
            "checked {} acknowledged writes: {} lost, {} duplicated (no replies for at most {})",
            self.crew.acknowledged(),
            tally.lost,
            tally.duplicated,
            duration_text(micros(silence)),
        ));
        Ok(silence)
    }

    /// Waits until each client has its outstanding reply and sends no further request.
    fn await_clients(&self) -> Result<(), Failure> {
        let deadline = Instant::now() + ALL_ANSWERED;
        while !self.crew.gate.close(NOTICE_INTERRUPT) {
            self.interrupt.check()?;
            self.crew.check()?;
            if Instant::now() > deadline {
                let message = format!("clients got no reply within {} s", ALL_ANSWERED.as_secs());
                return Err(Failure::new(Exit::Failure, message));
            }
        }
        self.crew.check()
    }

    /// Lets the clients work for this time.
    pub(super) fn load(&self, time: Duration) -> Result<(), Failure> {
        let until = Instant::now() + time;
        loop {
            self.interrupt.check()?;
            self.crew.check()?;
            self.teller
                .progress(&format!("{} writes acknowledged", self.crew.acknowledged()));
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Ok(());
            }
            std::thread::sleep(left.min(NOTICE_INTERRUPT));
        }
    }

    pub(super) fn part_of(&mut self, time: Duration) -> Duration {
        Duration::from_micros(self.random.u64(..=micros(time)))
    }
}
