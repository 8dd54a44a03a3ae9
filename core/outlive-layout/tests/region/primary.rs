//! A primary whose state is a list of numbers, with the states that a reader may find.

use outlive_layout::heartbeat::FLOOR_OFFSET;
use outlive_layout::set::SET_HEADER_BYTES;
use outlive_layout::{
    Geometry, Reader, Reading, Recovery, RecoveryOptions, Set, SetKind, SetPlan, Settling, Start, Wanted,
    WriteError, Writer,
};

use super::{REGION, Region};

/// Number of phases of a save. A test can stop the save after any of them.
pub(crate) const SAVE_PHASES: u8 = 6;

pub(crate) struct Primary {
    pub(crate) region: Region,
    pub(crate) writer: Writer,
    pub(crate) items: Vec<u32>,
    /// The state after each step. A recovered state must be one of them.
    pub(crate) history: Vec<Vec<u32>>,
    /// Index into the history: all steps up to this one are acknowledged.
    pub(crate) acknowledged: usize,
    /// Earlier states that may still be found until the last takeover set is committed. That set
    /// has many bytes in common with the torn set that it overwrites, so a partial write of it can
    /// complete the torn set.
    before_takeover: Vec<Vec<u32>>,
    /// Whether the takeover set must still be committed. Recovered data may only be placed until
    /// then, so nothing else is written before.
    awaits_takeover: bool,
    next_item: u32,
    generation: u64,
}

impl Primary {
    pub(crate) fn create(geometry: &Geometry) -> Self {
        let mut region = Region::new(geometry);
        let (writer, _) = take_over(&mut region, 1, Start::Everything);
        region.commit();
        let mut primary = Self {
            region,
            writer,
            items: Vec::new(),
            history: vec![Vec::new()],
            acknowledged: 0,
            before_takeover: Vec::new(),
            awaits_takeover: false,
            next_item: 1,
            generation: 1,
        };
        primary.commit();
        primary
    }

    pub(crate) fn append(&mut self, length: usize) -> Result<SetPlan, WriteError> {
        self.await_takeover();
        let payload = update_payload(self.next_item, length);
        let plan = self.writer.append(&payload, 7)?;
        self.post(&plan, &payload);
        self.items.push(self.next_item);
        self.next_item += 1;
        self.history.push(self.items.clone());
        Ok(plan)
    }

    pub(crate) fn clear(&mut self) -> Result<(), WriteError> {
        self.await_takeover();
        let plan = self.writer.clear(7)?;
        self.post(&plan, &[]);
        self.items.clear();
        self.history.push(Vec::new());
        Ok(())
    }

    pub(crate) fn commit(&mut self) {
        self.land_all();
        self.writer.journal_committed(self.writer.last_sequence());
        self.acknowledged = self.history.len() - 1;
        self.awaits_takeover = false;
    }

    fn await_takeover(&mut self) {
        if self.awaits_takeover {
            self.commit();
        }
    }

    fn land_all(&mut self) {
        self.region.commit();
        self.before_takeover.clear();
    }

    pub(crate) fn beat(&mut self) {
        self.await_takeover();
        let record = self.writer.floor_record(9).encode(REGION);
        self.region.post(FLOOR_OFFSET, &[&record]);
    }

    /// Saves a snapshot and stops after `phases` phases. `between` runs between the phases, for
    /// example to append.
    pub(crate) fn save(&mut self, phases: u8, between: &mut dyn FnMut(&mut Self)) {
        self.await_takeover();
        let payload = snapshot_payload(&self.items);
        let covers = self.history.len() - 1;
        let plan = self
            .writer
            .begin_snapshot(payload.len() as u64, 7)
            .expect("fits, and none is under way");
        let (offset, zeroes) = plan.invalidate();
        self.region.post(offset, &[&zeroes]);
        if phases == 0 {
            return;
        }
        self.land_all();
        between(self);
        for (index, piece) in payload.chunks(1000).enumerate() {
            post_at(
                &mut self.region,
                &self.writer,
                plan.payload_offset() + 1000 * index as u64,
                piece,
            );
        }
        if phases == 1 {
            return;
        }
        between(self);
        self.land_all();
        if phases == 2 {
            return;
        }
        let sealed = plan.seal(&plan.checksum().with(&payload));
        let (offset, seal) = sealed.publish();
        self.region.post(offset, &[&seal]);
        between(self);
        if phases == 3 {
            return;
        }
        self.land_all();
        self.acknowledged = self.acknowledged.max(covers);
        self.writer.snapshot_committed(&sealed);
        between(self);
        if phases == 4 {
            return;
        }
        let (from, length) = sealed.payload();
        let read = |from: u64, length: u64| {
            let mut bytes = vec![0; usize::try_from(length).expect("small")];
            for (at, part) in self.writer.map().split(from, bytes.len()) {
                bytes[part.clone()].copy_from_slice(
                    &self.region.placed[usize::try_from(at).expect("small")..][..part.len()],
                );
            }
            bytes
        };
        let back = sealed.checksum().with(&read(from, length));
        assert!(sealed.verify(&read(offset, 4096), &back));
        if phases == 5 {
            return;
        }
        self.writer.snapshot_verified(&sealed);
    }

    /// Adds a block to each slot and so many bytes to the ring. With `stops_at`, it ends while that
    /// copy of the control block is in flight.
    pub(crate) fn expand(&mut self, ring_bytes: u64, stops_at: Option<usize>) {
        self.commit();
        let now = self.writer.geometry();
        let size = self.region.placed.len() as u64 + u64::from(now.slots) * 4096 + ring_bytes;
        let plan = self
            .writer
            .plan_expansion(&Wanted::new(size, now.max_snapshot + 4096))
            .expect("room");
        self.region.grow(size);
        for (copy, (offset, bytes)) in [plan.first_control(), plan.second_control()]
            .into_iter()
            .enumerate()
        {
            self.region.post(*offset, &[bytes]);
            if stops_at == Some(copy) {
                return;
            }
            self.region.commit();
        }
        self.writer.resized(&plan);
    }

