//! A mirror is resynced piece by piece, while the owner appends sets, saves snapshots and reuses
//! the journal. When may a view name it in sync (rule R5)?
//!
//! The resynced mirror gets every write of the owner, in order, but may be any time behind. The
//! lead is the mirror that is in sync. For each piece the owner
//! 1. compares the checksums of both mirrors, taken at the same point of its stream of writes,
//! 2. if they differ, reads the piece from the lead,
//! 3. applies to these bytes each write that it posts to the piece from then on,
//! 4. writes the result to the resynced mirror, and compares again.
//!
//! Step 3 and the second comparison protect twice: either is enough. The owner relies on step 3,
//! without which a resync might never end under constant load, and only checks what it has written.
//!
//! Simplified: the owner waits for each of its own writes. Its death and its views are in
//! [`views`](crate::views).

use crate::case::{Case, Size};
use crate::search::Model;

/// Each slot has a payload and a seal, the journal has room for two sets. A piece is two cells.
const NAMES: [&str; 3] = ["slot 0", "slot 1", "the journal"];
const JOURNAL: usize = 4;
const ROOM: u8 = 2;
const CELLS: usize = 6;
const PIECES: usize = 3;
/// Writes that the resynced mirror may be behind.
const QUEUE: usize = 3;

type Piece = [u8; 2];

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Write {
    Cell(u8, u8),
    /// A piece from the lead.
    Piece(u8, Piece),
}

/// The owner's write that is not acknowledged yet.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Pending {
    Nothing,
    Set,
    Snapshot,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct State {
    lead: [u8; CELLS],
    /// What the resynced mirror has completed, which means persistent.
    mirror: [u8; CELLS],
    /// The writes that it has not completed.
    queue: [Option<Write>; QUEUE],
    /// The number of the next set.
    next: u8,
    /// The first set after the newest verified snapshot.
    tail: u8,
    /// The progress of a snapshot, its slot, and the first set after it.
    saving: (u8, u8, u8),
    pending: Pending,
    /// The resynced mirror gets every write.
    joined: bool,
    /// This many pieces were found equal, one after the other.
    equal: u8,
    /// The next piece, as read from the lead.
    read: Option<Piece>,
    in_sync: bool,
    disconnects: u8,
}

#[derive(Clone, Copy)]
enum Step {
    Append,
    Save,
    Acknowledge,
    Join,
    Compare,
    Repair,
    Complete,
    Disconnect,
    Name,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Bug {
    /// Pieces stay equal for the owner although the mirror was unreachable.
    JoinsWithGap,
    /// The mirror gets new writes only when it is named.
    NamedBeforeJoined,
    /// The mirror is named before it has completed what was acknowledged.
    NamedBeforeComplete,
}

#[derive(Clone, Copy)]
struct Resyncing {
    sets: u8,
    applies_later_writes: bool,
    compares_again: bool,
    bug: Option<Bug>,
}

pub(crate) fn cases() -> Vec<Case> {
    let model = |sets, applies_later_writes, compares_again, bug| Resyncing {
        sets,
        applies_later_writes,
        compares_again,
        bug,
    };
    let bug = |name, bug| Case::caught(name, model(5, true, true, Some(bug)));
    let stale = model(5, false, false, None);
    vec![
        Case::holds(
            "mending: 5 sets, snapshots",
            Size::Large,
            model(5, true, true, None),
        ),
        Case::holds(
            "mending: 6 sets, snapshots",
            Size::Large,
            model(6, true, true, None),
        ),
        Case::holds(
            "mending: no second comparison",
            Size::Small,
            model(5, true, false, None),
        ),
        Case::holds(
            "mending: no later writes",
            Size::Large,
            model(5, false, true, None),
        ),
        Case::caught("mending: mend-without-later-writes", stale),
        bug("mending: join-with-a-gap", Bug::JoinsWithGap),
        bug("mending: named-before-joined", Bug::NamedBeforeJoined),
        bug("mending: named-before-complete", Bug::NamedBeforeComplete),
    ]
}

impl Resyncing {
    fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    /// The owner writes a cell.
    fn write(&self, after: &mut State, cell: usize, value: u8, pending: Pending) -> bool {
        after.lead[cell] = value;
        after.pending = pending;
        if self.applies_later_writes
            && cell / 2 == usize::from(after.equal)
            && let Some(piece) = &mut after.read
        {
            piece[cell % 2] = value;
        }
        let is_sent = after.in_sync || (after.joined && !self.has(Bug::NamedBeforeJoined));
        !is_sent || post(after, Write::Cell(cell as u8, value))
    }

