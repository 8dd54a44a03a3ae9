//! Runs the demo: the server and the members as child processes, clients as threads.

use std::net::IpAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use fastrand::Rng;
use outlive::connecting::Rdma;
use outlive::status::{MemberView, TransportKind};
use outlive::{Context, Session};
use outlive_harness::DiskSpeed;
use outlive_media::MediaSpec;

use super::audience::Audience;
use super::in_folder;
use super::load::{Load, NOTICE_INTERRUPT};
use super::member::{Member, MemberOptions, PAIR, Served, detected_after_kill};
use super::report::{Figures, Report, SecondAct, Takeover};
use super::slow_disk::{Saving, SlowDiskOptions, slow_down};
use super::teller::Teller;
use super::{disaster, hosts, mirrored};
use crate::Failure;
use crate::Interrupt;
use crate::child_process::ServerProcess;
use crate::host::Host;
use outlive_server::text::{count, size};
use outlive_server::text::{duration_text, micros};

/// Enough space for everything that the pair writes between two snapshots, and little enough for
/// any laptop.
pub(super) const MEDIUM_BYTES: u64 = 256 << 20;
/// The catalog takes 1/32 of the size of a second region, in addition to it.
const CATALOG_SHARE: u64 = 32;
pub(super) const REGION_BYTES: u64 = 192 << 20;
/// Bound on the time that the unit takes to load the region into pinned memory.
const REACHES_RDMA: Duration = Duration::from_secs(120);
/// When a host that died is up again, if it is needed.
const HOST_IS_BACK: Duration = Duration::from_secs(5);

/// Options of the demo.
#[derive(Clone, Debug)]
pub struct DemoOptions {
    /// How often the primary is killed.
    pub kills: u32,
    /// Duration of the load, without checks and restarts.
    pub load_for: Duration,
    /// Clients that write at the same time.
    pub clients: u64,
    /// Decides the choices of the run.
    pub seed: u64,
    /// Whether the folder with the media and logs stays.
    pub keep: bool,
    /// Who watches.
    pub audience: Audience,
    /// Options of the second act; `None` to leave it out.
    pub slow_disk: Option<SlowDiskOptions>,
    /// The unit's medium; `None` for a file that is deleted with the demo's folder.
    pub media: Option<MediaSpec>,
    /// The address at which unit and manager listen.
    pub host: IpAddr,
    /// Whether clients use RDMA.
    pub rdma: Rdma,
    /// Three units hold the pair's region, and are killed, too.
    pub mirrored: bool,
    /// How often each host of a mirrored site falls silent, and is rebooted.
    pub rounds: u32,
}

/// Runs the demo. In any case it leaves no process behind, and no files unless `keep` is set.
///
/// # Errors
/// If the demo could not be finished. Lost and duplicated writes are not errors here; see the
/// report.
pub fn perform(options: &DemoOptions, interrupt: &Interrupt) -> Result<Report, Failure> {
    let play = if options.mirrored { play_mirrored } else { play };
    let (report, folder) = in_folder(options.keep, |folder, teller| {
        play(options, folder, teller, interrupt)
    })?;
    Ok(Report { folder, ..report })
}

/// Whole hosts fail first. Then single processes and media do, and at last most of a site. Each act
/// has a new site.
fn play_mirrored(
    options: &DemoOptions,
    folder: &Path,
    teller: &Teller,
    interrupt: &Interrupt,
) -> Result<Report, Failure> {
    let first = (options.rounds > 0).then(|| hosts::play(options, &folder.join("hosts"), teller, interrupt));
    let first = first.transpose()?;
    let second = mirrored::play(options, folder, teller, interrupt)?;
    let last = disaster::play(options, &folder.join("disaster"), teller, interrupt)?;
    Ok(first.into_iter().chain([last]).fold(second, Report::with))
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
    if demo.rdma == Rdma::Require {
        // Only a file needs it, and only what is used gets pinned.
        more.extend([
            "--rdma-memory".into(),
            (MEDIUM_BYTES + beside_bytes).to_string().into(),
        ]);
    }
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
    pub(super) load: Load<'a>,
    random: Rng,
    started: u32,
}

impl<'a> Play<'a> {
    pub(super) fn begin(
        options: &'a DemoOptions,
        members: &'a MemberOptions<'a>,
        teller: &'a Teller,
        interrupt: &'a Interrupt,
    ) -> Result<Self, Failure> {
        options.audience.invite(members.context, teller)?;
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
        let load = Load::start(addresses.to_vec(), options, teller, interrupt)?;
        let random = Rng::with_seed(options.seed);
        Ok(Self {
            options,
            members,
            teller,
            interrupt,
            primary,
            backup,
            load,
            random,
            started: 2,
        })
    }

    /// Performs the acts, ends the clients, and counts.
    pub(super) fn finish(
        mut self,
        perform: impl FnOnce(&mut Self) -> Result<Figures, Failure>,
    ) -> Result<Report, Failure> {
        let played = perform(&mut self);
        self.load.finish(played)
    }

