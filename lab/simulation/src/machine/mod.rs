//! A deterministic machine that runs unmodified multithreaded code.
//!
//! [`run`] runs a program whose threads, locks, conditions, channels, sleeps, clocks, random
//! numbers and tokio runtimes are the real ones. The machine decides which thread runs: exactly one
//! at a time. The seed chooses the next one wherever a thread waits, wakes another or reads a
//! clock. Time is virtual: each action takes a little time, and when all threads wait, the time
//! jumps to the next deadline. The same seed gives the same run. [`Outcome::digest`] covers every
//! decision.
//!
//! The machine replaces functions of the C library (see `interpose.rs`), so it works for Rust code
//! on std and tokio, on Linux with glibc. It does not simulate:
//! - sockets, pipes and files: their calls go to the system and block the whole machine;
//! - system calls that are made without the C library;
//! - memory ordering between processors, since threads never run at the same time;
//! - hosts with several processors, so code that spins only on those does not run.
//!
//! A thread loses its turn only in a call to the machine, never between two instructions. Taking an
//! uncontended lock is no such call. Another compiler, dependency or architecture may change the
//! run of a seed.
//!
//! A program is divided into processes. Each is a group of threads with its own clocks, and can be
//! killed, stopped and continued. A killed thread stops where it last lost its turn, and drops
//! nothing. So a lock that processes share must not be held at such a point, unless it is held in
//! [`uninterrupted`].
//!
//! After a run, the remaining threads stay stopped forever, and statics keep their values. A run
//! that must be repeatable needs its own process of the operating system.

mod calls;
mod chance;
mod failure;
mod interpose;
mod log;
mod process;
mod real;
mod scheduler;
mod turn;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Once, PoisonError};
use std::thread;
use std::time::Duration;

pub use failure::Failure;
use scheduler::{Awaits, Scheduler};
use turn::Entered;

/// If this variable is set, every line given to [`trace`] is printed on standard error. If it is
/// `turns`, each turn is printed as well, with the digest so far. The first line that differs shows
/// where two runs of a seed diverge.
pub const TRACE_VARIABLE: &str = "OUTLIVE_TRACE";

/// The settings of a run.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Options {
    /// Decides everything that is random.
    pub seed: u64,
    /// Limit of virtual time. A longer run fails.
    pub limit: Duration,
    /// A run fails if no thread calls the machine for this long, in real time.
    pub stall: Duration,
    /// The processor to run on. The default is the caller's current one.
    pub processor: Option<usize>,
}

impl Options {
    /// The defaults: a limit of one hour of virtual time, and one minute without a call to the
    /// machine.
    pub fn new(seed: u64) -> Self {
        Self {
            seed,
            limit: Duration::from_secs(3600),
            stall: Duration::from_secs(60),
            processor: None,
        }
    }

    /// Sets the limit of virtual time.
    #[must_use]
    pub fn limit(self, limit: Duration) -> Self {
        Self { limit, ..self }
    }
}

/// The result of a run.
#[derive(Debug)]
#[must_use]
pub struct Outcome<T> {
    /// The value that the main thread returned, or the reason why there is none.
    pub result: Result<T, Failure>,
    /// Covers every decision of the machine and every line given to [`trace`].
    pub digest: u64,
    /// Length of the run in virtual time.
    pub elapsed: Duration,
    /// How often the turn passed to another thread.
    pub switches: u64,
}

/// One simulated process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Process(u32);

impl Process {
    fn index(self) -> usize {
        self.0 as usize
    }
}

