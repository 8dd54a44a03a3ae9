//! Opens the pair's region. Checks first that it is the region of this member, and that it has
//! everything that the member has.

mod advice;
mod kept;

use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::thread;
use std::time::Duration;

use outlive::layers::Relation;
use outlive::membership::MemberOrders;
use outlive::reading::TakenOver;
use outlive::status::{RegionId, RegionView};
use outlive::{Backup, Error, OpenOptions, Primary, Set, bugs};
use tracing::{info, warn};

use crate::Service;
use crate::machine::standing::{Facts, Opening, yields_to_reports};
use crate::machine::{Event, Found, Holds, Others, Place};

use super::core::{Core, Link};
use super::loading::{Load, LoadError};
use super::region::{self, fed, journal, open_options};
use super::standing::age;
use super::survey::{Contents, Need, place};
use advice::or_unknown;

/// Sets that may be in flight beside those of the configured batches, because one event can append
/// several sets.
const MORE_IN_FLIGHT: u64 = 8;

/// How long a member that is asked to end still waits for its region to open.
const OPEN_PATIENCE: Duration = Duration::from_secs(1);

impl<S: Service> Core<S> {
    /// Opens the region as primary, if this member belongs to it and no other member has a newer
    /// state.
    pub(super) fn open_primary(&mut self) -> Event {
        let opened = self.open_known();
        opened.unwrap_or_else(|event| event)
    }

    /// Makes the region that was found the one that this member belongs to, and opens it as
    /// primary.
    pub(super) fn adopt_region(&mut self) -> Event {
        self.standing.accepted = self.standing.found;
        self.open_primary()
    }

    /// Opens any region of the pair's name as primary, or creates it.
    pub(super) fn open_anew(&mut self) -> Event {
        let opened = self.open_any();
        opened.unwrap_or_else(Event::from)
    }

    /// Opens the region as backup. If this member has a state, it first checks that the region has
    /// all of it.
    pub(super) fn open_backup(&mut self) -> Vec<Event> {
        let mut backup = match region::open_backup(&self.session, &self.config) {
            Ok(backup) => backup,
            Err(Error::Owned { .. }) => {
                return vec![Event::OpenFailed {
                    why: "owned".into(),
                    fatal: false,
                }];
            }
            Err(error) => return vec![region::open_failed(&error)],
        };
        let found = backup.region();
        let orders = self.orders();
        if let Err(event) = self.check_found(&found, &orders) {
            return vec![event];
        }
        if let Err(error) = self.learn_home(&mut backup) {
            return vec![region::open_failed(&error)];
        }
        match self.read_behind_own_sets(&mut backup, &orders) {
            Ok(Some(sets)) => return vec![self.follow_with_state(backup, sets)],
            Ok(None) => {}
            Err(error) => return vec![region::open_failed(&error)],
        }
        let mut events = vec![Event::Following];
        self.standing.read_in(backup.incarnations());
        if self.node.holds().is_some() {
            match self.give_way(&mut backup, &found, &orders) {
                Ok(fresh) => events.extend(fresh),
                Err(event) => return vec![event],
            }
        }
        self.standing
            .belongs_to(found.id, found.generation, backup.is_volatile());
        self.follow_with(backup);
        events
    }

    /// Gives up the state in memory if the region has all of it. Returns the sets of a small state.
    /// The backup's first read loads a large one.
    fn give_way(
        &mut self,
        backup: &mut Backup,
        found: &RegionView,
        orders: &MemberOrders,
    ) -> Result<Option<Event>, Event> {
        let need = self.need(backup.is_volatile(), found.owner_alive);
        let contents = Contents::of(backup, need, &self.shared)?;
        let relation = backup.relate(&self.standing.lineage).map_err(LoadError::from)?;
        let places = contents.places();
        if self.compare(found, &places, relation, orders)? {
            let last = places.into_iter().max().unwrap_or_default();
            return Err(self.lacks(self.standing.place, last, orders));
        }
        self.standing.lineage = backup.lineage();
        let Contents::Read(sets) = contents else {
            self.node.forget().map_err(LoadError::from)?;
            return Ok(None);
        };
        self.has_read(&sets);
        Ok(Some(Event::Fresh(sets.into_iter().filter_map(fed).collect())))
    }

