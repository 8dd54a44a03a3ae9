//! Connects to a mirrored region: asks most of its members which mirrors are in sync, and chooses
//! one of them to read from.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};
use std::{io, mem};

use outlive_fabric::{FabricError, Refusal};
use outlive_layout::bugs::is_made;
use outlive_layout::view::View;
use outlive_layout::{RegionId, UnitId};
use outlive_proto::v1;

use super::arrival::{Arrival, Existing, News, dial_all};
use super::endpoint::{Beginning, Mirrors};
use super::lookout::Lookout;
use super::status::MirrorStatus;
use super::tending::tell_members;
use crate::link::{FirstReads, Granted, Link, LinkError, describe};
use crate::{RegionView, Transport};

/// How long to wait for members while too few have answered. An unreachable host is given up a
/// little earlier.
const LONGEST: Duration = Duration::from_secs(3);

/// Connects with the tickets for all members. Uses the connections that the caller has read over,
/// and prefers the unit that it has read.
///
/// R4: history is taken only from a mirror that the highest view of a majority names in sync.
pub(crate) fn connect(
    transport: &Arc<dyn Transport>,
    mut opened: v1::Opened,
    mut reader: Option<Link>,
) -> Result<Granted, LinkError> {
    let first_reads = reader.as_mut().map(|reader| mem::take(&mut reader.first_reads));
    let apart = reader.and_then(Lookout::take_apart);
    let (followed, members) = apart.map(|(unit, members, _)| (unit, members)).unzip();
    let existing = members.into_iter().flatten();
    let mut asked = Asked::new(
        transport,
        &mut opened,
        existing.map(|member| (member.unit, member.endpoint)).collect(),
        &first_reads.unwrap_or_default(),
    );
    asked.collect(|found| choose(found, followed).is_ok());
    let choice = choose(&asked.found, followed).map_err(|why| asked.failure(&why))?;
    asked.grant(opened, choice)
}

/// As [`connect`], for a reader that has to begin again (R7) and can get no tickets: chooses among
/// the members to which it is still connected. `None` if those are too few.
pub(crate) fn choose_again(reader: Link) -> Option<Link> {
    let region = reader.region.clone();
    let (followed, mut found, late) = Lookout::take_apart(reader)?;
    found.retain_mut(|member| member.look().is_ok());
    let choice = choose(&found, Some(followed)).ok()?;
    reading(found, &choice, region, late).ok()
}

/// As [`connect`], for an operator who accepts that sets are lost: if no mirror in sync can be
/// reached, the region goes on from `unit`. Also returns whether that was so.
pub(crate) fn connect_accepting_loss(
    transport: &Arc<dyn Transport>,
    mut opened: v1::Opened,
    unit: UnitId,
) -> Result<(Granted, bool), LinkError> {
    let mut asked = Asked::new(transport, &mut opened, Vec::new(), &FirstReads::default());
    asked.collect(|_| false);
    let (choice, loses) = match choose(&asked.found, None) {
        Ok(choice) => (choice, false),
        Err(why) => match choose_stale(&asked.found, unit) {
            Some(choice) => (choice, true),
            None => return Err(asked.failure(&why)),
        },
    };
    Ok((asked.grant(opened, choice)?, loses))
}

/// The members that were asked to let this process in.
struct Asked {
    count: usize,
    found: Vec<Arrival>,
    missed: Vec<(String, LinkError)>,
    sender: Sender<News>,
    dialled: Receiver<News>,
}

impl Asked {
    /// Takes the members out of the grant, and asks them all at once.
    fn new(
        transport: &Arc<dyn Transport>,
        opened: &mut v1::Opened,
        existing: Vec<Existing>,
        first_reads: &FirstReads,
    ) -> Self {
        let mut members = mem::take(&mut opened.members);
        let count = members.len();
        for member in &mut members {
            member
                .region
                .get_or_insert_with(|| opened.region.clone().unwrap_or_default());
        }
        let (sender, dialled) = channel();
        dial_all(transport, members, existing, first_reads, &sender);
        Self {
            count,
            found: Vec::new(),
            missed: Vec::new(),
            sender,
            dialled,
        }
    }

    /// Waits until those that have answered are enough, or no other answer can be expected.
    fn collect(&mut self, is_enough: impl Fn(&[Arrival]) -> bool) {
        let begun = Instant::now();
        while !is_enough(&self.found) && self.found.len() + self.missed.len() < self.count {
            match self.dialled.recv_timeout(LONGEST.saturating_sub(begun.elapsed())) {
                Ok(News::Dialled(Ok(arrival))) => self.found.push(arrival),
                Ok(News::Dialled(Err(failure))) => self.missed.push(failure),
                Ok(News::Members(_)) => {}
                Err(_) => break,
            }
        }
    }

