//! A unit that comes back without its medium, or with an older copy of it, and what the members
//! find then.
//!
//! This models what `member/opening.rs` asks the manager and the region. The state machine decides
//! what the member does about it.

use crate::machine::standing::{Relation, relate, yields_to_reports};
use crate::machine::{Found, Missing, Others, Place};

use super::*;

/// What a member knows of the state in its memory.
#[derive(Clone, Debug, Default)]
pub(super) struct Kept {
    /// The region to which it belongs; 0 for none.
    region: u64,
    place: Place,
    is_acknowledged: bool,
    /// The highest generation of the region that was seen.
    generation: u64,
    /// The other region that was found, if the member accepts it.
    accepted: u64,
    /// The last sequence that the member has assigned, committed or not.
    appended: u64,
    pub(super) reader: Reader,
    /// The last set of the member's last tenure, if all its sets were committed.
    pub(super) bookmark: Option<Name>,
}

impl Kept {
    /// The next generation must be above this one.
    pub(super) fn above(&self) -> u64 {
        self.generation.max(self.place.generation)
    }

    pub(super) fn sequence(&self) -> u64 {
        self.place.sequence.max(self.appended)
    }
}

impl World {
    /// Loses the medium of a unit in memory, or replaces a file by an older copy. The last owner
    /// then stays alive until it has written its state back, because what only this member knows
    /// cannot survive its end.
    pub(super) fn lose_medium(&mut self) {
        let owner = self.region.owner.filter(|owner| {
            let member = &self.members[*owner];
            let serves = member
                .node
                .as_ref()
                .is_some_and(|node| node.role() == Role::Primary);
            serves && member.conn().is_some() && member.conn() == self.region.writer
        });
        let (Some(owner), None) = (owner, self.keeper) else {
            return;
        };
        if self.is_volatile {
            self.region.vanish();
            self.summary.regions_lost += 1;
        } else if self.has_unaware_primary(owner) {
            // It would continue in a copy from before its replacement. Operators end such a member
            // first: see "Restoring a medium from a copy" in docs/recovery/disks.md.
            return;
        } else if let Some(image) = self.image.take() {
            self.region.go_back(&image);
            self.summary.older_copies += 1;
        } else {
            return;
        }
        if self.trace {
            eprintln!("{:>8}   member {owner} was the last owner", self.now_us);
        }
        self.keeper = Some(owner);
        self.heard_from_us = self.now_us;
        self.return_to_unit();
    }

    /// Whether a member other than `owner` was replaced while it had no connection to the unit, and
    /// has not noticed yet.
    fn has_unaware_primary(&self, owner: usize) -> bool {
        let others = self
            .members
            .iter()
            .enumerate()
            .filter(|(index, _)| *index != owner);
        others
            .map(|(_, member)| &member.link)
            .any(|link| matches!(link, Link::Primary(tenure) if !tenure.is_fenced))
    }

    pub(super) fn copy_medium(&mut self) {
        if !self.is_volatile && self.region.exists {
            let mut image = self.region.clone();
            image.sets.retain(|stored| stored.persistent);
            self.image = Some(image);
        }
    }

    /// What is wrong with the region from this member's view, if anything.
    pub(super) fn look(&mut self, life: Life) -> Option<Missing> {
        if self.bug == Bug::TakeWhatIsThere {
            self.region.exists = true;
            return None;
        }
        let kept = &self.members[life.0].kept;
        let newest = self.newest(life.0).map_or(0, |(generation, ..)| generation);
        let known = match kept.region {
            0 => newest,
            region if region == self.region.id => kept.generation,
            _ => 0,
        };
        let found = if !self.region.exists {
            Found::Nothing
        } else if kept.region != 0 && ![kept.region, kept.accepted].contains(&self.region.id) {
            Found::Another {
                is_empty: self.region.places().next().is_none(),
                is_pairs: false,
            }
        } else if self.region.generation < known {
            Found::Older
        } else {
            return None;
        };
        Some(self.missing(life, found))
    }

    /// Compares the region with the state in the member's memory. Returns whether the state must be
    /// written back, or what is wrong.
    pub(super) fn compare(&self, life: Life) -> Result<bool, Missing> {
        let member = &self.members[life.0];
        let holds = self.holds(life);
        if self.bug == Bug::TakeWhatIsThere {
            return Ok(false);
        }
        let missing = self.missing(life, Found::Older);
        if yields_to_reports(holds, missing.others) && self.others_have_more(life) {
            return Err(missing);
        }
        let Some(holds) = holds.filter(|_| member.kept.region == self.region.id) else {
            return Ok(false);
        };
        let (place, is_acknowledged) = member.place();
        match relate(place, is_acknowledged, self.region.places()) {
            Relation::Has => Ok(false),
            Relation::Lacks if !is_acknowledged && self.keeper.is_none() => Ok(false),
            Relation::Lacks if holds > Holds::Followed && !missing.others.are_newer => Ok(true),
            Relation::Lacks => Err(missing),
            Relation::Parted => Err(self.missing(life, Found::Parted)),
        }
    }

