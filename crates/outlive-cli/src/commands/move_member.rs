//! `outlive region move`: has the manager move a member, and waits for it.

use std::time::{Duration, Instant};

use clap::Args;
use outlive::Session;
use outlive::status::{MemberMove, RegionView};

use super::host::{ELECTION, LOOK_EVERY};
use super::units::{all, find_exactly};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::quantity::parse_any_time;
use crate::{mirrors, views};

/// Three members in one zone need this many moves.
const MOVES_TO_SPREAD: usize = 2;

#[derive(Debug, Args)]
pub(super) struct Move {
    name: String,
    /// Host, address or id of the unit that gives up its mirror or its vote
    #[arg(long, value_name = "UNIT")]
    from: Option<String>,
    /// The unit that takes it; default: chosen by zone and free space
    #[arg(long, value_name = "UNIT", requires = "from")]
    to: Option<String>,
    /// For how long to wait for the move. It goes on afterwards
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = parse_any_time)]
    wait: Duration,
    /// End the move that is under way
    #[arg(long, conflicts_with_all = ["from", "to", "wait"])]
    cancel: bool,
}

impl Move {
    pub(super) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let session = invocation.session()?;
        let (region, outcome) = match self.cancel {
            true => (session.cancel_move(&self.name)?, "no member is moving any more"),
            false => self.carry_out(&session, invocation)?,
        };
        invocation.output.result(&views::region(&region), || {
            format!("{outcome}: region {} has {}", region.name, mirrors::text(&region))
        })
    }

    fn carry_out(
        &self,
        session: &Session,
        invocation: &Invocation,
    ) -> Result<(RegionView, &'static str), Failure> {
        let (units, began) = (all(session)?, Instant::now());
        let id_of = |named: &String| find_exactly(units.clone(), named).map(|unit| unit.id);
        let host_of = |id: &[u8]| {
            units
                .iter()
                .find(|unit| unit.id == id)
                .map_or("another unit", |unit| &unit.host)
        };
        let from = self.from.as_ref().map(id_of).transpose()?;
        let to = self.to.as_ref().map(id_of).transpose()?;
        let mut patient = invocation.clone();
        patient.retry_for = patient.retry_for.max(ELECTION);
        let patient = patient.session()?;
        let mut region = session.describe(&self.name)?;
        let spreads = from.is_none() && region.moving.is_none();
        for _ in 0..MOVES_TO_SPREAD {
            region = session.move_member(&self.name, from.as_deref(), to.as_deref())?;
            let Some(moving) = region.moving.clone() else {
                return Ok((region, "nothing to move"));
            };
            let (source, target) = (host_of(&moving.from), host_of(&moving.to));
            invocation.output.note(&format!(
                "moving a member of region {} from {source} to {target}",
                self.name
            ));
            region = self.await_end(&patient, &moving, began)?;
            if !spreads || !region.zone_risk.as_ref().is_some_and(|risk| risk.is_avoidable) {
                break;
            }
        }
        Ok((region, "moved"))
    }

    fn await_end(
        &self,
        session: &Session,
        moving: &MemberMove,
        began: Instant,
    ) -> Result<RegionView, Failure> {
        let name = &self.name;
        let goes_on = format!("the move goes on, and `outlive region move {name}` waits for it again");
        loop {
            let region = session.describe(name).map_err(|error| match error {
                outlive::Error::Unreachable { .. } => Failure::from(error).and(&goes_on),
                error => error.into(),
            })?;
            let state = format!("region {name} has {}", mirrors::text(&region));
            if region.moving.as_ref() != Some(moving) {
                let failure = Failure::new(Exit::Failure, format!("the move has ended early, and {state}"));
                let failure = failure.and("unless it was cancelled, the manager's log says why");
                return is_done(&region, moving).then_some(region).ok_or(failure);
            }
            if began.elapsed() >= self.wait {
                return Err(Failure::new(Exit::Unreachable, state).and(&goes_on));
            }
            std::thread::sleep(LOOK_EVERY);
        }
    }
}

/// Whether the target is a member, and the source has left or has changed places with it.
fn is_done(region: &RegionView, moving: &MemberMove) -> bool {
    let is_witness = |unit: &[u8]| {
        region
            .members
            .iter()
            .find(|it| it.unit == unit)
            .map(|it| it.witness)
    };
    region.members.len() >= super::units::HOSTS_FOR_MIRRORS
        && matches!(
            (is_witness(&moving.from), is_witness(&moving.to)),
            (None, Some(_)) | (Some(true), Some(false))
        )
}
