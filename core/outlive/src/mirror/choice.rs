//! Connects to a mirrored region: asks most of its members which mirrors are in sync, and chooses
//! one of them to read from.

use std::cmp::Reverse;
use std::mem;
use std::sync::Arc;
use std::time::{Duration, Instant};

use outlive_layout::bugs::is_made;
use outlive_layout::view::View;
use outlive_layout::{RegionId, UnitId};
use outlive_proto::v1;

use super::arrival::Arrival;
use super::dialling::Dialling;
use super::endpoint::{Mirrors, Start};
use super::member_links::MemberLinks;
use super::nearest::Distance;
use super::quorum::USUAL_MEMBERS;
use super::reporting::announce_members;
use super::staleness::{self, is_in_doubt, is_named, is_stale, is_unchanged, remembers};
use super::status::MirrorStatus;
use super::view_check::{Detached, ViewCheck};
use crate::connecting::Transport;
use crate::link::{FirstReads, Granted, Link, LinkError};
use crate::status::RegionView;

/// Connects with the tickets for all members. Uses the connections that the caller has read over,
/// and prefers the unit that it has read, or else the nearest.
///
/// R4: history is taken only from a mirror that the highest view of a majority names in sync.
pub(crate) fn connect(
    transport: &Arc<dyn Transport>,
    mut opened: v1::Opened,
    mut reader: Option<Link>,
) -> Result<Granted, LinkError> {
    let first_reads = reader.as_mut().map(|reader| mem::take(&mut reader.first_reads));
    let detached = reader.and_then(Detached::of);
    let (followed, existing) = detached
        .map(|detached| (detached.followed, detached.links.members))
        .unzip();
    let reads_heads = first_reads.is_none() && opened.members.iter().all(|member| member.writable);
    let first_reads = match &opened.region {
        Some(region) if reads_heads => FirstReads::head(region.slots),
        _ => first_reads.unwrap_or_default(),
    };
    let mut dialling = Dialling::new(transport, &mut opened, existing.unwrap_or_default(), &first_reads);
    dialling.collect(|found| choose(found, followed).is_ok());
    if let Ok(choice) = choose(&dialling.found, followed) {
        // An owner keeps the other mirrors in sync.
        let owns = dialling.found[choice.source].data.rights.allows_write();
        dialling.await_members(|unit| !choice.is_certain || owns && is_named(&choice.view, unit));
    }
    let choice = compare_and_choose(&mut dialling.found, followed).map_err(|why| dialling.failure(&why))?;
    let mut granted = dialling.grant(opened, choice)?;
    if reads_heads {
        // An owner that only reconnects must not read from it later.
        granted.link.first_head = granted.link.ahead.take();
    }
    Ok(granted)
}

/// As [`connect`], for a reader that has to begin again (R7), or whose mirror is silent: chooses
/// among the members to which it is still connected. Leaves the reader detached if too few answer.
pub(crate) fn choose_again(reader: &mut Option<Detached>) -> Option<Link> {
    let Detached {
        followed,
        awaited_until,
        links,
        ..
    } = reader.as_mut()?;
    links.take_late(None);
    let answered = links.ask(|heard| {
        let is_awaited = awaited_until.is_some_and(|until| Instant::now() < until)
            && heard.iter().all(|member| member.unit != *followed);
        !is_awaited && choose(heard, Some(*followed)).is_ok_and(|choice| choice.is_certain)
    });
    let choice = compare_and_choose(&mut links.members[..answered], Some(*followed)).ok()?;
    let Detached { region, links, .. } = reader.take()?;
    reading(links, choice, region).ok()
}

/// As [`connect`], for an operator who accepts that sets are lost: if no mirror in sync can be
/// reached, the region goes on from `unit`. Also returns whether that was so.
pub(crate) fn connect_accepting_loss(
    transport: &Arc<dyn Transport>,
    mut opened: v1::Opened,
    unit: UnitId,
) -> Result<(Granted, bool), LinkError> {
    let mut dialling = Dialling::new(transport, &mut opened, Vec::new(), &FirstReads::default());
    dialling.collect(|_| false);
    let (choice, loses) = match compare_and_choose(&mut dialling.found, None) {
        Ok(choice) => (choice, false),
        Err(why) => match choose_stale(&dialling.found, unit) {
            Some(choice) => (choice, true),
            None => return Err(dialling.failure(&why)),
        },
    };
    Ok((dialling.grant(opened, choice)?, loses))
}

