//! R14: finds the bytes that are in use on the lead, and that the target is not known to have.
//!
//! The target gets no writes meanwhile. The work grows with what it has missed, and with the lists
//! of chunks in a region that has a raw part.

use std::ops::Range;

use outlive_layout::gaps::{GAPS_OFFSET, GapRecord};
use outlive_layout::geometry::SEALS_OFFSET;
use outlive_layout::head::Head;
use outlive_layout::lineage::{Lineage, Relation};
use outlive_layout::set::{SET_ALIGN, SET_HEADER_BYTES, SET_MAGIC};
use outlive_layout::survey::{RawChunk, RawFormat};
use outlive_layout::view::mirrored_ranges;
use outlive_layout::{Geometry, Ranges, RegionId, Seal, SetHeader, Source};

use super::footprint::Unsealed;
use super::part::{Part, range_of};
use super::stored::Stored;
use super::{PIECE_BYTES, index};
use crate::mirror::in_flight::in_ring;

/// A region with no more than this in use is verified whole after a restart of the target's unit.
/// That takes a moment, and finds damage sooner than the next scrub would.
const SMALL_BYTES: u64 = 16 << 20;
/// The longest section that is kept in memory until it has verified.
const MAX_SECTION_BYTES: u64 = 128 << 20;
/// How much of the journal is searched for sets at a time.
const SEARCH_BYTES: u64 = 64 << 10;
/// How often planning begins if saves replace the snapshots that it reads.
const ATTEMPTS: usize = 4;

/// What the owner knows when it begins to plan.
pub(in crate::mirror) struct Known {
    pub(in crate::mirror) region: RegionId,
    pub(in crate::mirror) len: u64,
    pub(in crate::mirror) generation: u64,
    pub(in crate::mirror) journal_end: u64,
    pub(in crate::mirror) unsealed: Unsealed,
    pub(in crate::mirror) formats: Vec<RawFormat>,
    /// The target's gap record counts if it has this incarnation, and at least this generation.
    pub(in crate::mirror) incarnation: u64,
    pub(in crate::mirror) gaps_since: u64,
    pub(in crate::mirror) is_restarted: bool,
}

/// What to compare and copy.
#[derive(Default)]
pub(in crate::mirror) struct Plan {
    pub(super) parts: Vec<Part>,
    /// R11: the parts cannot all be verified on their way, or the lead shows damage.
    pub(in crate::mirror) needs_survey: bool,
}

impl Plan {
    /// For every byte of a region, whatever it holds.
    pub(in crate::mirror) fn whole(len: u64) -> Self {
        Self {
            parts: mirrored_ranges(len).map(Part::plain).into(),
            needs_survey: true,
        }
    }

    pub(in crate::mirror) fn of<S: Source>(lead: &mut S, target: &mut S, known: &Known) -> Self {
        (0..ATTEMPTS)
            .find_map(|_| Self::attempt(lead, target, known))
            .unwrap_or_else(|| Self::whole(known.len))
    }

    fn attempt<S: Source>(lead: &mut S, target: &mut S, known: &Known) -> Option<Self> {
        let mut planner = Planner {
            known,
            lead: Stored::read(lead, known.region, known.len)?,
            target: Stored::read(target, known.region, known.len),
            gaps: Ranges::from_iter(Some(0..known.len)),
            plan: Self::default(),
        };
        if planner.relation().is_missing() {
            // The sets of another history would look like damage, even behind the journal's end.
            return Some(Self::whole(known.len));
        }
        let seals = planner.lead.head.seals.clone();
        if let Some(small) = planner.small_after_restart() {
            return Some(small);
        }
        let plan = planner.missed()?;
        let has_met_save =
            plan.needs_survey && Head::read(lead, known.region, known.len).ok()?.seals != seals;
        (!has_met_save).then_some(plan)
    }