    fn both_acts(&mut self, slow_disk: Option<(SlowDiskOptions, &DiskSpeed)>) -> Result<Figures, Failure> {
        self.await_rdma()?;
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
            ..Figures::default()
        })
    }

    /// If RDMA is required, waits until the status shows it for both members.
    fn await_rdma(&mut self) -> Result<(), Failure> {
        if self.options.rdma != Rdma::Require {
            return Ok(());
        }
        let (session, began) = (
            Session::connect(&Context::load(self.members.context)?)?,
            Instant::now(),
        );
        let uses_rdma = |member: &&MemberView| matches!(&member.transports[..], [only] if only.kind == TransportKind::Rdma);
        loop {
            let members: Vec<_> = session
                .status()?
                .pairs
                .into_iter()
                .flat_map(|pair| pair.members)
                .collect();
            if members.iter().filter(uses_rdma).count() >= 2 {
                self.teller.say("the primary writes and the backup reads by RDMA");
                return Ok(());
            }
            if began.elapsed() >= REACHES_RDMA {
                let mut transports = members.iter().flat_map(|member| &member.transports);
                let why = transports
                    .find_map(|it| it.fallback.as_deref())
                    .unwrap_or("they report no reason");
                return Err(Failure::new(format!("the members do not use RDMA: {why}")));
            }
            self.load.work_for(NOTICE_INTERRUPT)?;
        }
    }

    /// Kills the primary repeatedly. At the end every client waits at the gate.
    fn first_act(&mut self) -> Result<Vec<Takeover>, Failure> {
        let mut takeovers = Vec::new();
        // All parts take the same time, and each kill happens at a random point in its part. After
        // the last check no client writes any more.
        let part = self.options.load_for / (self.options.kills + 1);
        for number in 1..=self.options.kills {
            let before_kill = self.part_of(part);
            self.load.work_for(before_kill)?;
            takeovers.push(self.kill(&format!("kill {number} of {}", self.options.kills))?);
            self.load.work_for(part.saturating_sub(before_kill))?;
        }
        self.load.work_for(part)?;
        self.load.check_everything()?;
        Ok(takeovers)
    }

    /// Makes each flush slow and saves a large state beside the pair. No backup may take over until
    /// the primary is killed.
    fn second_act(&mut self, options: SlowDiskOptions, disk: &DiskSpeed) -> Result<SecondAct, Failure> {
        let session = Session::connect(&Context::load(self.members.context)?)?;
        let generation = session.describe(PAIR)?.generation;
        let before = self.load.crew.acknowledged();
        slow_down(disk, options.flush)?;
        self.teller.say(&format!(
            "second act: each flush of the disk takes {}, and {} are saved beside the pair",
            duration_text(micros(options.flush)),
            size(options.state_bytes)
        ));
        let saving = Saving::start(session.clone(), options, self.options.seed)?;
        self.load.crew.resume();
        let before_kill = options.lasts / 2 + self.part_of(options.lasts / 2);
        self.load.work_for(before_kill)?;
        let takeover = self.kill("kill on a slow disk")?;
        self.load.work_for(options.lasts.saturating_sub(before_kill))?;
        slow_down(disk, Duration::ZERO)?;
        while !saving.is_finished() {
            self.load.work_for(NOTICE_INTERRUPT)?;
        }
        let saved = saving.finish()?;
        self.load.check_everything()?;
        let takeovers = session.describe(PAIR)?.generation - generation;
        let second_act = SecondAct {
            flush: options.flush,
            acknowledged: self.load.crew.acknowledged() - before,
            takeover,
            from_living_primaries: takeovers.saturating_sub(1),
            saved,
        };
        self.teller.say(&second_act.line());
        Ok(second_act)
    }

    /// Kills the busy primary and waits until the backup is primary. Then starts a new backup
    /// and checks everything.
    pub(super) fn kill(&mut self, what: &str) -> Result<Takeover, Failure> {
        self.kill_with(None, what)
    }

    /// Like [`kill`](Self::kill), with a unit that dies at the same moment.
    pub(super) fn kill_with(&mut self, unit: Option<&mut Host>, what: &str) -> Result<Takeover, Failure> {
        self.load.crew.begin_measuring();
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
        let (acknowledged, pid) = (self.load.crew.acknowledged(), self.backup.process_id());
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
        let silence = self.load.check_everything()?;
        self.load.crew.resume();
        Ok(Takeover { figures, silence })
    }

    /// The other mirror can be left out at the very moment when a unit dies, as `outlive status`
    /// says. Then its host must come back first.
    fn await_primary_without(&self, unit: &mut Host) -> Result<Served, Failure> {
        if let Some(served) = self.backup.await_primary_for(HOST_IS_BACK, self.interrupt)? {
            return Ok(served);
        }
        self.teller.say(&format!(
            "{} had the only mirror in sync: it is started again",
            unit.name()
        ));
        unit.start(&[], self.interrupt)?;
        self.backup.await_primary(self.interrupt)
    }

    pub(super) fn part_of(&mut self, time: Duration) -> Duration {
        Duration::from_micros(self.random.u64(..=micros(time)))
    }
}