impl Dialling {
    /// The link over the members that have answered.
    fn grant(mut self, opened: v1::Opened, choice: Choice) -> Result<Granted, LinkError> {
        let region: RegionView = opened.region.clone().unwrap_or_default().into();
        let ahead = mem::take(&mut self.found[choice.source].ahead);
        let lead = &self.found[choice.source];
        let link = if lead.data.rights.allows_write() {
            let (address, incarnation) = (lead.address.clone(), lead.unique_incarnation());
            let is_volatile = are_volatile(&self.found);
            announce_members(opened.region.as_ref(), &self.sender);
            let status = Arc::new(MirrorStatus::new(self.sender));
            status.follow(opened.region.as_ref());
            let is_vouched_for = is_unchanged(&choice.view, lead);
            let mirrors = Mirrors::new(Start {
                region: RegionId(lead.data.region.0),
                name: region.name.clone(),
                generation: opened.generation,
                view: choice.view,
                arrivals: self.found,
                lead: choice.source,
                peers: choice.peers,
                news: self.dialled,
                status: Arc::clone(&status),
            });
            let mut link = Link::over(Box::new(mirrors), region, address, incarnation, is_volatile)?;
            link.mirrors = Some(status);
            link.ahead = ahead;
            link.is_vouched_for = is_vouched_for;
            link
        } else {
            reading(
                MemberLinks::new(self.found, self.sender, self.dialled),
                choice,
                region,
            )?
        };
        Ok(Granted {
            link,
            fenced_generation: opened.fenced_generation,
            fence: Duration::from_micros(opened.fence_us),
            unit_persists: false,
        })
    }
}

/// A reader's link to the chosen mirror. Its [`ViewCheck`] keeps the other members.
fn reading(mut links: MemberLinks, choice: Choice, region: RegionView) -> Result<Link, LinkError> {
    let is_volatile = are_volatile(&links.members);
    let lead = links.members.swap_remove(choice.source);
    links
        .members
        .retain(|member| choice.view.member(member.unit).is_some());
    let view_check = ViewCheck::new(&lead, choice.view, links);
    let incarnation = lead.unique_incarnation();
    let mut link = Link::over(lead.endpoint, region, lead.address, incarnation, is_volatile)?;
    link.view_check = Some(view_check);
    Ok(link)
}

fn are_volatile(members: &[Arrival]) -> bool {
    members.iter().all(|member| member.is_volatile)
}

#[derive(Debug)]
pub(super) struct Choice {
    /// The authoritative view.
    pub(super) view: View,
    /// Index of the mirror to read from.
    source: usize,
    /// The other mirrors that have every committed set, and whether each is in doubt.
    peers: Vec<(UnitId, bool)>,
    /// R12: no further member can change the choice, because the source and a majority are not in
    /// doubt.
    is_certain: bool,
}

/// The authoritative view: the highest one that any member shows. A majority of its members must
/// have shown a view, though not necessarily this one.
pub(super) fn counting_view(found: &[Arrival]) -> Result<&View, String> {
    let views = || {
        found
            .iter()
            .filter_map(|member| Some((member, member.newest_view()?)))
    };
    let newest = views().map(|(_, view)| view).max_by_key(|view| view.order());
    let view = newest.ok_or("none of its members knows which mirrors are in sync")?;
    if !view.is_majority(views().map(|(member, _)| member.unit)) {
        let (here, all) = (views().count(), view.members.len());
        return Err(format!(
            "{here} of its {all} members can be reached, which is too few"
        ));
    }
    Ok(view)
}

/// As [`choose`], for all members that could be heard. R12: if each possible source is in doubt,
/// they are compared first.
fn compare_and_choose(found: &mut [Arrival], followed: Option<UnitId>) -> Result<Choice, String> {
    let choice = choose(found, followed)?;
    if !is_in_doubt(&choice.view, &found[choice.source], found) {
        return Ok(choice);
    }
    staleness::measure(&choice.view, found);
    choose(found, followed)
}

