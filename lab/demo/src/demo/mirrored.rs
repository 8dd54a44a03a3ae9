//! The demo on a mirrored region: units are killed like primaries, alone and together with one, and
//! at the end one is permanently destroyed.

use std::path::Path;
use std::time::{Duration, Instant};

use outlive::status::{CopyState, RegionMember};
use outlive::{RegionSpec, Session};

use super::member::{MemberOptions, PAIR};
use super::report::{Figures, LostUnit, Report};
use super::stage::{DemoOptions, MEDIUM_BYTES, Play, REGION_BYTES};
use super::teller::Teller;
use crate::Failure;
use crate::Interrupt;
use crate::site::{Media, Site};

/// How long the clients work without a unit.
const WITHOUT_UNIT: Duration = Duration::from_secs(1);
/// Time for a mirror until it is in sync.
const RESYNC_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval at which the manager is asked for the mirrors.
const LOOK_EVERY: Duration = Duration::from_millis(50);

struct Mirrored {
    site: Site,
    session: Session,
    figures: Figures,
}

pub(super) fn play(
    options: &DemoOptions,
    folder: &Path,
    teller: &Teller,
    interrupt: &Interrupt,
) -> Result<Report, Failure> {
    teller.say("processes and media: starting three units and their manager");
    let site = Site::start(
        Media::File(MEDIUM_BYTES),
        options.audience.arguments(),
        folder,
        interrupt,
    )?;
    let session = site.session()?;
    session.create(PAIR, &RegionSpec::checkpoint(REGION_BYTES).copies(2))?;
    let context = site.context.clone();
    let members = MemberOptions {
        folder,
        context: &context,
        region_bytes: REGION_BYTES,
    };
    let mut mirrored = Mirrored {
        site,
        session,
        figures: Figures::default(),
    };
    Play::begin(options, &members, teller, interrupt)?.finish(|play| {
        mirrored.kill_in_turns(play)?;
        mirrored.destroy_unit(play)?;
        Ok(mirrored.figures)
    })
}

impl Mirrored {
    /// Kills a primary, a unit, and a primary together with a unit, as if they shared a host.
    fn kill_in_turns(&mut self, play: &mut Play<'_>) -> Result<(), Failure> {
        let kills = play.options.kills;
        let part = play.options.load_for / (kills + 1);
        for number in 1..=kills {
            let before_kill = play.part_of(part);
            play.load.work_for(before_kill)?;
            // Without both mirrors, the loss of a unit is too much.
            self.await_resync(play)?;
            let what = format!("kill {number} of {kills}");
            let unit = number as usize / 3 % self.site.mirrors().len();
            match number % 3 {
                1 => self.figures.takeovers.push(play.kill(&what)?),
                2 => self.lose_unit(play, unit, &what)?,
                _ => {
                    let victim = &mut self.site.mirrors()[unit];
                    play.teller
                        .say(&format!("{what}: the primary together with {}", victim.name()));
                    self.figures.takeovers.push(play.kill_with(Some(victim), &what)?);
                    victim.start(&[], play.interrupt)?;
                    self.await_resync(play)?;
                }
            }
            play.load.work_for(part.saturating_sub(before_kill))?;
        }
        play.load.check_everything()?;
        play.load.crew.resume();
        Ok(())
    }

    fn lose_unit(&mut self, play: &mut Play<'_>, unit: usize, what: &str) -> Result<(), Failure> {
        let victim = &mut self.site.mirrors()[unit];
        play.load.crew.begin_measuring();
        victim.kill();
        play.load.work_for(WITHOUT_UNIT)?;
        let silence = play.load.crew.longest_silence();
        victim.start(&[], play.interrupt)?;
        let name = victim.name();
        let resync = self.await_resync(play)?;
        self.note_unit(
            play,
            what,
            LostUnit {
                name,
                silence,
                resync,
            },
        );
        Ok(())
    }

    /// Destroys a unit with its medium. Another one takes its place, and has everything when the
    /// last unit of the beginning is gone, too.
    fn destroy_unit(&mut self, play: &mut Play<'_>) -> Result<(), Failure> {
        let [survivor, victim] = self.site.mirrors() else {
            unreachable!("a site has two units with mirrors");
        };
        let (survivor, host) = (survivor.name(), victim.ip.to_string());
        let name = victim.name();
        let silence = self.kill_for_good(play)?;
        let gone = self.members()?.into_iter().find(|member| member.host == host);
        let gone = gone.ok_or_else(|| Failure::new(format!("{name} holds no mirror")))?;
        let successor = self.site.add_unit(play.interrupt)?.name();
        self.session.drain_unit(&gone.unit)?;
        let resync = self.await_resync(play)?;
        self.session.remove_unit(&gone.unit)?;
        self.note_unit(
            play,
            "permanently destroyed",
            LostUnit {
                name,
                silence,
                resync,
            },
        );
        let what = format!("{survivor} and the primary");
        let survivor = &mut self.site.mirrors()[0];
        self.figures
            .takeovers
            .push(play.kill_with(Some(survivor), &what)?);
        if self.site.mirrors()[0].process_id().is_none() {
            play.teller.say(&format!(
                "{successor} has everything: the units of the beginning are gone"
            ));
        }
        play.load.check_everything()?;
        Ok(())
    }

    /// Kills the second unit and deletes its medium, once the pair goes on without it. Returns the
    /// longest time without any reply.
    fn kill_for_good(&mut self, play: &mut Play<'_>) -> Result<Duration, Failure> {
        loop {
            self.await_resync(play)?;
            let victim = &mut self.site.mirrors()[1];
            play.load.crew.begin_measuring();
            victim.kill();
            // Each client may still get a reply from before.
            let goes_on = play.load.crew.acknowledged() + play.options.clients;
            play.load.work_for(WITHOUT_UNIT)?;
            if play.load.crew.acknowledged() > goes_on {
                victim.destroy()?;
                return Ok(play.load.crew.longest_silence());
            }
            play.teller.say(&format!(
                "{} had the only mirror in sync: it is started again",
                victim.name()
            ));
            victim.start(&[], play.interrupt)?;
        }
    }

    fn note_unit(&mut self, play: &Play<'_>, what: &str, lost: LostUnit) {
        play.teller.say(&format!("{what}: {}", lost.line()));
        self.figures.units.push(lost);
    }

    /// Lets the clients work until two mirrors are in sync. Returns how long that took.
    fn await_resync(&self, play: &Play<'_>) -> Result<Duration, Failure> {
        let begun = Instant::now();
        loop {
            let members = self.members()?;
            let is_whole =
                |member: &RegionMember| member.reachable && member.state == Some(CopyState::InSync);
            if members.len() == 3 && members.iter().all(is_whole) {
                return Ok(begun.elapsed());
            }
            if begun.elapsed() > RESYNC_TIMEOUT {
                let message = format!("a mirror was not in sync within {} s", RESYNC_TIMEOUT.as_secs());
                return Err(Failure::new(message));
            }
            play.load.work_for(LOOK_EVERY)?;
        }
    }

    fn members(&self) -> Result<Vec<RegionMember>, Failure> {
        Ok(self.session.describe(PAIR)?.members)
    }
}