    fn failure(&mut self, why: &str) -> LinkError {
        failure(why, mem::take(&mut self.missed))
    }

    fn grant(mut self, opened: v1::Opened, choice: Choice) -> Result<Granted, LinkError> {
        let region = opened.region.clone().unwrap_or_default().into();
        let ahead = mem::take(&mut self.found[choice.source].ahead);
        let lead = &self.found[choice.source];
        let link = if lead.data.rights.allows_write() {
            let (address, incarnation) = (lead.address.clone(), lead.unique_incarnation());
            let is_volatile = are_volatile(&self.found);
            tell_members(opened.region.as_ref(), &self.sender);
            let status = Arc::new(MirrorStatus::new(self.sender));
            let mirrors = Mirrors::new(Beginning {
                region: RegionId(lead.data.region.0),
                generation: opened.generation,
                view: choice.view,
                arrivals: self.found,
                lead: choice.source,
                news: self.dialled,
                status: Arc::clone(&status),
            });
            let mut link = Link::over(Box::new(mirrors), region, address, incarnation, is_volatile)?;
            link.mirrors = Some(status);
            link.ahead = ahead;
            link
        } else {
            reading(self.found, &choice, region, self.dialled)?
        };
        Ok(Granted {
            link,
            fenced_generation: opened.fenced_generation,
            fence: Duration::from_micros(opened.fence_us),
            unit_persists: false,
        })
    }
}

/// A reader's link to the chosen mirror. Its lookout keeps the other members.
fn reading(
    mut found: Vec<Arrival>,
    choice: &Choice,
    region: RegionView,
    late: Receiver<News>,
) -> Result<Link, LinkError> {
    let is_volatile = are_volatile(&found);
    let lead = found.swap_remove(choice.source);
    let lookout = Lookout::new(RegionId(lead.data.region.0), lead.unit, &choice.view, found, late);
    let incarnation = lead.unique_incarnation();
    let mut link = Link::over(lead.endpoint, region, lead.address, incarnation, is_volatile)?;
    link.lookout = Some(lookout);
    Ok(link)
}

fn are_volatile(members: &[Arrival]) -> bool {
    members.iter().all(|member| member.is_volatile)
}

#[derive(Debug)]
struct Choice {
    /// The view that counts.
    view: View,
    /// Place of the mirror to read from.
    source: usize,
}

/// The view that counts: the highest one that a majority of its members show.
fn counting_view(found: &[Arrival]) -> Result<&View, String> {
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

/// Finds a mirror that the view names in sync.
fn choose(found: &[Arrival], followed: Option<UnitId>) -> Result<Choice, String> {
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
    };
    let sources = || (0..found.len()).filter(|place| is_source(&found[*place]));
    // A device that has lost one copy of the view may refuse to write there.
    let preference = |place: &usize| {
        let member = &found[*place];
        let named = view.member(member.unit).map(|named| named.incarnation);
        (
            named == Some(member.incarnation()),
            member.has_both_views(),
            Some(member.unit) == followed,
        )
    };
    let source = sources().max_by_key(preference).ok_or_else(|| {
        let named = view.members.iter().filter(|member| member.in_sync);
        let units: Vec<_> = named.map(|member| RegionId(member.unit).to_string()).collect();
        format!(
            "its newest sets are only on unit {}, which cannot be reached",
            units.join(" and ")
        )
    })?;
    Ok(Choice {
        view: view.clone(),
        source,
    })
}

/// The operator's word: goes on from a mirror that lacks sets. One that has lost its memory has no
/// state to go on from.
fn choose_stale(found: &[Arrival], unit: UnitId) -> Option<Choice> {
    let view = counting_view(found).ok()?;
    let is_source =
        |member: &Arrival| member.unit == unit && member.is_mirror() && member.newest_view().is_some();
    Some(Choice {
        view: view.clone(),
        source: found.iter().position(is_source)?,
    })
}

/// Why the region cannot be reached. If all members refuse for the same reason, that is the reason.
fn failure(why: &str, missed: Vec<(String, LinkError)>) -> LinkError {
    let mut details = Vec::new();
    let mut fenced = None;
    for (address, error) in missed {
        match error {
            LinkError::Refused(refusal @ Refusal::Fenced { .. }) => fenced = Some(refusal),
            LinkError::Refused(refusal) => details.push(format!("{address}: {refusal}")),
            LinkError::Lost(error) => details.push(format!("{address}: {}", describe(&error))),
        }
    }
    match fenced {
        Some(refusal) if details.is_empty() => LinkError::Refused(refusal),
        _ => {
            let details = if details.is_empty() {
                String::new()
            } else {
                format!(" ({})", details.join("; "))
            };
            LinkError::Lost(FabricError::Lost(io::Error::other(format!("{why}{details}"))))
        }
    }
}