/// Finds a mirror that the view names in sync.
pub(super) fn choose(found: &[Arrival], followed: Option<UnitId>) -> Result<Choice, String> {
    let view = counting_view(found)?;
    let is_here = |unit| found.iter().any(|member| member.unit == unit);
    let mut named = view.members.iter().filter(|member| member.in_sync);
    // Where commits are only placed, a unit that was restarted may have lost some. If that is so
    // for all of them, there is nothing better.
    let all_are_here = named.all(|member| is_here(member.unit));
    let is_source = |member: &Arrival| {
        let named = view.member(member.unit);
        let named = named.filter(|named| named.in_sync || is_made("stale-mirror-serves"));
        let keeps = |incarnation| [0, member.incarnation()].contains(&incarnation);
        (view.grown || member.newest_view().is_some())
            && named.is_some_and(|named| view.persistent || keeps(named.incarnation) || all_are_here)
            && !is_stale(view, member, found)
    };
    let sources = || (0..found.len()).filter(|index| is_source(&found[*index]));
    // A device that has lost one copy of the view may refuse to write there.
    let preference = |index: &usize| {
        let member = &found[*index];
        (
            !is_in_doubt(view, member, found),
            member.progress,
            member.has_both_views(),
            member.data.len,
            Some(member.unit) == followed,
            !sources()
                .any(|other| other != *index && Distance::of(&found[other]).is_below(Distance::of(member))),
            Reverse(member.round_trip),
        )
    };
    let source = sources()
        .max_by_key(preference)
        .ok_or_else(|| why_no_source(view, found))?;
    let peers = sources().filter(|index| *index != source).filter_map(|index| {
        let member = &found[index];
        let is_restarted = is_in_doubt(view, member, found);
        let is_as_good = member.data.len == found[source].data.len && (view.persistent || !is_restarted);
        is_as_good.then_some((member.unit, is_restarted))
    });
    let voters = found.iter().filter(|member| remembers(member));
    Ok(Choice {
        view: view.clone(),
        source,
        peers: peers.collect(),
        is_certain: view.is_majority(voters.map(|member| member.unit))
            && !is_in_doubt(view, &found[source], found),
    })
}

fn why_no_source(view: &View, found: &[Arrival]) -> String {
    let (mut stale, mut absent) = (Vec::new(), Vec::new());
    for named in view.members.iter().filter(|named| named.in_sync) {
        match found
            .iter()
            .find(|it| it.unit == named.unit && is_stale(view, it, found))
        {
            Some(mirror) => stale.push(mirror.address.as_str()),
            None => absent.push(RegionId(named.unit).to_string()),
        }
    }
    let (stale, absent) = (stale.join(" and "), absent.join(" and "));
    let unreachable = format!("its newest sets are only on unit {absent}, which cannot be reached");
    let older = format!("the mirror at {stale} has returned with an older state");
    match (stale.is_empty(), absent.is_empty()) {
        (true, _) => unreachable,
        (false, false) => format!("{unreachable}; {older}"),
        (false, true) => format!(
            "{older}, and no other one has the newest sets: put the newer medium back, or give them up with `outlive region promote`"
        ),
    }
}

/// Continues from a mirror that lacks sets, on the operator's order. A mirror that has lost its
/// data has no state to continue from.
fn choose_stale(found: &[Arrival], unit: UnitId) -> Option<Choice> {
    let view = counting_view(found)
        .ok()
        .cloned()
        .or_else(|| view_before_join(found))?;
    let is_source =
        |member: &Arrival| member.unit == unit && member.is_mirror() && member.newest_view().is_some();
    Some(Choice {
        view,
        source: found.iter().position(is_source)?,
        peers: Vec::new(),
        is_certain: false,
    })
}

/// The highest view without a blank fourth member, if most of the other three have shown a view.
/// Only an operator can tell that this member never had a vote, and has not lost one.
fn view_before_join(found: &[Arrival]) -> Option<View> {
    let mut view = found
        .iter()
        .filter_map(Arrival::newest_view)
        .max_by_key(|view| view.order())?
        .clone();
    let (voters, blank): (Vec<_>, Vec<_>) = found.iter().partition(|it| it.newest_view().is_some());
    view.members
        .retain(|member| blank.iter().all(|it| it.unit != member.unit));
    let counts = view.members.len() >= USUAL_MEMBERS && view.is_majority(voters.iter().map(|it| it.unit));
    counts.then_some(view)
}