    /// The region holds less than the member.
    pub(super) fn lacks(&self, life: Life) -> Missing {
        self.missing(life, Found::Older)
    }

    /// Whether a backup that has taken over must leave the region to another member that has more.
    /// `ahead`: the region also has less than this member.
    pub(super) fn yields(&self, life: Life, ahead: bool) -> Option<Event> {
        if self.may_be_unheard(life) {
            return Some(Self::failed(Ask::Open));
        }
        // Without a keeper, the unit has lost no committed set.
        let yields = ahead && self.keeper.is_some() || self.others_have_more(life);
        (yields && self.bug != Bug::TakeWhatIsThere).then(|| Event::Missing(self.missing(life, Found::Older)))
    }

    /// Whether the manager may not have heard yet of all that the last owner has acknowledged. The
    /// real manager listens for a second first, which is longer than any pause here. By then the
    /// last owner has read every confirmation of the old unit, and has noticed that it is gone.
    pub(super) fn may_be_unheard(&self, life: Life) -> bool {
        let keeper = self.keeper.filter(|keeper| *keeper != life.0);
        let conn = keeper.and_then(|keeper| self.members[keeper].conn());
        conn.is_some() && conn != self.region.writer && self.bug != Bug::TakeWhatIsThere
    }

    /// Whether a member that was primary reports more than the region has.
    fn others_have_more(&self, life: Life) -> bool {
        let last = self.region.places().max().unwrap_or_default();
        let newest = self.newest(life.0);
        newest.is_some_and(|(_, served, sequence)| served && sequence > last.sequence)
    }

    /// Records that the member has opened the region.
    pub(super) fn belongs(&mut self, index: usize) {
        let (id, generation) = (self.region.id, self.region.generation);
        let kept = &mut self.members[index].kept;
        if kept.region != id {
            kept.generation = 0;
        }
        (kept.region, kept.accepted, kept.bookmark) = (id, 0, None);
        kept.generation = kept.generation.max(generation);
    }

    /// The member's state includes all sets up to `last`, and all of them are persistent.
    pub(super) fn has_taken(&mut self, index: usize, last: Name) {
        let kept = &mut self.members[index].kept;
        (kept.place, kept.is_acknowledged) = (last.into(), true);
    }

    pub(super) fn accept(&mut self, life: Life) {
        self.members[life.0].kept.accepted = self.region.id;
    }

    /// Keeps what the link knew of the state in memory, because the link ends.
    pub(super) fn keep(&mut self, index: usize) {
        let place = self.members[index].place();
        let Member { link, kept, .. } = &mut self.members[index];
        (kept.place, kept.is_acknowledged) = place;
        match link {
            Link::Primary(tenure) => {
                kept.appended = tenure.next_sequence - 1;
                kept.reader = tenure.reader.clone();
                kept.bookmark = tenure.bookmark(self.bug);
                for op in &tenure.unacknowledged {
                    if let Op::Append { sequence, set } = op {
                        let name = Name {
                            sequence: *sequence,
                            generation: tenure.generation,
                        };
                        self.region.miss(name, set.clone());
                    }
                }
            }
            Link::Backup(reader, _) if reader.last != Name::default() => kept.reader = reader.clone(),
            Link::Backup(..) | Link::None => {}
        }
    }

    pub(super) fn holds(&self, life: Life) -> Option<Holds> {
        self.members[life.0].node.as_ref().and_then(Node::holds)
    }

    fn missing(&self, life: Life, found: Found) -> Missing {
        let mine = self.held(life.0);
        Missing {
            why: format!("{found:?}"),
            found,
            others: Others {
                are_newer: self.newest(life.0) > mine,
                heard_for_ms: Some((self.now_us - self.heard_from_us) / 1000),
            },
            is_volatile: self.is_volatile,
            is_expected: false,
            can_make: true,
        }
    }

    /// The newest state that any other member reports.
    fn newest(&self, index: usize) -> Option<(u64, bool, u64)> {
        let others = (0..MEMBERS).filter(|other| *other != index);
        others.filter_map(|other| self.held(other)).max()
    }

    /// A member's state in its report: its generation, whether the member was primary, and its
    /// sequence.
    fn held(&self, index: usize) -> Option<(u64, bool, u64)> {
        let member = &self.members[index];
        let holds = member.node.as_ref().and_then(Node::holds)?;
        let (place, _) = member.place();
        let generation = holds.generation(place, member.kept.generation);
        Some((generation, holds > Holds::Followed, place.sequence))
    }
}

impl Member {
    /// The last set that the state includes, and whether everything up to it was committed.
    fn place(&self) -> (Place, bool) {
        match &self.link {
            Link::Primary(tenure) if tenure.output.committed_sequence() > 0 => {
                let (generation, sequence) = (tenure.generation, tenure.output.committed_sequence());
                (Place { generation, sequence }, true)
            }
            Link::Backup(reader, _) if reader.last != Name::default() => (reader.last.into(), false),
            _ => (self.kept.place, self.kept.is_acknowledged),
        }
    }
}
