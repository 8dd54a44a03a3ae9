//! Tells the manager how the mirrors do, and connects to the members that are missing.

use std::sync::mpsc::Sender;
use std::time::Duration;

use outlive_layout::{MemberRole, UnitId};
use outlive_proto::v1;

use super::arrival::{News, dial_all, member_role};
use super::status::{MemberState, MirrorStatus};
use crate::link::FirstReads;
use crate::{RegionId, Result, Session};

/// Longest time for the call. The next one follows soon.
const CALL: Duration = Duration::from_secs(5);

/// Makes one call to the manager.
pub(crate) fn tend(session: &Session, name: &str, id: RegionId, generation: u64, status: &MirrorStatus) {
    status.tell(|members| {
        let checked = status.checks.take_outcomes();
        let request = v1::TendRequest {
            name: name.to_owned(),
            region_id: id.0.to_vec(),
            generation,
            members: members.iter().map(report).collect(),
            checked: checked.clone(),
        };
        let answer = ask(session, name, request, status);
        match &answer {
            // A mirror that is not in sync is verified when it has been mended.
            Ok(damaged) => members
                .iter()
                .filter(|(unit, state)| *state == MemberState::InSync && damaged.contains(&unit.to_vec()))
                .for_each(|(unit, _)| status.checks.reported(*unit)),
            Err(error) => {
                tracing::debug!(region = name, %error, "the manager cannot help with the mirrors now");
                status.checks.keep(checked);
            }
        }
        answer.is_ok()
    });
}

fn report((unit, state): &(UnitId, MemberState)) -> v1::CopyReport {
    let (state, percent) = match state {
        MemberState::InSync => (v1::CopyState::InSync, 100),
        MemberState::Mending(percent) => (v1::CopyState::Mending, *percent),
        MemberState::Away => (v1::CopyState::Away, 0),
    };
    v1::CopyReport {
        unit: unit.to_vec(),
        state: state.into(),
        percent,
    }
}

/// Tells the manager about damage that keeps a new owner from going on.
pub(crate) fn tell_checks(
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
    };
    if !request.checked.is_empty()
        && let Err(error) = call(session, name, request)
    {
        tracing::debug!(region = name, %error, "cannot tell the manager about damage");
    }
}

fn call(session: &Session, name: &str, request: v1::TendRequest) -> Result<v1::TendResponse> {
    let control = session.control();
    let mirrors = control.mirrors();
    let answer = control.call_within(name, Duration::ZERO, CALL, move |_| {
        let (mut mirrors, request) = (mirrors.clone(), request.clone());
        async move { mirrors.tend(request).await }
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
    let v1::TendResponse {
        region,
        mut members,
        damaged,
    } = call(session, name, request)?;
    for member in &mut members {
        member
            .region
            .get_or_insert_with(|| region.clone().unwrap_or_default());
    }
    status.follow(region.as_ref());
    tell_members(region.as_ref(), &status.news);
    dial_all(
        session.control().transport(),
        members,
        Vec::new(),
        &FirstReads::default(),
        &status.news,
    );
    Ok(damaged)
}

/// Tells the connection which members the manager names. It may have been replaced since.
pub(super) fn tell_members(region: Option<&v1::Region>, to: &Sender<News>) {
    let members = region.iter().flat_map(|region| &region.members);
    let members: Vec<_> = members.filter_map(member).collect();
    if !members.is_empty() {
        let _ = to.send(News::Members(members));
    }
}

fn member(member: &v1::RegionMember) -> Option<(UnitId, MemberRole)> {
    Some((
        member.unit.as_slice().try_into().ok()?,
        member_role(member.role()),
    ))
}