    /// Loads the state of a region that was taken over without its unread sets.
    pub(super) fn load_taken(&mut self, taken: TakenOver) -> Result<Event, Event> {
        // The backup's cursor has passed those sets, so it must not read on.
        self.abandon();
        let (reader, contents) = self.survey_own(&taken.primary, Need::Places)?;
        self.check_taken(&taken, contents.places().last().map(|set| set.sequence))?;
        let loaded = self.own_with(taken.primary, reader, contents)?;
        self.standing.is_acknowledged = true;
        Ok(loaded)
    }

    /// Checks that the region taken over has everything that was ever committed. On an error the
    /// caller gives the region up.
    pub(super) fn check_taken(&mut self, taken: &TakenOver, last_unread: Option<u64>) -> Result<(), Event> {
        let (certificate, primary) = (&taken.certificate, &taken.primary);
        if primary.found(&self.standing.lineage) == Relation::Lost {
            self.standing.is_ahead = true;
            return Err(self.backup_is_ahead(&self.orders()));
        }
        // A member that has more than the region opens it beyond its own sequence, also just to
        // compare. So the last sequence may be that of a mark far behind the last real set.
        let read = last_unread.unwrap_or(self.standing.place.sequence);
        let stored = read.max(primary.newest_snapshot_sequence());
        let has_gap = self.were_committed(certificate.last_sequence.saturating_sub(stored));
        // Only a restart of the unit can have changed its content.
        if certificate.ahead.is_none() && !has_gap && self.standing.has_settled(primary.incarnation()) {
            return Ok(());
        }
        // Sets that only another mirror had received were in flight. The manager is not asked: it
        // may have died with the primary.
        let lost = certificate
            .ahead
            .map_or(0, |ahead| ahead.read_sequence.saturating_sub(ahead.unit_sequence));
        if certificate.is_vouched_for && !self.were_committed(lost) {
            return Ok(());
        }
        let orders = self.orders_once_heard();
        self.check_heard(&orders)?;
        let last = if has_gap {
            stored
        } else {
            certificate.last_sequence
        };
        self.check_newest(primary.region(), last, &orders)?;
        let Some(ahead) = certificate.ahead else {
            return Ok(());
        };
        let is_persistent = primary.level() == outlive::Level::Persistent;
        if !(is_persistent && self.were_committed(lost)) {
            warn!(
                pair = self.config.pair,
                read = ahead.read_sequence,
                unit = ahead.unit_sequence,
                "the unit has lost sets that this backup had read: they are written back"
            );
            return Ok(());
        }
        Err(self.backup_is_ahead(&orders))
    }

    /// Records the last of the sets that were read into the state.
    pub(super) fn has_read(&mut self, sets: &[Set]) {
        if let Some(last) = sets.iter().map(place).max() {
            self.standing.reached(last, false);
        }
    }

    fn open_known(&mut self) -> Result<Event, Event> {
        let found = match self.session.describe(&self.config.pair) {
            Ok(found) => Some(found),
            Err(Error::NoSuchRegion { .. }) => None,
            Err(error) => return Err(region::open_failed(&error)),
        };
        // Every member passes here before its first role, and has just needed the manager anyway.
        self.format_level.learn(&self.session)?;
        let mut found = found.ok_or_else(|| self.nothing_found())?;
        let orders = self.orders();
        // A manager learns of a takeover that it has missed only when the region is opened. If that
        // fails, the next attempt tries it again.
        if self.expected().is_none_or(|region| region == found.id)
            && found.generation < self.known_generation(&found, &orders)
            && let Ok(reader) = self.session.backup(&self.config.pair)
        {
            found = reader.region();
        }
        self.check_found(&found, &orders)?;
        if found.generation > 0 && self.node.holds() < Some(Holds::Served) {
            self.check_heard(&orders)?;
        }
        // Each opening raises the generation, so a member that waits compares as a reader.
        if self.standing.has_declined
            && !found.owner_alive
            && let Ok((places, relation)) = self.read_unowned()
        {
            self.compare(&found, &places, relation, &orders)?;
        }
        let primary = self.open_found(&found)?;
        let least = orders.newest.as_ref().map_or(Need::Nothing, |_| Need::Places);
        let (reader, contents) = self.survey_own(&primary, least)?;
        let is_behind = self.compare(
            &found,
            &contents.places(),
            primary.found(&self.standing.lineage),
            &orders,
        );
        self.standing.has_declined = is_behind.is_err();
        if is_behind? {
            return Ok(self.own_behind(primary));
        }
        let opened = self.own_with(primary, reader, contents)?;
        self.standing.is_acknowledged = true;
        Ok(opened)
    }

