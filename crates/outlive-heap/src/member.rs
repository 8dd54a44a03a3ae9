//! Makes a heap's process a member of its service, from the open to the close.
//!
//! A commit or a load can take long. So the process posts its figures on a [`Board`], and the
//! reporter's thread never waits for the heap.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use outlive::membership::{Member, MemberOrders, Membership, Profile, Reporter, Standing};
use outlive::status::{Condition, MemberKind, MemberState};

use crate::format::GRAIN_BYTES;
use crate::recorder::lock;
use crate::rescue::Rescue;
use crate::{Error, Result};

/// The manager's count of standbys is trusted for as long as the manager trusts a report.
const COUNT_HOLDS: Duration = Duration::from_secs(3);

/// What an operator has asked of this process.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    HandOver { generation: u64 },
    Stop,
}

/// One process's membership. Dropping it waits briefly for the last report.
pub(crate) struct Seat {
    pub(crate) board: Arc<Board>,
    /// `None` for a [rank's heap](Self::unreported).
    reporter: Option<Reporter>,
}

/// See the module.
pub(crate) struct Board {
    pub(crate) membership: Membership,
    /// Each allocation changes it, so it needs no lock.
    used: AtomicUsize,
    /// The heap counts as full until its used bytes fall to this number.
    full_above: AtomicUsize,
    notes: Mutex<Notes>,
}

pub(crate) struct Notes {
    pub(crate) standing: Standing,
    /// The program has named itself, or the heap has had a standby. Otherwise it is a job.
    pub(crate) is_service: bool,
    /// If the program closed the heap now, no owner would be missing.
    pub(crate) may_finish: bool,
    /// The heap is below its largest size.
    pub(crate) may_grow: bool,
    /// Nothing is known that would keep its region from growing.
    pub(crate) has_room: bool,
    /// Names the migration that the owner must finish before it serves.
    pub(crate) migration: Option<String>,
    /// Why a root or a commit was refused. A program that ends before its next commit has failed.
    pub(crate) mistake: Option<String>,
    /// Why the last allocation was refused.
    obstacle: String,
    order: Option<Order>,
    standbys: Option<(u32, Instant)>,
}

impl Seat {
    /// Begins to report what the `board` says, under the label with which the region is opened.
    pub(crate) fn take(board: Arc<Board>, rescue: &Rescue, is_service: bool) -> Result<Self> {
        board.notes().is_service |= is_service;
        let profile = Profile::new(&rescue.name, &rescue.open.owner, MemberKind::Heap);
        let reported = Reported {
            board: Arc::clone(&board),
            generation: 0,
        };
        board.membership.report_now();
        let reporter = Reporter::start(&rescue.session, profile, &board.membership, reported);
        let reporter = Some(reporter.map_err(Error::system("start a thread"))?);
        // This waits for the first orders, so that an attempt without a timeout can succeed.
        let _ = board.membership.may_open();
        Ok(Self { board, reporter })
    }

    /// For a rank's heap, which is no service and takes no orders.
    pub(crate) fn unreported() -> Self {
        Self {
            board: Board::new(Duration::ZERO).into(),
            reporter: None,
        }
    }

    /// Ends the membership, and waits briefly until the manager knows `why`.
    pub(crate) fn report_failure(&self, why: &str) {
        self.board.leave(Some(why));
        if let Some(reporter) = &self.reporter {
            reporter.leave(Some(why));
        }
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        let mut notes = self.board.notes();
        let failure = match std::thread::panicking() {
            true => "its program has panicked".to_owned(),
            false => notes.mistake.take().unwrap_or_else(|| notes.standing.why.clone()),
        };
        if failure.is_empty() && notes.may_finish {
            notes.standing.conditions.push(Condition::Finished);
        }
        drop(notes);
        if let Some(reporter) = &self.reporter {
            reporter.leave(Some(&failure));
        }
    }
}

impl Board {
    pub(crate) fn new(follow_every: Duration) -> Self {
        Self {
            membership: Membership::new(follow_every),
            used: 0.into(),
            full_above: usize::MAX.into(),
            notes: Mutex::new(Notes {
                standing: Standing::new(MemberState::Starting, 0),
                is_service: false,
                may_finish: false,
                may_grow: false,
                has_room: true,
                migration: None,
                mistake: None,
                obstacle: String::new(),
                order: None,
                standbys: None,
            }),
        }
    }