/// Runs `main` as the main thread of the first process. All threads that it starts belong to the
/// machine. The run ends when `main` returns. Only one run is possible at a time: a second call
/// from another thread waits.
///
/// # Panics
/// If it is called within a run, or the thread cannot be started.
pub fn run<T: Send + 'static>(options: Options, main: impl FnOnce() -> T + Send + 'static) -> Outcome<T> {
    static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
    static RUNS: AtomicU64 = AtomicU64::new(1);
    assert!(!turn::simulated(), "a run cannot be started from within a run");
    assert_ne!(
        interpose::defined(),
        0,
        "the machine's functions are part of the program"
    );
    let _alone = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    fail_runs_on_panics();
    real::stay_on(options.processor.unwrap_or_else(real::processor));
    let limit_ns = u64::try_from(options.limit.as_nanos()).unwrap_or(u64::MAX);
    let mut scheduler = Scheduler::new(options.seed, limit_ns, "main");
    let traced = std::env::var_os(TRACE_VARIABLE);
    log::begin(traced.is_some());
    scheduler.told = traced.as_ref().is_some_and(|what| what == "turns");
    let first = turn::set_up(RUNS.fetch_add(1, Ordering::Relaxed), scheduler, traced.is_some());
    let value = Arc::new(Mutex::new(None));
    let place = value.clone();
    let body = move || {
        turn::begin(&first);
        // After a panic, the panic hook has already ended the run.
        if let Ok(value) = catch_unwind(AssertUnwindSafe(main)) {
            *place.lock().unwrap_or_else(PoisonError::into_inner) = Some(value);
        }
        if let Some(entered) = turn::enter() {
            entered.end_run(Ok(()));
        }
    };
    let _never_joined = thread::Builder::new()
        .name("main".into())
        .spawn(body)
        .expect("a thread can be started");
    let machine = turn::await_end(options.stall);
    let scheduler = machine.scheduler;
    let value = value.lock().unwrap_or_else(PoisonError::into_inner).take();
    let result = match machine.end {
        Some(Err(failure)) => Err(failure),
        _ => Ok(value.expect("a run that ended well has a value")),
    };
    Outcome {
        result,
        digest: scheduler.digest.value(),
        elapsed: process::duration(scheduler.now_ns),
        switches: scheduler.switches,
    }
}

/// Installs a panic hook that ends the run immediately when a simulated thread panics.
fn fail_runs_on_panics() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let usual = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            let Some(mut entered) = turn::enter() else {
                return usual(panic);
            };
            let failure = Failure::Panicked {
                process: entered.scheduler().host().name.clone(),
                thread: thread::current().name().unwrap_or("without a name").to_owned(),
                message: match panic.location() {
                    Some(place) => format!("{} ({place})", panic.payload_as_str().unwrap_or("no text")),
                    None => panic.payload_as_str().unwrap_or("no text").to_owned(),
                },
            };
            // Do not stop the thread here, since it must release the hook's lock. It stops at its
            // next call to the machine.
            entered.end(Err(failure));
        }));
    });
}

fn machine() -> Entered {
    turn::enter().expect("only threads of a run may ask the machine")
}

/// Starts a process whose main thread runs `body`. Threads that it starts belong to the process,
/// and all of them end when `body` returns.
///
/// # Panics
/// Outside of a run, or if the thread cannot be started.
pub fn start(name: &str, body: impl FnOnce() + Send + 'static) -> Process {
    let mut entered = machine();
    let host = entered.scheduler().add_host(name.to_owned());
    entered.machine().begins_in = Some(host);
    drop(entered);
    let process = Process(u32::try_from(host).expect("there are few processes"));
    let body = move || {
        body();
        kill(process);
    };
    let _never_joined = thread::Builder::new()
        .name(name.to_owned())
        .spawn(body)
        .expect("a thread can be started");
    process
}

/// Ends a process as SIGKILL does: none of its threads runs again, and nothing is dropped. Does
/// nothing if the process has ended.
///
/// # Panics
/// Outside of a run.
pub fn kill(process: Process) {
    let mut entered = machine();
    entered.scheduler().end_host(process.index());
    go_on_if_allowed(entered);
}

/// Stops a process as SIGSTOP does, until [`resume`].
///
/// # Panics
/// Outside of a run.
pub fn pause(process: Process) {
    let mut entered = machine();
    entered.scheduler().pause(process.index(), true);
    go_on_if_allowed(entered);
}

/// Continues a stopped process as SIGCONT does.
///
/// # Panics
/// Outside of a run.
pub fn resume(process: Process) {
    machine().scheduler().pause(process.index(), false);
}

