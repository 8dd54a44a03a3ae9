//! The demo on three hosts, each with a unit, a manager and a member of the pair. Each host falls
//! silent in turn, they are rebooted one after another, and a mirror is damaged.

mod figures;

pub(crate) use self::figures::HostFigures;

use std::fs::OpenOptions;
use std::ops::ControlFlow;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use outlive::status::{MemberState, StatusView};
use outlive::{Context, Error, RegionSpec, ScrubOptions, Scrubber, Session};
use outlive_server::health::Health;
use rustix::process::Signal;

use self::figures::Outage;
use super::load::{Load, NOTICE_INTERRUPT};
use super::member::{Member, MemberOptions, PAIR};
use super::report::{Figures, Report};
use super::stage::DemoOptions;
use super::teller::Teller;
use crate::Failure;
use crate::Interrupt;
use crate::child_process::ChildProcess;
use crate::host::Host;
use crate::status::{await_status, members_in};
use outlive_server::text::{duration_text, micros};

const REGION_BYTES: u64 = 64 << 20;
/// Room for the pair's region, the catalog, and a small region.
const MEDIUM_BYTES: u64 = 96 << 20;
/// A host that is needed comes back after this time, before the clients give up.
const HOST_IS_BACK: Duration = Duration::from_secs(20);
/// The clients work for up to this time before a host falls silent.
const BEFORE_SILENCE: Duration = Duration::from_millis(500);
/// The region that is created while a host is silent.
const NEW_REGION: &str = "new";
/// The value that is damaged, which nothing else on a medium equals.
const MARK: &str = "one byte of this value will rot";

struct Site<'a> {
    /// The member on each host, while it runs.
    running: [Option<ChildProcess>; 3],
    hosts: [Host; 3],
    session: Session,
    members: MemberOptions<'a>,
    options: &'a DemoOptions,
    teller: &'a Teller,
    interrupt: &'a Interrupt,
    /// The generation of the manager whose console the audience was shown.
    shown: u64,
}

pub(super) fn play(
    options: &DemoOptions,
    folder: &Path,
    teller: &Teller,
    interrupt: &Interrupt,
) -> Result<Report, Failure> {
    std::fs::create_dir(folder).map_err(|error| Failure::file("make", folder, &error))?;
    teller.say("hosts: starting three, each with a unit, a manager and a member of the pair");
    let more: Vec<_> = options.audience.arguments().collect();
    let hosts = Host::start_three(folder, MEDIUM_BYTES, &more, interrupt)?;
    let context = hosts[2].context();
    let members = MemberOptions {
        folder,
        context: &context,
        region_bytes: REGION_BYTES,
    };
    let mut site = Site::start(hosts, members, options, teller, interrupt)?;
    let addresses = site.hosts.iter().map(|host| host.listen.to_string());
    let load = Load::start(addresses.collect(), options, teller, interrupt)?;
    let played = site.endure(&load).map(|hosts| Figures {
        hosts: Some(hosts),
        ..Figures::default()
    });
    load.finish(played)
}

impl<'a> Site<'a> {
    fn start(
        hosts: [Host; 3],
        members: MemberOptions<'a>,
        options: &'a DemoOptions,
        teller: &'a Teller,
        interrupt: &'a Interrupt,
    ) -> Result<Self, Failure> {
        let mut site = Self {
            running: Default::default(),
            hosts,
            session: Session::connect(&Context::load(members.context)?)?,
            members,
            options,
            teller,
            interrupt,
            shown: 0,
        };
        site.await_status(|status| status.units.len() == 3)?;
        site.session
            .create(PAIR, &RegionSpec::checkpoint(REGION_BYTES).copies(2))?;
        (0..site.hosts.len()).try_for_each(|host| site.start_member(host))?;
        site.await_status(|status| members_in(status, MemberState::Backup).count() == 2)?;
        Ok(site)
    }