    pub(crate) fn notes(&self) -> MutexGuard<'_, Notes> {
        lock(&self.notes)
    }

    /// Says what the process does now. A change is reported immediately.
    pub(crate) fn post(&self, state: MemberState, generation: u64) -> MutexGuard<'_, Notes> {
        let mut notes = self.notes();
        if (notes.standing.state, notes.standing.generation) != (state, generation) {
            (notes.standing.state, notes.standing.generation) = (state, generation);
            notes.is_service |= state == MemberState::Backup;
            if state == MemberState::Primary {
                self.membership.has_begun_to_serve(generation);
            }
            self.membership.report_now();
        }
        notes.standing.why.clear();
        notes
    }

    pub(crate) fn post_used(&self, used: usize) {
        self.used.store(used, Relaxed);
        if used <= self.full_above.load(Relaxed) {
            self.full_above.store(usize::MAX, Relaxed);
        }
    }

    pub(crate) fn post_size(&self, size: usize) {
        self.notes().standing.max_state_bytes = size as u64;
        self.full_above.store(usize::MAX, Relaxed);
    }

    /// The heap is full until it grows, or the program frees what it `wanted` or half of its data.
    /// A request that is far larger than those data does not make the heap a full one.
    pub(crate) fn post_refusal(&self, wanted: usize, obstacle: &str) {
        let used = self.used.load(Relaxed);
        if wanted / 2 <= used {
            obstacle.clone_into(&mut self.notes().obstacle);
            self.full_above.store(used - wanted.max(1).min(used / 2), Relaxed);
        }
    }

    /// The least size after the next growth, if the heap is half full and may grow.
    pub(crate) fn next_size(&self) -> Option<usize> {
        let notes = self.notes();
        let size = usize::try_from(notes.standing.max_state_bytes).ok()?;
        (notes.may_grow && self.used.load(Relaxed) > size / 2).then_some(size + GRAIN_BYTES)
    }

    pub(crate) fn is_full(&self) -> bool {
        self.full_above.load(Relaxed) < usize::MAX
    }

    pub(crate) fn order(&self) -> Option<Order> {
        self.notes().order
    }

    pub(crate) fn standbys(&self) -> Option<u32> {
        let (count, at) = self.notes().standbys?;
        (at.elapsed() < COUNT_HOLDS).then_some(count)
    }

    /// Ends the membership before the program closes the heap: on an order, or after a `failure`.
    pub(crate) fn leave(&self, failure: Option<&str>) {
        self.notes().may_finish = false;
        self.membership.resign(failure);
    }
}

/// The process, as the reporter's thread sees it.
struct Reported {
    board: Arc<Board>,
    /// The generation in the last report, which an order to hand over means.
    generation: u64,
}

impl Member for Reported {
    fn standing(&mut self, _is_last: bool) -> Option<Standing> {
        let notes = self.board.notes();
        let mut standing = notes.standing.clone();
        self.generation = standing.generation;
        standing.state_bytes = self.board.used.load(Relaxed) as u64;
        if self.board.is_full() {
            standing.conditions.push(Condition::Full);
            standing.warning = format!("its heap cannot grow: {}", notes.obstacle);
        } else if notes.may_grow && notes.has_room {
            standing.conditions.push(Condition::CanGrow);
        }
        standing
            .conditions
            .extend((!notes.is_service).then_some(Condition::Job));
        Some(standing)
    }

    fn obey(&mut self, orders: &MemberOrders) {
        let mut notes = self.board.notes();
        notes.standbys = Some((orders.backups, Instant::now()));
        notes.is_service |= orders.backups > 0;
        if orders.stop {
            notes.order = Some(Order::Stop);
        } else if orders.switchover && notes.order != Some(Order::Stop) {
            notes.order = Some(Order::HandOver {
                generation: self.generation,
            });
        }
        let is_owner = notes.standing.state == MemberState::Primary;
        drop(notes);
        if orders.stop && !is_owner {
            // The program may not be in a call, and a standby has nothing to finish.
            self.board.leave(None);
        }
    }
}
