//! The turn, which exactly one simulated thread has at any time. This module connects real threads
//! to the scheduler.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI32, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::failure::Failure;
use super::scheduler::{Awaits, Cause, Descriptors, Scheduler, ThreadNumber};
use super::{interpose, real};

/// Number of writes to descriptors by simulated threads.
static WRITES: AtomicU64 = AtomicU64::new(0);
static MACHINE: Mutex<Option<Machine>> = Mutex::new(None);
static ENDED: Condvar = Condvar::new();

thread_local! {
    /// The run and number of this thread; `None` if it is not simulated.
    static ME: Cell<Option<Me>> = const { Cell::new(None) };
    /// Whether the thread is in the machine's own code, whose system calls are real.
    static INSIDE: Cell<bool> = const { Cell::new(false) };
}

#[derive(Clone, Copy)]
struct Me {
    run: u64,
    number: ThreadNumber,
}

pub(super) struct Machine {
    run: u64,
    pub(super) scheduler: Scheduler,
    gates: Vec<Arc<Gate>>,
    /// The threads' numbers by their handles, until they are joined.
    pub(super) handles: BTreeMap<usize, ThreadNumber>,
    /// If set, the next thread that the running thread starts is the main thread of this process.
    pub(super) begins_in: Option<usize>,
    pub(super) end: Option<Result<(), Failure>>,
    pub(super) traced: bool,
}

/// Where a thread sleeps until it gets its turn.
#[derive(Default)]
pub(super) struct Gate {
    turn: AtomicU32,
    os_thread: AtomicI32,
}

const NO_TURN: u32 = 0;
const TURN: u32 = 1;
const TURN_BY_TIME: u32 = 2;

impl Gate {
    fn open(&self, cause: Cause) {
        let turn = match cause {
            Cause::Woken => TURN,
            Cause::TimedOut => TURN_BY_TIME,
        };
        self.turn.store(turn, Ordering::Release);
        real::wake(&self.turn);
    }

    fn pass(&self) -> Cause {
        loop {
            match self.turn.swap(NO_TURN, Ordering::Acquire) {
                TURN => return Cause::Woken,
                TURN_BY_TIME => return Cause::TimedOut,
                _ => real::wait_on(&self.turn, NO_TURN),
            }
        }
    }
}

/// Access to the machine, for the thread that has the turn.
pub(super) struct Entered {
    me: Me,
    guard: Option<MutexGuard<'static, Option<Machine>>>,
}

/// Whether the calling thread is simulated and outside the machine's own code.
pub(super) fn simulated() -> bool {
    ME.get().is_some() && !INSIDE.get()
}

/// Gives a simulated thread access to the machine. If the run is over, the thread stops here
/// forever.
pub(super) fn enter() -> Option<Entered> {
    enter_or(|| {})
}

/// As [`enter`], but a thread whose run is over calls `last` before it stops.
pub(super) fn enter_or(last: impl FnOnce()) -> Option<Entered> {
    let me = ME.get()?;
    if INSIDE.replace(true) {
        return None;
    }
    let mut guard = MACHINE.lock().unwrap_or_else(PoisonError::into_inner);
    match guard.as_mut() {
        Some(machine) if machine.run == me.run && machine.end.is_none() => machine.scheduler.calls += 1,
        _ => {
            drop(guard);
            last();
            freeze();
        }
    }
    Some(Entered {
        me,
        guard: Some(guard),
    })
}

impl Entered {
    pub(super) fn machine(&mut self) -> &mut Machine {
        let machine = self.guard.as_mut().and_then(|guard| guard.as_mut());
        machine.expect("the machine is there while a thread has entered it")
    }

    pub(super) fn scheduler(&mut self) -> &mut Scheduler {
        &mut self.machine().scheduler
    }

    /// Lets another thread run in some cases, which the seed chooses.
    pub(super) fn maybe_give_way(mut self) {
        let scheduler = self.scheduler();
        if scheduler.others_could_run() && scheduler.chance.preempts() {
            self.give_way();
        }
    }

    /// Lets the seed choose the next thread, which may be the calling one.
    pub(super) fn give_way(mut self) {
        self.scheduler().give_way();
        self.switch();
    }

    /// Waits for an event or the deadline.
    pub(super) fn block(mut self, awaits: Awaits, deadline_ns: Option<u64>) -> Cause {
        self.scheduler().block(awaits, deadline_ns);
        self.switch()
    }

    /// Passes the turn on, and returns when the thread has it again.
    fn switch(mut self) -> Cause {
        let number = self.me.number;
        match self.hand_on() {
            Handed::Back(cause) => cause,
            Handed::To(next, cause) => {
                let mine = self.machine().gates[number].clone();
                self.guard = None;
                next.open(cause);
                mine.pass()
            }
            Handed::Over => {
                self.guard = None;
                freeze();
            }
        }
    }

    fn hand_on(&mut self) -> Handed {
        let number = self.me.number;
        let machine = self.machine();
        match machine.scheduler.pick(&Outside) {
            Ok((next, cause)) if next == number => Handed::Back(cause),
            Ok((next, cause)) => Handed::To(machine.gates[next].clone(), cause),
            Err(failure) => {
                let named = failure.named(|number| machine.thread_name(number));
                self.end(Err(named));
                Handed::Over
            }
        }
    }