    /// The same after a survey. Damage that it could not repair is copied, so that the rest of the
    /// region has its mirror again.
    pub(in crate::mirror) fn surveyed(self) -> Self {
        Self {
            parts: self.parts.into_iter().map(Part::without_proof).collect(),
            needs_survey: false,
        }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.parts
            .iter()
            .map(|part| part.range.end - part.range.start)
            .sum()
    }
}

/// Works with the addresses of the lead's geometry.
struct Planner<'a, S> {
    known: &'a Known,
    lead: Stored<'a, S>,
    /// `None` if it has no valid head.
    target: Option<Stored<'a, S>>,
    /// Where the target may lack what its own head names.
    gaps: Ranges,
    plan: Plan,
}

impl<S: Source> Planner<'_, S> {
    /// What has become of the target's commits on the lead.
    fn relation(&self) -> Relation {
        let history = self.lead.lineage((self.known.generation, u64::MAX));
        let held = self.target.as_ref().map(|target| target.lineage(target.floor()));
        history.relate(&held.unwrap_or_else(Lineage::unknown))
    }

    fn small_after_restart(&mut self) -> Option<Plan> {
        let sealed: u64 = self.lead.seals().iter().map(|seal| seal.length).sum();
        if !self.known.is_restarted || sealed > SMALL_BYTES {
            return None;
        }
        let in_use = self.lacking().filter(|plan| plan.bytes() <= SMALL_BYTES)?;
        Some(Plan {
            needs_survey: true,
            ..in_use
        })
    }

    /// Relies on the target's gap record if that counts.
    fn missed(mut self) -> Option<Plan> {
        let known = self.known;
        let record = self
            .target
            .as_ref()
            .and_then(|target| GapRecord::decode(known.region, target.head_from(GAPS_OFFSET)));
        let counts = |record: &GapRecord| {
            record.incarnation == known.incarnation && record.generation >= known.gaps_since
        };
        if let Some(record) = record.filter(counts) {
            self.gaps = Ranges::default();
            for (offset, addresses) in self.lead.map.split(0, index(known.len)) {
                let address = |at: u64| at - offset + addresses.start as u64;
                let gaps = record.ranges.within(offset..offset + addresses.len() as u64);
                self.gaps
                    .extend(gaps.map(|gap| address(gap.start)..address(gap.end)));
            }
        }
        self.lacking()
    }

    fn lacking(&mut self) -> Option<Plan> {
        let head = &self.lead.head;
        // The head comes first. An interrupted resync then finds the same seals on both mirrors.
        self.plan = Plan {
            needs_survey: head.may_lack_snapshot() || head.control.damaged_copy.is_some(),
            ..Plan::whole(self.lead.geometry().head_len())
        };
        self.journal()?;
        for seal in self.lead.seals() {
            self.snapshot(&seal);
        }
        self.raw_part();
        for part in &mut self.plan.parts {
            part.map = self.lead.map.clone();
        }
        self.plan
            .parts
            .extend(self.known.unsealed.ranges.iter().map(Part::plain));
        let plan = std::mem::take(&mut self.plan);
        plan.parts
            .iter()
            .all(|part| part.range.end <= self.known.len)
            .then_some(plan)
    }

    /// The target, if it has this seal.
    fn target_with(&self, seal: &Seal) -> Option<&Stored<'_, S>> {
        self.target
            .as_ref()
            .filter(|target| target.head.snapshots().contains(&seal))
    }

    fn snapshot(&mut self, seal: &Seal) {
        let (offset, annex) = (self.lead.geometry().slot_offset(seal.slot), self.lead.annex(seal));
        let target = self.target_with(seal);
        let is_held = target.is_some_and(|target| target.payload(seal).eq(self.lead.payload(seal)));
        // The lead's annex may be the damaged one.
        self.plan.needs_survey |= target.is_some_and(|target| target.annex(seal) != annex);
        for (section, sum) in annex.section_sums() {
            let range = offset + section.start..offset + section.end;
            if !is_held || self.gaps.overlaps(range.clone()) {
                self.plan.needs_survey |= range.end - range.start > MAX_SECTION_BYTES;
                self.plan.parts.push(Part::section(range, sum));
            }
        }
    }

    /// Readers enter the journal at its beginning or behind a snapshot. So it is in use from the
    /// oldest such start that the ring still holds.
    fn journal(&mut self) -> Option<()> {
        let (geometry, end) = (self.lead.geometry().clone(), self.known.journal_end);
        let is_kept = |start: &u64| start + geometry.ring_len >= end;
        let mut starts: Vec<_> = self
            .lead
            .seals()
            .iter()
            .map(|seal| seal.journal_start)
            .chain([0])
            .collect();
        let tail = Some(starts[0]).filter(is_kept)?;
        starts.extend(self.known.unsealed.journal_start.into_iter().chain([end]));
        starts.retain(|start| is_kept(start) && *start <= end);
        starts.sort_unstable();
        let missed = self.first_missed(starts[0]..end).unwrap_or(starts[0]);
        for pair in starts.windows(2) {
            let sets = pair[0].max(missed)..pair[1];
            if sets.is_empty() || sets.end <= tail && self.is_gone(pair[0]) {
                continue;
            }
            let part = |(logical, range)| Part::sets(range, self.known.region, logical);
            self.plan.parts.extend(in_ring(&geometry, sets).map(part));
        }
        // The target may have a set there that was never acknowledged.
        let next = in_ring(&geometry, end..end + SET_HEADER_BYTES as u64);
        self.plan.parts.extend(next.map(|(_, range)| Part::plain(range)));
        Some(())
    }

    /// Whether neither mirror has the set at this start, as after a resize, which moves only the
    /// sets behind the newest snapshot.
    fn is_gone(&mut self, start: u64) -> bool {
        let offset = self.lead.journal_offset(start);
        let target = self
            .target
            .as_mut()
            .filter(|target| target.journal_offset(start) == offset);
        self.lead.header(start).is_none() && target.is_none_or(|target| target.header(start).is_none())
    }

    /// The beginning of a set before which the target has all of this journal.
    fn first_missed(&mut self, journal: Range<u64>) -> Option<u64> {
        let geometry = self.lead.geometry();
        let ring = |it: &Geometry| (it.ring_start, it.ring_len, it.ring_base);
        let is_contained = self.relation() == Relation::Contained;
        let target = self.target.as_mut().filter(|target| {
            is_contained && ring(target.geometry()) == ring(geometry) && target.map == self.lead.map
        })?;
        let first_gap = in_ring(geometry, journal.clone()).find_map(|(logical, range)| {
            Some(logical + self.gaps.within(range.clone()).next()?.start - range.start)
        });
        let end = first_gap.unwrap_or(journal.end);
        let (floor, held) = (target.floor(), target.lineage(target.floor()));
        // Both rings may also hold sets that a takeover has left out.
        let is_committed = |set: &SetHeader| {
            let order = (set.generation, set.sequence);
            order <= floor
                && held
                    .up_to(order)
                    .last()
                    .is_some_and(|epoch| (epoch.generation, epoch.last) == order)
        };
        let set = search_back(
            &mut self.lead,
            self.known.region,
            journal.start..end,
            is_committed,
        )?;
        let behind = Some(set.logical + set.stride).filter(|behind| *behind <= end);
        (target.header(set.logical)? == set).then_some(behind.unwrap_or(set.logical))
    }

    /// Only saves write to the raw part, and only snapshots refer to it.
    fn raw_part(&mut self) {
        let Some(start) = self.lead.geometry().raw_part() else {
            return;
        };
        let mut raw_part = Ranges::from_iter(Some(start..self.known.len));
        let taken = self.lead.geometry().taken_of_raw_part();
        raw_part.remove(start + taken.start..start + taken.end);
        let seals = self.lead.seals();
        if seals.iter().all(|seal| self.target_with(seal).is_some()) {
            raw_part = raw_part
                .iter()
                .flat_map(|range| self.gaps.within(range))
                .collect();
        }
        if raw_part != Ranges::default() && self.chunks(&seals).is_none() {
            self.plan.parts.extend(raw_part.iter().map(Part::plain));
            self.plan.needs_survey = true;
        }
    }

    /// Plans the chunks of these snapshots. `None` unless a format lists all of them.
    fn chunks(&mut self, seals: &[Seal]) -> Option<()> {
        let (held, mut covered) = (self.held_chunks().unwrap_or_default(), Ranges::default());
        for seal in seals {
            let (format, chunks) = self.lead.chunks(seal, &self.known.formats)?;
            let has_seal = self.target_with(seal).is_some();
            let lacks = |chunk: &&RawChunk| {
                self.gaps.overlaps(range_of(chunk)) || !has_seal && held.binary_search(chunk).is_err()
            };
            let lacking: Vec<_> = chunks.iter().filter(lacks).copied().collect();
            if Some(seal) == seals.first() {
                let runs = lacking.chunk_by(|one, next| {
                    range_of(one).end == next.offset && one.offset / PIECE_BYTES == next.offset / PIECE_BYTES
                });
                self.plan
                    .parts
                    .extend(runs.map(|run| Part::chunks(run, format.sum)));
            } else {
                // Later saves may have overwritten the chunks of an older snapshot.
                let mut rest: Ranges = lacking.iter().map(range_of).collect();
                covered.iter().for_each(|range| rest.remove(range));
                self.plan.parts.extend(rest.iter().map(Part::plain));
            }
            covered.extend(chunks.iter().map(range_of));
        }
        Some(())
    }

    /// The chunks of the target's newest snapshot. No write that it got has overwritten those,
    /// unless it has missed a seal.
    fn held_chunks(&mut self) -> Option<Vec<RawChunk>> {
        let target = self.target.as_mut()?;
        if target.head.may_lack_snapshot() || self.gaps.overlaps(SEALS_OFFSET..target.geometry().head_len()) {
            return None;
        }
        let newest = target.head.newest_snapshot()?.clone();
        let mut chunks = target.chunks(&newest, &self.known.formats)?.1;
        // An expansion that the target has missed gave the raw part other addresses.
        let (its_start, start) = (target.geometry().raw_part()?, self.lead.geometry().raw_part()?);
        chunks.retain(|chunk| range_of(chunk).end <= self.known.len);
        chunks.retain_mut(|chunk| {
            let its_place = target.map.ranges(range_of(chunk));
            chunk.offset = chunk.offset - its_start + start;
            its_place.eq(self.lead.map.ranges(range_of(chunk)))
        });
        Some(chunks)
    }
}

/// Finds a late set of this journal that is wanted. The steps back grow with the distance from its
/// end, so the set is at most about half as far again from there as the last wanted one.
fn search_back<S: Source>(
    mirror: &mut Stored<'_, S>,
    region: RegionId,
    journal: Range<u64>,
    is_wanted: impl Fn(&SetHeader) -> bool,
) -> Option<SetHeader> {
    let mut end = journal.end;
    loop {
        end -= end % SET_ALIGN;
        let window = end.saturating_sub(SEARCH_BYTES).max(journal.start)..end;
        let (start, _) = in_ring(mirror.geometry(), window).last()?;
        let bytes = mirror.journal(start, end - start)?;
        let places = (0..bytes.len()).step_by(index(SET_ALIGN)).rev();
        let mut sets = places
            .filter(|at| bytes[*at..].starts_with(&SET_MAGIC))
            .filter_map(|at| SetHeader::decode_at(region, start + at as u64, &bytes[at..]).ok())
            .peekable();
        // Within a long set, a step could skip its header.
        let step = sets.peek().map_or(0, |_| (journal.end - start) / 2);
        if let Some(set) = sets.find(&is_wanted) {
            return Some(set);
        }
        end = start.saturating_sub(step);
    }
}