/// Stops the calling thread if its own process was killed or stopped.
fn go_on_if_allowed(mut entered: Entered) {
    if !entered.scheduler().may_go_on() {
        entered.give_way();
    }
}

/// Whether a process has ended, because it was killed or its main thread returned.
///
/// # Panics
/// Outside of a run.
pub fn ended(process: Process) -> bool {
    machine().scheduler().hosts[process.index()].ended
}

/// Waits until a process has ended.
///
/// # Panics
/// Outside of a run.
pub fn wait(process: Process) {
    let mut entered = machine();
    if !entered.scheduler().hosts[process.index()].ended {
        entered.block(Awaits::Process(process.index()), None);
    }
}

/// The process that the calling thread belongs to.
///
/// # Panics
/// Outside of a run.
pub fn current() -> Process {
    let mut entered = machine();
    let scheduler = entered.scheduler();
    Process(u32::try_from(scheduler.host_of(scheduler.running)).expect("there are few processes"))
}

/// Sets a process's wall clock to this offset from the true time.
///
/// # Panics
/// Outside of a run.
pub fn set_wall_clock(process: Process, offset_ms: i64) {
    machine().scheduler().hosts[process.index()].set_wall_offset_ms(offset_ms);
}

/// Makes a process's clocks run faster or slower by this many millionths from now on. The rate is
/// limited to between a tenth and ten times the normal one.
///
/// # Panics
/// Outside of a run.
pub fn set_rate(process: Process, ppm: i64) {
    machine().scheduler().set_rate_ppm(process.index(), ppm);
}

/// The virtual time since the run began. No process's clock shows it, and reading it takes no
/// virtual time.
///
/// # Panics
/// Outside of a run.
pub fn now() -> Duration {
    process::duration(machine().scheduler().now_ns)
}

/// A random number from the seed.
///
/// # Panics
/// Outside of a run.
pub fn random() -> u64 {
    machine().scheduler().chance.draws.u64(..)
}

/// A random number from the seed that is less than `bound`.
///
/// # Panics
/// Outside of a run, or if `bound` is 0.
pub fn below(bound: u64) -> u64 {
    machine().scheduler().chance.draws.u64(..bound)
}

/// `true` with this probability.
///
/// # Panics
/// Outside of a run.
pub fn chance(probability: f64) -> bool {
    machine().scheduler().chance.draws.f64() < probability
}

impl Entered {
    fn print(&mut self, line: &str) {
        if self.machine().traced {
            let at = process::duration(self.scheduler().now_ns);
            let process = &self.scheduler().host().name;
            eprintln!("{at:>14.6?} {process}: {line}");
        }
    }
}

/// Adds a line to the digest, and prints it if [`TRACE_VARIABLE`] is set.
///
/// # Panics
/// Outside of a run.
pub fn trace(line: impl FnOnce() -> String) {
    let line = line();
    let mut entered = machine();
    let scheduler = entered.scheduler();
    scheduler.digest.add_text(&line);
    entered.print(&line);
}

/// Prints a line if [`TRACE_VARIABLE`] is set. Does nothing within the machine's own code or
/// outside of a run.
fn print(line: &str) {
    if let Some(mut entered) = turn::enter() {
        entered.print(line);
    }
}

/// Ends the run with a failure of this kind, and stops the calling thread.
///
/// # Panics
/// Outside of a run.
pub fn fail(kind: &str, text: &str) -> ! {
    machine().end_run(Err(Failure::Broken {
        kind: kind.to_owned(),
        text: text.to_owned(),
    }))
}

/// Runs `section` so that a [`kill`] or [`pause`] of the calling thread's process takes effect only
/// after its end. Needed for data that several processes share, whose lock must not stay locked.
///
/// # Panics
/// Outside of a run.
pub fn uninterrupted<T>(section: impl FnOnce() -> T) -> T {
    machine().scheduler().shield();
    let value = section();
    let mut entered = machine();
    if !entered.scheduler().unshield() {
        entered.give_way();
    }
    value
}