    /// Ends the run. The calling thread continues until its next call to the machine.
    pub(super) fn end(&mut self, how: Result<(), Failure>) {
        self.machine().end.get_or_insert(how);
        ENDED.notify_all();
    }

    /// Ends the run and stops the calling thread.
    pub(super) fn end_run(mut self, how: Result<(), Failure>) -> ! {
        self.end(how);
        self.guard = None;
        freeze()
    }
}

impl Drop for Entered {
    fn drop(&mut self) {
        self.guard = None;
        INSIDE.set(false);
    }
}

enum Handed {
    Back(Cause),
    To(Arc<Gate>, Cause),
    Over,
}

struct Outside;

impl Descriptors for Outside {
    fn writes(&self) -> u64 {
        WRITES.load(Ordering::Relaxed)
    }

    fn readable(&self, descriptors: &[i32]) -> Vec<bool> {
        interpose::readable(descriptors)
    }
}

/// Stops the calling thread forever. The thread must not hold any lock of the machine.
fn freeze() -> ! {
    static NEVER: AtomicU32 = AtomicU32::new(0);
    INSIDE.set(true);
    loop {
        real::wait_on(&NEVER, 0);
    }
}

/// Records that a simulated thread has written to a descriptor.
pub(super) fn note_write() {
    WRITES.fetch_add(1, Ordering::Relaxed);
}

/// A simulated thread that is about to start.
pub(super) struct Birth {
    me: Me,
    gate: Arc<Gate>,
}

impl Birth {
    pub(super) fn number(&self) -> ThreadNumber {
        self.me.number
    }

    /// Makes the calling thread this simulated thread, and waits for its first turn.
    pub(super) fn adopt(self) {
        self.adopt_running();
        INSIDE.set(true);
        self.gate.pass();
        INSIDE.set(false);
    }

    fn adopt_running(&self) {
        self.gate.os_thread.store(real::os_thread(), Ordering::Relaxed);
        ME.set(Some(self.me));
    }
}

/// Registers a thread that the calling thread is about to start; `None` if the caller is not
/// simulated.
pub(super) fn birth() -> Option<Birth> {
    let mut entered = enter()?;
    let machine = entered.machine();
    let host = machine.begins_in.take();
    let host = host.unwrap_or_else(|| machine.scheduler.host_of_next_thread());
    let number = machine.scheduler.add_thread(host);
    let gate = Arc::new(Gate::default());
    machine.gates.push(gate.clone());
    Some(Birth {
        me: Me {
            run: machine.run,
            number,
        },
        gate,
    })
}

/// Ends the calling thread's simulation and passes the turn on.
pub(super) fn thread_ends() {
    let Some(mut entered) = enter() else { return };
    entered.scheduler().end_thread();
    if let Handed::To(next, cause) = entered.hand_on() {
        entered.guard = None;
        next.open(cause);
    }
    drop(entered);
    ME.set(None);
}

/// Sets up a run. Its main thread must call [`begin`].
pub(super) fn set_up(run: u64, scheduler: Scheduler, traced: bool) -> Birth {
    let gate = Arc::new(Gate::default());
    let machine = Machine {
        run,
        scheduler,
        gates: vec![gate.clone()],
        handles: BTreeMap::new(),
        begins_in: None,
        end: None,
        traced,
    };
    *MACHINE.lock().unwrap_or_else(PoisonError::into_inner) = Some(machine);
    Birth {
        me: Me { run, number: 0 },
        gate,
    }
}

/// Makes the calling thread the run's first thread, which has the turn.
pub(super) fn begin(birth: &Birth) {
    birth.adopt_running();
}

/// Waits in real time until the run is over, and returns the machine.
pub(super) fn await_end(stall: Duration) -> Machine {
    let mut guard = MACHINE.lock().unwrap_or_else(PoisonError::into_inner);
    let (mut calls, mut quiet) = (0, Duration::ZERO);
    let look = (stall / 4).max(Duration::from_millis(10));
    loop {
        if let Some(machine) = guard.as_mut() {
            if machine.end.is_some() {
                break;
            }
            if quiet >= stall {
                let running = machine.scheduler.running;
                let thread = machine.thread_name(running);
                machine.end = Some(Err(Failure::Stuck { thread, real: quiet }));
                break;
            }
        }
        let (woken, result) = ENDED
            .wait_timeout(guard, look)
            .unwrap_or_else(PoisonError::into_inner);
        guard = woken;
        let now = guard.as_ref().map_or(0, |machine| machine.scheduler.calls);
        quiet = if result.timed_out() && now == calls {
            quiet + look
        } else {
            Duration::ZERO
        };
        calls = now;
    }
    guard.take().expect("no other thread takes the machine")
}

impl Machine {
    /// A thread's name as the system knows it, which has at most 15 characters.
    pub(super) fn thread_name(&self, number: ThreadNumber) -> String {
        let os_thread = self.gates[number].os_thread.load(Ordering::Relaxed);
        let name = std::fs::read_to_string(format!("/proc/self/task/{os_thread}/comm"));
        name.map_or_else(|_| format!("thread {number}"), |name| name.trim_end().to_owned())
    }
}
