//! Reports the state of the mirrors to the manager, and connects to the members that are missing.

use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use outlive_layout::{MemberRole, UnitId};
use outlive_proto::v1;

use super::arrival::{MemberEvent, dial_all, member_role};
use super::status::{MemberState, MirrorStatus};
use super::timeouts::{ASK_AGAIN, FOR_INTACT_MIRROR};
use crate::link::{FirstReads, Link};
use crate::status::RegionId;
use crate::{Result, Session};

/// Longest time for the call. The next one follows soon.
const CALL: Duration = Duration::from_secs(5);

/// Reports the members' states in one call to the manager, and dials the members for which the
/// answer has a ticket. The last report asks for no tickets, so it waits for no silent unit.
///
/// # Errors
/// Only if the session has another identity than the one that opened the region, as after a new
/// login. Such an owner would never regain a lost member.
pub(crate) fn report_to_manager(
    session: &Session,
    name: &str,
    id: RegionId,
    generation: u64,
    status: &MirrorStatus,
    is_last: bool,
) -> Result<()> {
    let mut outcome = Ok(());
    status.report(|members, min_copies| {
        let checked = status.checks.take_outcomes();
        let request = v1::TendRequest {
            name: name.to_owned(),
            region_id: id.0.to_vec(),
            generation,
            members: members.iter().map(report).collect(),
            checked: checked.clone(),
            min_copies,
            is_last,
        };
        let answer = ask(session, name, request, status);
        match &answer {
            // A mirror that is not in sync is verified when it has been resynced.
            Ok(damaged) => members
                .iter()
                .filter(|(unit, state)| *state == MemberState::InSync && damaged.contains(&unit.to_vec()))
                .for_each(|(unit, _)| status.checks.reported(*unit)),
            Err(error) => {
                tracing::debug!(region = name, %error, "the manager cannot help with the mirrors now");
                status.checks.keep(checked);
                if matches!(error, crate::Error::NoAccess { missing: Some(right), .. } if right == "holder") {
                    outcome = Err(error.clone());
                }
            }
        }
        answer.is_ok()
    });
    outcome
}

fn report((unit, state): &(UnitId, MemberState)) -> v1::CopyReport {
    let (state, percent) = match state {
        MemberState::InSync => (v1::CopyState::InSync, 100),
        MemberState::Resyncing(percent) => (v1::CopyState::Mending, *percent),
        MemberState::Unreachable => (v1::CopyState::Away, 0),
    };
    v1::CopyReport {
        unit: unit.to_vec(),
        state: state.into(),
        percent,
    }
}

/// Connects a new owner that has met damage to the mirrors that it lacks. A grant leaves out a unit
/// that is only a little slower than the others.
pub(crate) fn seek_mirrors(session: &Session, link: &Link) {
    let Some(status) = &link.mirrors else { return };
    let mut missing = status.checks.take_missing();
    let began = Instant::now();
    while !missing.is_empty() && began.elapsed() < FOR_INTACT_MIRROR {
        let units = link
            .region
            .members
            .iter()
            .filter_map(|member| UnitId::try_from(&*member.unit).ok());
        let others = units.filter(|unit| !missing.contains(unit));
        let request = v1::TendRequest {
            name: link.region.name.clone(),
            region_id: link.data.region.0.to_vec(),
            generation: link.data.generation,
            members: others
                .map(|unit| report(&(unit, MemberState::Resyncing(0))))
                .collect(),
            checked: Vec::new(),
            min_copies: status.least_copies(),
            is_last: false,
        };
        status.note_reported_lag();
        let Ok(answer) = call(session, &link.region.name, request) else {
            return;
        };
        let known = answer.region.iter().flat_map(|region| &region.members);
        missing.retain(|unit| {
            known
                .clone()
                .any(|member| member.reachable && member.unit == unit)
                && answer.members.iter().all(|granted| granted.unit != unit)
        });
        if answer.members.is_empty() {
            std::thread::sleep(ASK_AGAIN);
        } else {
            status.checks.note_dialling();
        }
        dial(session, answer, status);
    }
}

/// Tells the manager about damage that keeps a new owner from going on.
pub(crate) fn report_checks(
    session: &Session,
    name: &str,
    (id, generation): (RegionId, u64),
    status: &MirrorStatus,
) {
    let request = v1::TendRequest {
        name: name.to_owned(),
        region_id: id.0.to_vec(),
        generation,
        members: Vec::new(),
        checked: status.checks.take_outcomes(),
        min_copies: status.least_copies(),
        is_last: true,
    };
    if !request.checked.is_empty()
        && let Err(error) = call(session, name, request)
    {
        tracing::debug!(region = name, %error, "cannot tell the manager about damage");
    }
}

fn call(session: &Session, name: &str, request: v1::TendRequest) -> Result<v1::TendResponse> {
    let control = session.control();
    let mut mirrors = control.mirrors.clone();
    let answer = control.call_within(name, Duration::ZERO, CALL, |_| async move {
        mirrors.tend(request).await
    });
    answer.result
}

/// Returns the units whose mirrors are reported as damaged.
fn ask(
    session: &Session,
    name: &str,
    request: v1::TendRequest,
    status: &MirrorStatus,
) -> Result<Vec<Vec<u8>>> {
    let mut answer = call(session, name, request)?;
    let damaged = std::mem::take(&mut answer.damaged);
    dial(session, answer, status);
    Ok(damaged)
}

/// Connects to the members that the manager gives access to.
fn dial(session: &Session, answer: v1::TendResponse, status: &MirrorStatus) {
    let v1::TendResponse {
        region, mut members, ..
    } = answer;
    for member in &mut members {
        status.note_dialled();
        member
            .region
            .get_or_insert_with(|| region.clone().unwrap_or_default());
    }
    status.follow(region.as_ref());
    announce_members(region.as_ref(), &status.news);
    dial_all(
        session.control().transport(),
        members,
        Vec::new(),
        &FirstReads::default(),
        &status.news,
    );
}

/// Tells the connection which members the manager names. It may have been replaced since.
pub(super) fn announce_members(region: Option<&v1::Region>, to: &Sender<MemberEvent>) {
    let members = region.iter().flat_map(|region| &region.members);
    let members: Vec<_> = members.filter_map(member).collect();
    if !members.is_empty() {
        let _ = to.send(MemberEvent::Members(members));
    }
}

fn member(member: &v1::RegionMember) -> Option<(UnitId, MemberRole)> {
    Some((
        member.unit.as_slice().try_into().ok()?,
        member_role(member.role()),
    ))
}
