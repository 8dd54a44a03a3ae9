//! The demo's last act on three hosts: one returns with an old disk, the other two are destroyed,
//! and the site is recovered from the first.

use std::path::Path;
use std::time::{Duration, Instant};

use outlive::status::CopyState;
use outlive::{Context, RegionSpec, Session};
use serde_json::{Value, json};

use super::load::{Load, NOTICE_INTERRUPT};
use super::member::{Member, MemberOptions, PAIR};
use super::report::{Figures, Report};
use super::stage::DemoOptions;
use super::teller::Teller;
use crate::Failure;
use crate::Interrupt;
use crate::host::Host;
use outlive_server::text::count;
use outlive_server::text::{duration_text, micros};

const REGION_BYTES: u64 = 64 << 20;
/// Room for the pair's region and the catalog.
const MEDIUM_BYTES: u64 = 80 << 20;
/// Writes that the clients get acknowledged between two faults.
const WRITES: u64 = 200;
/// Longest wait for any step.
const STEP_TIMEOUT: Duration = Duration::from_secs(90);

/// The results of the act.
#[derive(Clone, Debug)]
pub(crate) struct Disaster {
    survivor: String,
    /// Writes acknowledged between the snapshot and the return to it.
    missed: u64,
    /// Time from the start of the recovery until its host served.
    recovery: Duration,
    /// Acknowledged writes that a new member was checked for, and those that it lacked.
    checked: u64,
    lost: u64,
}

struct Site<'a> {
    /// The last one survives.
    hosts: [Host; 3],
    session: Session,
    member: Member,
    members: MemberOptions<'a>,
    teller: &'a Teller,
    interrupt: &'a Interrupt,
}

pub(super) fn play(
    options: &DemoOptions,
    folder: &Path,
    teller: &Teller,
    interrupt: &Interrupt,
) -> Result<Report, Failure> {
    teller.say("disaster: starting three hosts, each with a copy of the region");
    std::fs::create_dir(folder).map_err(|error| Failure::file("make", folder, &error))?;
    let more: Vec<_> = options.audience.arguments().collect();
    let hosts = Host::start_three(folder, MEDIUM_BYTES, &more, interrupt)?;
    let (context, listen) = (hosts[2].context(), hosts[2].listen.to_string());
    let session = Session::connect(&Context::load(&context)?)?;
    session.create(PAIR, &RegionSpec::checkpoint(REGION_BYTES).copies(3))?;
    options.audience.invite(&context, teller)?;
    let members = MemberOptions {
        folder,
        context: &context,
        region_bytes: REGION_BYTES,
    };
    let member = Member::start(1, &listen, &members, interrupt)?;
    member.await_primary(interrupt)?;
    let mut site = Site {
        hosts,
        session,
        member,
        members,
        teller,
        interrupt,
    };
    let load = Load::start(vec![listen], options, teller, interrupt)?;
    let played = site.endure(&load).map(|disaster| Figures {
        disaster: Some(disaster),
        ..Figures::default()
    });
    load.finish(played)
}

impl Site<'_> {
    fn endure(&mut self, load: &Load<'_>) -> Result<Disaster, Failure> {
        let missed = self.return_with_old_disk(load)?;
        let recovery = self.recover_from_one(load)?;
        load.check_everything()?;
        self.teller
            .say("killing the primary too: a new one has only the recovered medium");
        self.member.kill();
        self.member = Member::start(2, self.member.address(), &self.members, self.interrupt)?;
        self.member.await_primary(self.interrupt)?;
        load.check_everything()?;
        Ok(Disaster {
            survivor: self.hosts[2].ip.to_string(),
            missed,
            recovery,
            checked: load.crew.acknowledged(),
            lost: load.crew.tally().lost,
        })
    }

    /// Returns how many writes the old disk lacks.
    fn return_with_old_disk(&mut self, load: &Load<'_>) -> Result<u64, Failure> {
        self.await_writes(load)?;
        self.hosts[2].take_snapshot()?;
        let at_snapshot = load.crew.acknowledged();
        self.await_writes(load)?;
        self.await_in_sync(load, 3)?;
        self.hosts[2].revert()?;
        let missed = load.crew.acknowledged() - at_snapshot;
        // Otherwise a report from before could pass for the end of the resync.
        self.await_in_sync(load, 2)?;
        let ip = self.hosts[2].ip;
        self.teller.say(&format!(
            "host {ip} returns with an old disk, which lacks {missed} writes"
        ));
        self.hosts[2].start(&[], self.interrupt)?;
        self.await_in_sync(load, 3)?;
        self.teller
            .say(&format!("the mirror on host {ip} is in sync again"));
        self.await_writes(load)?;
        Ok(missed)
    }

    /// Returns how long the recovery took. The clients keep sending meanwhile.
    fn recover_from_one(&mut self, load: &Load<'_>) -> Result<Duration, Failure> {
        let [first, second, survivor] = &mut self.hosts;
        self.teller.say(&format!(
            "hosts {} and {} are destroyed with their disks; on {}: outlive serve --recover",
            first.ip, second.ip, survivor.ip
        ));
        first.destroy()?;
        second.destroy()?;
        survivor.kill();
        let began = Instant::now();
        survivor.start(&["--recover", "--yes"], self.interrupt)?;
        let recovery = began.elapsed();
        self.await_writes(load)?;
        Ok(recovery)
    }

    fn await_writes(&mut self, load: &Load<'_>) -> Result<(), Failure> {
        let wanted = load.crew.acknowledged() + WRITES;
        self.work_until(load, "the pair did not serve", |_| {
            Ok(load.crew.acknowledged() >= wanted)
        })
    }

    fn await_in_sync(&mut self, load: &Load<'_>, mirrors: usize) -> Result<(), Failure> {
        self.work_until(load, &format!("{mirrors} mirrors were not in sync"), |session| {
            let members = session.describe(PAIR)?.members.into_iter();
            Ok(members
                .filter(|it| it.reachable && it.state == Some(CopyState::InSync))
                .count()
                == mirrors)
        })
    }

    fn work_until(
        &mut self,
        load: &Load<'_>,
        otherwise: &str,
        holds: impl Fn(&Session) -> Result<bool, Failure>,
    ) -> Result<(), Failure> {
        let began = Instant::now();
        while !holds(&self.session)? {
            self.hosts.iter_mut().try_for_each(Host::check)?;
            if began.elapsed() > STEP_TIMEOUT {
                let message = format!("{otherwise} within {} s", STEP_TIMEOUT.as_secs());
                return Err(Failure::new(message));
            }
            load.work_for(NOTICE_INTERRUPT)?;
        }
        Ok(())
    }
}

impl Disaster {
    pub(super) fn json(&self) -> Value {
        json!({
            "survivor": self.survivor,
            "missed_by_old_disk": self.missed,
            "recovery_us": micros(self.recovery),
            "checked": self.checked,
            "lost": self.lost,
        })
    }

    pub(super) fn text(&self) -> String {
        let verdict = match self.lost {
            0 => "nothing was lost".to_owned(),
            lost => format!("{lost} LOST"),
        };
        format!(
            "host {} returned with a disk that lacked {}, and was resynced\n\
             the other two hosts were destroyed, and the site was recovered from that one in {}\n\
             a new primary read {} back from its medium: {verdict}",
            self.survivor,
            count(self.missed, "write"),
            duration_text(micros(self.recovery)),
            count(self.checked, "acknowledged write"),
        )
    }
}