    /// The region's sets, and what has become of this member's state there.
    fn read_unowned(&self) -> Result<(Vec<Place>, Relation), LoadError> {
        let mut reader = self.session.backup(&self.config.pair)?;
        let places = Contents::of(&mut reader, Need::Places, &self.shared)?.places();
        Ok((places, reader.relate(&self.standing.lineage)?))
    }

    /// Becomes owner of a region to which the state in memory will be written.
    fn own_behind(&mut self, primary: Primary) -> Event {
        // The former region may have grown beyond the size of a new one.
        if self.node.state_bytes() > primary.max_snapshot() / 2 {
            self.growth.make_room(&primary, self.node.state_bytes());
        }
        let (generation, journal) = (primary.generation(), journal(&primary));
        self.write_home_to(primary.region());
        self.own(primary);
        Event::OpenedBehind { generation, journal }
    }

    /// Becomes owner of a region and continues from its contents.
    fn own_with(
        &mut self,
        primary: Primary,
        mut reader: Backup,
        contents: Contents,
    ) -> Result<Event, LoadError> {
        let (generation, journal) = (primary.generation(), journal(&primary));
        self.learn_home(&mut reader)?;
        let event = match contents {
            Contents::Read(sets) => {
                self.has_read(&sets);
                Event::Opened {
                    generation,
                    sets: sets.into_iter().filter_map(fed).collect(),
                    journal,
                }
            }
            Contents::Large(_) => {
                let last = Load::as_owner(&mut self.node, &self.shared).run(&mut reader)?;
                self.standing.reached(last, false);
                Event::Loaded { generation, journal }
            }
        };
        self.own(primary);
        Ok(event)
    }

    /// Opens the region on another thread. That verifies the whole state, and a member that is
    /// asked to end does not wait so long. The thread then gives the region up again.
    fn open_unless_ending(&self, options: OpenOptions) -> Result<Primary, LoadError> {
        let (session, pair) = (self.session.clone(), self.config.pair.clone());
        let (sender, opened) = sync_channel(1);
        let open = move || drop(sender.send(session.primary(&pair, &options)));
        let thread = thread::Builder::new().name("pair-open".into()).spawn(open);
        thread.map_err(|error| Error::Limit {
            reason: format!("no thread to open the region: {error}"),
        })?;
        loop {
            match opened.recv_timeout(OPEN_PATIENCE) {
                Err(RecvTimeoutError::Timeout) if self.shared.keeps_loading() => {}
                Err(RecvTimeoutError::Timeout) => return Err(LoadError::Ending),
                opened => return Ok(opened.expect("opening a region does not panic")?),
            }
        }
    }

    fn open_found(&self, found: &RegionView) -> Result<Primary, LoadError> {
        let options = open_options(&self.config);
        let Some(place) = self.place_in(found) else {
            return self.open_unless_ending(options);
        };
        // The unit may not have noticed yet that this member's own connection is gone.
        let is_own = found.owner == self.config.advertise && self.node.holds() == Some(Holds::Served);
        let options = OpenOptions {
            take_over: is_own && found.generation <= place.generation,
            ..options
        };
        // The state of another region is dropped for this one's.
        let opened = match self.standing.region == Some(found.id) {
            true => self
                .session
                .primary_holding(&self.config.pair, &options, &place, &self.standing.lineage),
            false => self.session.primary_beyond(&self.config.pair, &options, &place),
        };
        Ok(opened?)
    }