    fn steps_of_owner(&self, now: &State, visit: &mut dyn FnMut(Step, State)) {
        let mut after = *now;
        if now.pending != Pending::Nothing {
            after.pending = Pending::Nothing;
            if !now.in_sync || now.queue[0].is_none() {
                visit(Step::Acknowledge, after);
            }
            return;
        }
        if now.next < now.tail + ROOM && now.next <= self.sets {
            let mut after = *now;
            after.next += 1;
            let cell = JOURNAL + usize::from(now.next % ROOM);
            if self.write(&mut after, cell, now.next, Pending::Set) {
                visit(Step::Append, after);
            }
        }
        let (progress, slot, before) = now.saving;
        let mut after = *now;
        after.saving.0 += 1;
        let seal = |slot: u8| usize::from(slot) * 2 + 1;
        let is_possible = match progress {
            0 if now.tail < now.next => {
                // Never over the newest snapshot.
                let slot = u8::from(now.lead[seal(0)] > now.lead[seal(1)]);
                after.saving = (1, slot, now.next);
                self.write(&mut after, seal(slot), 0, Pending::Snapshot)
            }
            1 => self.write(&mut after, seal(slot) - 1, before, Pending::Snapshot),
            2 => self.write(&mut after, seal(slot), before, Pending::Snapshot),
            3 => {
                after.tail = before;
                after.saving = (0, 0, 0);
                true
            }
            _ => false,
        };
        if is_possible {
            visit(Step::Save, after);
        }
    }

    fn resync_steps(&self, now: &State, visit: &mut dyn FnMut(Step, State)) {
        if !now.joined {
            visit(Step::Join, State { joined: true, ..*now });
            return;
        }
        if now.disconnects > 0 {
            // Any number of the writes on their way may have arrived.
            for arrived in 0..=now.queue.iter().flatten().count() {
                let mut after = *now;
                after.mirror = with_writes(now, arrived);
                after.queue = [None; QUEUE];
                (after.joined, after.read) = (false, None);
                after.disconnects -= 1;
                if !self.has(Bug::JoinsWithGap) {
                    after.equal = 0;
                }
                visit(Step::Disconnect, after);
            }
        }
        let at = usize::from(now.equal);
        if at == PIECES {
            // R5: the mirror has completed everything but the write that is not acknowledged.
            let is_complete = match now.queue {
                [None, ..] => true,
                [Some(Write::Cell(..)), None, ..] => now.pending != Pending::Nothing,
                _ => false,
            };
            if is_complete || self.has(Bug::NamedBeforeComplete) {
                let mut after = *now;
                after.in_sync = true;
                visit(Step::Name, after);
            }
            return;
        }
        let mut after = State { read: None, ..*now };
        if let Some(piece) = now.read {
            after.equal += u8::from(!self.compares_again);
            if post(&mut after, Write::Piece(now.equal, piece)) {
                visit(Step::Repair, after);
            }
            return;
        }
        // Each connection carries out its operations in order, so the mirror computes its checksum
        // after all writes that are on their way.
        let mirror = with_writes(now, QUEUE);
        if now.lead[2 * at..][..2] == mirror[2 * at..][..2] {
            after.equal += 1;
        } else {
            after.read = Some([now.lead[2 * at], now.lead[2 * at + 1]]);
        }
        visit(Step::Compare, after);
    }
}

/// Sends a write to the resynced mirror, unless it is too far behind.
fn post(after: &mut State, write: Write) -> bool {
    let free = after.queue.iter_mut().find(|place| place.is_none());
    free.is_some_and(|place| {
        *place = Some(write);
        true
    })
}

/// What the resynced mirror contains after this many of the writes in its queue.
fn with_writes(now: &State, count: usize) -> [u8; CELLS] {
    let mut cells = now.mirror;
    for write in now.queue.iter().flatten().take(count) {
        match write {
            Write::Cell(cell, value) => cells[usize::from(*cell)] = *value,
            Write::Piece(piece, bytes) => cells[2 * usize::from(*piece)..][..2].copy_from_slice(bytes),
        }
    }
    cells
}

/// Recovery: the newest whole snapshot, and the sets that follow. Returns the first missing set.
fn recover(cells: &[u8; CELLS]) -> u8 {
    let snapshots = [&cells[0..2], &cells[2..4]];
    let whole = snapshots.into_iter().filter(|slot| slot[0] == slot[1]);
    let mut next = whole.map(|slot| slot[1]).max().unwrap_or(0);
    while next > 0 && cells[JOURNAL + usize::from(next % ROOM)] == next {
        next += 1;
    }
    next
}

impl Model for Resyncing {
    type State = State;
    type Step = Step;