    fn start_member(&mut self, host: usize) -> Result<(), Failure> {
        let (listen, number) = (self.hosts[host].listen, self.hosts[host].ip.octets()[3]);
        let member = Member::start(number.into(), &listen.to_string(), &self.members, self.interrupt)?;
        self.running[host] = Some(member.into_process());
        Ok(())
    }

    fn endure(&mut self, load: &Load<'_>) -> Result<HostFigures, Failure> {
        let mut random = fastrand::Rng::with_seed(self.options.seed);
        let (mut silent, mut rebooted) = (Vec::new(), Vec::new());
        for _ in 0..self.options.rounds {
            let mut left: Vec<usize> = (0..self.hosts.len()).collect();
            while !left.is_empty() {
                load.work_for(BEFORE_SILENCE.mul_f64(random.f64()))?;
                // The primary's host is the hardest to lose, so it comes first.
                let primary = self.await_ok()?;
                let next = left.iter().position(|host| *host == primary).unwrap_or(0);
                silent.push(self.silence(left.remove(next), primary, load)?);
            }
            for host in 0..self.hosts.len() {
                rebooted.push(self.reboot(host, load)?);
            }
            load.check_everything()?;
            load.crew.resume();
        }
        let damaged = self.damage(load)?;
        Ok(HostFigures {
            silent,
            rebooted,
            damaged,
        })
    }

    fn silence(&mut self, host: usize, primary: usize, load: &Load<'_>) -> Result<Outage, Failure> {
        load.crew.begin_measuring();
        // As on a dead host, the connections of stopped processes stay open.
        self.running[host]
            .iter()
            .try_for_each(|member| member.signal(Signal::STOP))?;
        self.hosts[host].signal(Signal::STOP)?;
        let (began, context) = (Instant::now(), Context::load(self.members.context)?);
        let opening = std::thread::Builder::new().spawn(move || create_and_open(&context, began));
        let opening = opening.map_err(|error| Failure::new(format!("cannot start threads: {error}")))?;
        let served = self.is_served(load)?;
        while !opening.is_finished() && began.elapsed() < HOST_IS_BACK {
            load.work_for(NOTICE_INTERRUPT)?;
        }
        let opened = opening
            .is_finished()
            .then(|| opening.join().ok())
            .flatten()
            .flatten();
        self.running[host] = None;
        self.hosts[host].kill();
        let outage = self.boot(host, primary, served, load, "fell silent")?;
        Ok(Outage { opened, ..outage })
    }

    fn reboot(&mut self, host: usize, load: &Load<'_>) -> Result<Outage, Failure> {
        let primary = self.await_ok()?;
        load.crew.begin_measuring();
        self.running[host]
            .take()
            .map_or(Ok(()), |mut member| member.stop())?;
        self.hosts[host].stop()?;
        let served = self.is_served(load)?;
        self.boot(host, primary, served, load, "was rebooted")
    }

    /// Whether the pair acknowledges a write before a host that is down would be back.
    fn is_served(&self, load: &Load<'_>) -> Result<bool, Failure> {
        // Each client may still get a reply from before.
        let goes_on = load.crew.acknowledged() + self.options.clients;
        let began = Instant::now();
        while load.crew.acknowledged() <= goes_on && began.elapsed() < HOST_IS_BACK {
            load.work_for(NOTICE_INTERRUPT)?;
        }
        Ok(load.crew.acknowledged() > goes_on)
    }