    fn open_any(&mut self) -> Result<Event, LoadError> {
        let pair = &self.config.pair;
        let found = match (self.session.describe(pair), &self.config.region) {
            (Err(Error::NoSuchRegion { .. }), Some(spec)) => {
                let made = self.session.create(pair, spec)?;
                info!(pair, region = %made.id, "made the pair's region");
                made
            }
            (found, _) => {
                let found = found?;
                let is_known = [self.standing.found, self.expected()].contains(&Some(found.id));
                if !is_known {
                    // Another member created the region meanwhile: check it like any region that is
                    // found.
                    return Err(Error::RegionExists { region: pair.clone() }.into());
                }
                found
            }
        };
        let options = open_options(&self.config);
        if let Some(place) = self.place_in(&found) {
            let options = OpenOptions {
                take_over: true,
                ..options
            };
            let lineage = &self.standing.lineage;
            let primary = self.session.primary_holding(pair, &options, &place, lineage)?;
            if primary.found(lineage) == Relation::Forked && !self.node.is_told() {
                return Ok(self.forked(&self.orders()));
            }
            warn!(
                pair,
                region = %found.id,
                generation = primary.generation(),
                "the state in this member's memory is written to the region"
            );
            return Ok(self.own_behind(primary));
        }
        let primary = self.open_unless_ending(options)?;
        let (reader, contents) = self.survey_own(&primary, Need::Nothing)?;
        self.own_with(primary, reader, contents)
    }

    /// The position of this member's state. The next generation in the region that was found must
    /// be above it.
    fn place_in(&self, found: &RegionView) -> Option<outlive::status::Place> {
        self.node.holds()?;
        Some(outlive::status::Place {
            region: found.id,
            generation: self.standing.place.generation.max(self.standing.generation),
            sequence: self.standing.place.sequence,
        })
    }

    /// The region that this member belongs to.
    fn expected(&self) -> Option<RegionId> {
        let remembered = || {
            self.belonging
                .as_ref()
                .and_then(super::belonging::Belonging::region)
        };
        self.standing.region.or_else(remembered)
    }

    /// Checks that the region is the expected one and not older than its last known generation.
    fn check_found(&mut self, found: &RegionView, orders: &MemberOrders) -> Result<(), Event> {
        let expected = self.expected();
        if self.standing.accepted == Some(found.id) && expected != Some(found.id) {
            return Ok(());
        }
        if let Some(expected) = expected.filter(|expected| *expected != found.id) {
            self.standing.found = Some(found.id);
            let is_empty = self.is_empty(found)?;
            let mine = self.standing.place.generation;
            let is_pairs = orders.newest.as_ref().is_some_and(|(newest, _)| {
                newest.served && newest.place.region == found.id && newest.place.generation > mine
            });
            let why = format!(
                "it belongs to region {expected}{}, and the region of that name on unit {} is another one, {}",
                self.of_unit(),
                or_unknown(&orders.unit),
                found.id
            );
            return Err(self.missing(Found::Another { is_empty, is_pairs }, why, orders));
        }
        // A member that rehomes the pair creates the region before it owns it. A new member that
        // got in between would serve an empty state.
        if let (None, Some((newest, address))) = (expected, &orders.newest)
            && newest.place.region != found.id
            && self.is_empty(found)?
        {
            self.standing.found = Some(found.id);
            let why = format!("the pair's region is new and empty, and {address} has its state");
            let (is_empty, is_pairs) = (true, false);
            return Err(self.missing(Found::Another { is_empty, is_pairs }, why, orders));
        }
        let known = self.known_generation(found, orders);
        if found.generation < known {
            let why = format!(
                "unit {} serves an older copy of its medium: region {} is at generation {} there, and was at {known}",
                or_unknown(&orders.unit),
                found.id,
                found.generation
            );
            return Err(self.missing(Found::Older, why, orders));
        }
        Ok(())
    }

    /// The highest generation of the pair's region that this member has seen or heard of.
    fn known_generation(&self, found: &RegionView, orders: &MemberOrders) -> u64 {
        let remembered = self.belonging.as_ref().filter(|_| self.standing.region.is_none());
        let seen = remembered.map_or(self.standing.generation, |known| known.generation);
        let heard = orders.newest.as_ref().map(|(newest, _)| newest.place);
        let heard = heard.filter(|place| place.region == found.id && self.node.holds().is_none());
        seen.max(heard.map_or(0, |place| place.generation))
    }