    fn start(&self) -> State {
        State {
            // A snapshot before set 3, and set 3.
            lead: [3, 3, 0, 0, 0, 3],
            // An older snapshot, and set 2.
            mirror: [0, 0, 1, 1, 2, 1],
            queue: [None; QUEUE],
            next: 4,
            tail: 3,
            saving: (0, 0, 0),
            pending: Pending::Nothing,
            joined: false,
            equal: 0,
            read: None,
            in_sync: false,
            disconnects: 1,
        }
    }

    fn steps(&self, now: &State, visit: &mut dyn FnMut(Step, State)) {
        self.steps_of_owner(now, visit);
        if !now.in_sync {
            self.resync_steps(now, visit);
        }
        if now.queue[0].is_some() {
            let mut after = *now;
            after.mirror = with_writes(now, 1);
            after.queue.rotate_left(1);
            after.queue[QUEUE - 1] = None;
            visit(Step::Complete, after);
        }
    }

    fn violation(&self, now: &State) -> Option<String> {
        let acknowledged = now.next - 1 - u8::from(now.pending == Pending::Set);
        let missing = recover(&now.mirror);
        if now.in_sync && missing <= acknowledged {
            return Some(format!(
                "the mirror is in sync and lacks set {missing}, which was acknowledged"
            ));
        }
        let differs = now.in_sync && now.queue[0].is_none() && recover(&now.lead) != missing;
        differs.then(|| "both mirrors are in sync, and differ".to_owned())
    }

    fn describe(&self, now: &State, step: Step) -> String {
        let piece = NAMES.get(usize::from(now.equal)).unwrap_or(&"nothing");
        match step {
            Step::Append => format!("the owner appends set {}", now.next),
            Step::Save => [
                "the owner begins a snapshot, and clears the seal of its slot",
                "the owner writes the snapshot",
                "the owner writes the seal",
                "the owner has verified the snapshot",
            ][usize::from(now.saving.0)]
            .to_owned(),
            Step::Acknowledge => "the write is acknowledged".to_owned(),
            Step::Join => "the mirror gets every write from now on".to_owned(),
            Step::Compare => format!("the owner compares {piece} on both mirrors"),
            Step::Repair => format!("{piece}, as read from the lead, is sent to the mirror"),
            Step::Complete => "the mirror completes the next write".to_owned(),
            Step::Disconnect => "the mirror's connection breaks".to_owned(),
            Step::Name => "a view names the mirror in sync".to_owned(),
        }
    }
}