    /// Ends an outage, and waits until `outlive status` says `ok`.
    fn boot(
        &mut self,
        host: usize,
        primary: usize,
        served: bool,
        load: &Load<'_>,
        what: &str,
    ) -> Result<Outage, Failure> {
        self.hosts[host].start(&[], self.interrupt)?;
        self.start_member(host)?;
        // Or the site would be whole only once the manager has resynced this unused region.
        match self.session.delete(NEW_REGION) {
            Ok(()) | Err(Error::NoSuchRegion { .. }) => {}
            Err(error) => return Err(error.into()),
        }
        self.await_ok()?;
        let outage = Outage {
            host: self.hosts[host].ip.to_string(),
            was_primary: host == primary,
            served,
            silence: load.crew.longest_silence(),
            opened: None,
        };
        self.teller.say(&format!(
            "host {} {what}{}: no replies for at most {}",
            outage.host,
            if outage.was_primary {
                " with the primary"
            } else {
                ""
            },
            duration_text(micros(outage.silence)),
        ));
        Ok(outage)
    }

    /// Changes a byte of an acknowledged write on one medium, and scrubs the region. Returns the
    /// host, and whether the byte is right again. The clients wait, so that no snapshot replaces
    /// that write.
    fn damage(&mut self, load: &Load<'_>) -> Result<(String, bool), Failure> {
        load.check_everything()?;
        self.await_ok()?;
        load.crew.store("mark", MARK)?;
        for host in &self.hosts {
            let path = host.place.medium.clone();
            let failed = |error| Failure::file("damage", &path, &error);
            let Some(at) =
                outlive_harness::find_mark(&std::fs::read(&path).map_err(failed)?, MARK.as_bytes())
            else {
                continue;
            };
            let medium = OpenOptions::new()
                .read(true)
                .write(true)
                .open(&path)
                .map_err(failed)?;
            medium.write_all_at(b"?", at).map_err(failed)?;
            self.teller.say(&format!(
                "a byte of the mirror on host {} rots; scrubbing",
                host.ip
            ));
            let mut scrubber = Scrubber::new(&self.session, ScrubOptions::default());
            scrubber.region(PAIR, &mut |_| ControlFlow::Continue(()))?;
            let (began, mut found) = (Instant::now(), [0; MARK.len()]);
            // The region's owner makes the repair.
            while found != MARK.as_bytes() && began.elapsed() < HOST_IS_BACK {
                load.work_for(NOTICE_INTERRUPT)?;
                medium.read_exact_at(&mut found, at).map_err(failed)?;
            }
            load.check_everything()?;
            return Ok((host.ip.to_string(), found == MARK.as_bytes()));
        }
        Err(Failure::new("an acknowledged write is on no medium"))
    }

    /// Waits until `outlive status` says `ok`. Returns the primary's host.
    fn await_ok(&mut self) -> Result<usize, Failure> {
        let status = self.await_status(|status| {
            Health::of(status).is_ok() && members_in(status, MemberState::Primary).count() == 1
        })?;
        // Each manager has a console of its own.
        if std::mem::replace(&mut self.shown, status.manager_generation) != self.shown {
            self.options.audience.invite(self.members.context, self.teller)?;
        }
        let primary = members_in(&status, MemberState::Primary).next();
        let is_primary = |host: &Host| primary == Some(&host.listen.to_string());
        Ok(self.hosts.iter().position(is_primary).unwrap_or(0))
    }

    fn await_status(&mut self, is_wanted: impl Fn(&StatusView) -> bool) -> Result<StatusView, Failure> {
        let check = || {
            self.interrupt.check()?;
            self.running
                .iter_mut()
                .flatten()
                .try_for_each(ChildProcess::check)?;
            self.hosts.iter_mut().try_for_each(Host::check)
        };
        await_status(&self.session, check, is_wanted)
    }
}

/// Does what commands do that are started when a host has fallen silent. Returns the time since
/// then.
fn create_and_open(context: &Context, since: Instant) -> Option<Duration> {
    let opened = Session::connect(context).and_then(|session| {
        session.create(NEW_REGION, &RegionSpec::checkpoint(1 << 20))?;
        let primary = session.primary(NEW_REGION, &outlive::OpenOptions::default())?;
        let took = since.elapsed();
        primary.close().map(|()| took)
    });
    opened
        .inspect_err(|error| tracing::error!(%error, "no region can be created and opened"))
        .ok()
}