    /// A successor takes over from the placed bytes. Checks the recovered state and continues from
    /// it.
    pub(crate) fn taken_over(&mut self, start: Start<'_>) -> Recovery {
        self.generation += 1;
        let (writer, recovery) = take_over(&mut self.region, self.generation, start);
        self.writer = writer;
        self.awaits_takeover = true;
        if matches!(start, Start::Everything) {
            let found = state_of(recovery.snapshot.as_ref(), &recovery.updates);
            self.assert_allowed(&found);
            self.continue_from(found);
        }
        recovery
    }

    /// Like [`taken_over`](Self::taken_over), but by a standby backup: the unit makes everything
    /// persistent before it admits the successor.
    pub(crate) fn succeeded(&mut self, start: Start<'_>) -> Recovery {
        self.region.fence();
        self.region.commit();
        let recovery = self.taken_over(start);
        self.awaits_takeover = false;
        recovery
    }

    /// Checks that the found state contains every acknowledged step, in order, and nothing that was
    /// never written.
    pub(crate) fn assert_allowed(&self, found: &[u32]) {
        let allowed = &self.history[self.acknowledged..];
        assert!(
            allowed
                .iter()
                .chain(&self.before_takeover)
                .any(|state| state == found),
            "found {found:?}; allowed from {:?} to {:?}",
            allowed.first(),
            allowed.last()
        );
    }

    pub(crate) fn continue_from(&mut self, found: Vec<u32>) {
        self.items.clone_from(&found);
        self.before_takeover
            .extend_from_slice(&self.history[self.acknowledged..]);
        self.history = vec![found];
        self.acknowledged = 0;
    }

    pub(crate) fn read(&mut self) -> Reading {
        let length = self.region.placed.len() as u64;
        let mut reader = Reader::open(&mut self.region, REGION, length).expect("formatted");
        reader
            .read(&mut self.region, &outlive_layout::ReadOptions::default())
            .expect("not damaged")
    }

    fn post(&mut self, plan: &SetPlan, payload: &[u8]) {
        if let Some(wrap) = &plan.wrap {
            post_at(&mut self.region, &self.writer, wrap.offset, &wrap.header);
        }
        assert_eq!(plan.length, payload.len() as u64);
        let end = plan.offset + (SET_HEADER_BYTES + payload.len()) as u64;
        assert!(end <= self.writer.geometry().ring_start + self.writer.geometry().ring_len);
        post_at(
            &mut self.region,
            &self.writer,
            plan.offset,
            &[&plan.header, payload].concat(),
        );
    }
}

fn post_at(region: &mut Region, writer: &Writer, address: u64, bytes: &[u8]) {
    for (offset, part) in writer.map().split(address, bytes.len()) {
        region.post(offset, &[&bytes[part]]);
    }
}

fn take_over(region: &mut Region, generation: u64, start: Start<'_>) -> (Writer, Recovery) {
    region.fence();
    let length = region.placed.len() as u64;
    let mut reader = Reader::open(region, REGION, length).expect("formatted");
    let recovery = reader
        .recover(region, start, &RecoveryOptions::default())
        .expect("nothing is damaged");
    assert!(
        !recovery
            .findings
            .iter()
            .any(outlive_layout::Finding::is_corruption),
        "{:?}",
        recovery.findings
    );
    let (mut writer, plan) =
        Writer::resume(REGION, &recovery.point, generation, 7).expect("room in the reserve");
    writer.note_map(reader.map().clone());
    region.post(FLOOR_OFFSET, &[&writer.floor_record(7).encode(REGION)]);
    recovery.settling().for_each(|step| match step {
        Settling::Persist => region.commit(),
        Settling::Write(offset, bytes) => region.post(offset, &[bytes]),
    });
    if let Some(wrap) = &plan.wrap {
        post_at(region, &writer, wrap.offset, &wrap.header);
    }
    post_at(region, &writer, plan.offset, &plan.header);
    (writer, recovery)
}

pub(crate) fn update_payload(item: u32, length: usize) -> Vec<u8> {
    let mut payload = item.to_le_bytes().to_vec();
    payload.resize(4 + length, item.to_le_bytes()[0]);
    payload
}

pub(crate) fn snapshot_payload(items: &[u32]) -> Vec<u8> {
    items.iter().flat_map(|item| item.to_le_bytes()).collect()
}

/// The state that the sets describe. Panics if a payload differs from what was written.
pub(crate) fn state_of(snapshot: Option<&Set>, updates: &[Set]) -> Vec<u32> {
    let mut items: Vec<u32> = snapshot.map_or_else(Vec::new, |set| {
        let words = set.payload.chunks(4);
        words
            .map(|word| u32::from_le_bytes(word.try_into().expect("whole words")))
            .collect()
    });
    apply(&mut items, updates);
    items
}

pub(crate) fn apply(items: &mut Vec<u32>, sets: &[Set]) {
    for set in sets {
        match set.kind {
            SetKind::Clear => items.clear(),
            SetKind::Update => {
                let item = u32::from_le_bytes(set.payload[..4].try_into().expect("an item"));
                assert_eq!(
                    set.payload,
                    update_payload(item, set.payload.len() - 4),
                    "a torn set was served"
                );
                items.push(item);
            }
            SetKind::Snapshot | SetKind::Takeover | SetKind::Wrap => {}
        }
    }
}
