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
        let request = v1::TendRequest {
            name: name.to_owned(),
            region_id: id.0.to_vec(),
            generation,
            members: members.iter().map(report).collect(),
            ..v1::TendRequest::default()
        };
        let answer = ask(session, name, request, &status.news);
        if let Err(error) = &answer {
            tracing::debug!(region = name, %error, "the manager cannot help with the mirrors now");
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

fn ask(session: &Session, name: &str, request: v1::TendRequest, news: &Sender<News>) -> Result<()> {
    let control = session.control();
    let mirrors = control.mirrors();
    let answer = control.call_within(name, Duration::ZERO, CALL, move |_| {
        let (mut mirrors, request) = (mirrors.clone(), request.clone());
        async move { mirrors.tend(request).await }
    });
    let v1::TendResponse {
        region, mut members, ..
    } = answer.result?;
    for member in &mut members {
        member
            .region
            .get_or_insert_with(|| region.clone().unwrap_or_default());
    }
    tell_members(region.as_ref(), news);
    dial_all(
        control.transport(),
        members,
        Vec::new(),
        &FirstReads::default(),
        news,
    );
    Ok(())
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