    /// Whether the region lacks sets of this member's state, which must then be written back.
    /// `relation` is what the region's lineage says of that state.
    fn compare(
        &mut self,
        found: &RegionView,
        sets: &[Place],
        relation: Relation,
        orders: &MemberOrders,
    ) -> Result<bool, Event> {
        let last = sets.iter().copied().max().unwrap_or_default();
        self.standing.is_ahead = relation == Relation::Lost && self.standing.region == Some(found.id);
        if yields_to_reports(self.node.holds(), self.others(orders)) {
            self.check_newest(found.id, last.sequence, orders)?;
        }
        if self.node.holds().is_none() || self.standing.region != Some(found.id) {
            return Ok(false);
        }
        if bugs::is_made("older-copy-served") {
            return Ok(false);
        }
        let facts = Facts {
            lineage: relation,
            place: self.standing.place,
            is_acknowledged: self.standing.is_acknowledged,
            holds: self.node.holds(),
            others: self.others(orders),
            most_in_flight: self.most_in_flight(),
        };
        match facts.decide(sets.iter().copied()) {
            Opening::Read => Ok(false),
            Opening::WriteBack => Ok(true),
            Opening::Lacks => Err(self.lacks(facts.place, last, orders)),
            Opening::Forked => Err(self.forked(orders)),
        }
    }

    /// Checks that the manager has listened long enough to know of members that have more than the
    /// region. The unit may have come back with an older copy of its medium.
    fn check_heard(&self, orders: &MemberOrders) -> Result<(), Event> {
        if !self.others(orders).may_be_unheard() {
            return Ok(());
        }
        Err(Event::OpenFailed {
            why: "other members may not have been heard of yet".into(),
            fatal: false,
        })
    }

    /// Checks that no member reports a committed set behind `last`, the region's last one.
    /// Sequences rise across generations. A backup may have read a few that never were committed.
    fn check_newest(&self, region: RegionId, last: u64, orders: &MemberOrders) -> Result<(), Event> {
        match &orders.newest {
            Some((newest, address))
                if newest.place.region == region
                    && newest.place.sequence > last
                    && (newest.served || self.were_committed(newest.place.sequence - last)) =>
            {
                let why = format!(
                    "the unit has sets of the pair's region up to {last}, and {address} has them up to {}",
                    newest.place.sequence
                );
                Err(self.missing(Found::Older, why, orders))
            }
            _ => Ok(()),
        }
    }

    /// Whether this many sets are too many to have been in flight when the unit became unreachable.
    fn were_committed(&self, sets: u64) -> bool {
        sets > self.most_in_flight()
    }

    fn most_in_flight(&self) -> u64 {
        2 * self.config.flow.batches_in_flight as u64 + MORE_IN_FLIGHT
    }

    fn is_empty(&self, found: &RegionView) -> Result<bool, LoadError> {
        if found.generation == 0 {
            return Ok(true);
        }
        let mut reader = self.session.backup(&self.config.pair)?;
        Ok(Contents::of(&mut reader, Need::Places, &self.shared)?
            .places()
            .is_empty())
    }

    fn others(&self, orders: &MemberOrders) -> Others {
        let mine = self.standing.held(self.node.holds());
        let newest = orders.newest.as_ref().map(|(held, _)| age(held));
        Others {
            are_newer: match self.node.holds() > Some(Holds::Followed) {
                // No backup has more commits of a generation than its primary.
                true => newest.map(|age| age.0) > mine.map(|mine| mine.place.generation),
                false => newest > mine.as_ref().map(age),
            },
            heard_for_ms: orders
                .listening
                .map(|listening| u64::try_from(listening.as_millis()).unwrap_or(u64::MAX)),
        }
    }

    /// What the manager knows of the other members.
    fn orders(&self) -> MemberOrders {
        let asked = self
            .session
            .ask_members(&self.config.pair, &self.shared.membership.id());
        let is_unheard = matches!(asked, Err(Error::Unreachable { .. }));
        // A member without the right to see the region learns nothing about the others either.
        let mut orders = asked.unwrap_or_default();
        if is_unheard {
            orders.listening = Some(Duration::ZERO);
        }
        orders
    }

    /// As [`orders`](Self::orders), but waits until a new manager knows all members.
    /// A member that gave up its takeover instead would wait as long, and then read everything.
    fn orders_once_heard(&self) -> MemberOrders {
        let orders = self.orders();
        // Zero means that no manager has answered.
        let listening = orders.listening.filter(|time| !time.is_zero());
        let Some(left) = listening.and_then(|time| outlive::timing::REPORT_OVERDUE.checked_sub(time)) else {
            return orders;
        };
        std::thread::sleep(left);
        self.orders()
    }

    fn follow_with(&mut self, backup: Backup) {
        self.abandon();
        self.link = Link::Backup(Box::new(backup));
        self.has_caught_up = false;
        self.shared.membership.has_followed();
    }
}
