//! Chooses the next thread and controls the time. This is a pure state machine: it has no threads,
//! clocks or system calls.

use std::collections::BTreeMap;

use super::chance::Chance;
use super::failure::Failure;
use super::process::Host;

/// Shortest length of a turn, and the range of the random addition to it.
const TURN_NS: u64 = 200;
const TURN_SPREAD_NS: u64 = 2_000;
/// Shortest time to read a clock, and the range of the random addition to it. It is never 0, so
/// that a thread that spins until a deadline reaches it.
const READING_NS: u64 = 30;
const READING_SPREAD_NS: u64 = 60;

/// A thread's index in the run's list. It is never reused.
pub(super) type ThreadNumber = usize;

/// What a blocked thread waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Awaits {
    /// A wake at this address whose bits overlap with these.
    Wake { address: usize, bits: u32 },
    /// Only its deadline.
    Time,
    /// The end of this thread.
    Thread(ThreadNumber),
    /// The end of this process.
    Process(usize),
    /// Events on this descriptor, which is an epoll instance.
    Events { descriptor: i32 },
    /// A write to any descriptor.
    AnyEvent,
}

/// Why a thread runs again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    Woken,
    TimedOut,
}

enum State {
    Runnable,
    Blocked {
        awaits: Awaits,
        /// On the monotonic clock of the thread's process.
        deadline_ns: Option<u64>,
    },
    Over,
}

pub(super) struct Thread {
    pub(super) host: usize,
    state: State,
    cause: Cause,
    /// The address at which the thread was woken, until it runs again.
    owes_wake: Option<usize>,
    /// Depth of nested sections in which neither kill nor pause takes effect.
    shields: u32,
}

/// The state of real descriptors, which [`Scheduler::pick`] needs.
pub(super) trait Descriptors {
    /// Changes whenever a simulated thread has written to a descriptor.
    fn writes(&self) -> u64;
    /// Which of these are readable.
    fn readable(&self, descriptors: &[i32]) -> Vec<bool>;
}

pub(super) struct Scheduler {
    pub(super) chance: Chance,
    pub(super) hosts: Vec<Host>,
    threads: Vec<Thread>,
    /// Threads that may run, without the running one.
    ready: Vec<ThreadNumber>,
    blocked: Vec<ThreadNumber>,
    waiters: BTreeMap<usize, Vec<ThreadNumber>>,
    pub(super) running: ThreadNumber,
    pub(super) now_ns: u64,
    limit_ns: u64,
    /// No deadline is earlier than this.
    next_deadline_ns: u64,
    writes_seen: u64,
    pub(super) digest: Digest,
    pub(super) switches: u64,
    /// Changes with every call to the machine.
    pub(super) calls: u64,
    /// Whether every turn is printed.
    pub(super) told: bool,
}

impl Scheduler {
    /// A machine with one process, whose main thread is running.
    pub(super) fn new(seed: u64, limit_ns: u64, name: &str) -> Self {
        let mut scheduler = Self {
            chance: Chance::new(seed),
            hosts: vec![Host::new(name.to_owned())],
            threads: Vec::new(),
            ready: Vec::new(),
            blocked: Vec::new(),
            waiters: BTreeMap::new(),
            running: 0,
            now_ns: 0,
            limit_ns,
            next_deadline_ns: u64::MAX,
            writes_seen: 0,
            digest: Digest(seed),
            switches: 0,
            calls: 0,
            told: false,
        };
        scheduler.add_thread(0);
        scheduler.ready.clear();
        scheduler
    }

    pub(super) fn add_host(&mut self, name: String) -> usize {
        self.hosts.push(Host::new(name));
        self.hosts.len() - 1
    }

    pub(super) fn add_thread(&mut self, host: usize) -> ThreadNumber {
        let number = self.threads.len();
        self.threads.push(Thread {
            host,
            state: State::Runnable,
            cause: Cause::Woken,
            owes_wake: None,
            shields: 0,
        });
        if self.may_run(number) {
            self.ready.push(number);
        }
        self.digest.add(0x7468_7265_6164 ^ number as u64);
        number
    }

    /// Removes a thread that could not be started.
    pub(super) fn forget_thread(&mut self, number: ThreadNumber) {
        self.ready.retain(|ready| *ready != number);
        self.threads[number].state = State::Over;
    }

    pub(super) fn host_of(&self, number: ThreadNumber) -> usize {
        self.threads[number].host
    }

    /// The process of a thread that the running thread starts now. In an uninterrupted section this
    /// is the first process, which lasts as long as the run: threads of a shared object must not
    /// end with one of the processes that use it.
    pub(super) fn host_of_next_thread(&self) -> usize {
        let thread = &self.threads[self.running];
        if thread.shields > 0 { 0 } else { thread.host }
    }

    /// The running thread's process.
    pub(super) fn host(&self) -> &Host {
        &self.hosts[self.threads[self.running].host]
    }

    /// The time on the running thread's monotonic clock.
    pub(super) fn monotonic_ns(&self) -> u64 {
        self.host().monotonic_ns(self.now_ns)
    }

    /// Adds the time that reading a clock takes.
    pub(super) fn read_clock(&mut self) {
        self.now_ns += READING_NS + self.chance.schedule.u64(..READING_SPREAD_NS);
    }

    /// The running thread gives up its turn, but could continue.
    pub(super) fn give_way(&mut self) {
        let running = self.running;
        if self.may_run(running) {
            self.ready.push(running);
        }
    }

    /// Whether giving up the turn can have an effect: another thread could run, or a time limit has
    /// passed.
    pub(super) fn others_could_run(&self) -> bool {
        !self.ready.is_empty() || self.next_deadline_ns <= self.now_ns || self.now_ns > self.limit_ns
    }

    /// The running thread begins to wait.
    pub(super) fn block(&mut self, awaits: Awaits, deadline_ns: Option<u64>) {
        let running = self.running;
        if let Awaits::Wake { address, .. } = awaits {
            self.waiters.entry(address).or_default().push(running);
        }
        if let Some(shown_ns) = deadline_ns {
            let at_ns = self.host().machine_ns(shown_ns);
            self.next_deadline_ns = self.next_deadline_ns.min(at_ns);
        }
        self.threads[running].state = State::Blocked { awaits, deadline_ns };
        self.blocked.push(running);
    }

    /// Wakes up to `count` threads that wait at `address`. The seed chooses their order.
    pub(super) fn wake_at(&mut self, address: usize, count: usize, bits: u32) -> usize {
        let mut woken = 0;
        while woken < count {
            let eligible: Vec<ThreadNumber> = match self.waiters.get(&address) {
                Some(waiting) => waiting
                    .iter()
                    .copied()
                    .filter(|number| self.listens(*number, bits))
                    .collect(),
                None => break,
            };
            if eligible.is_empty() {
                break;
            }
            let chosen = eligible[self.chance.schedule.usize(..eligible.len())];
            self.threads[chosen].owes_wake = Some(address);
            self.wake(chosen, Cause::Woken);
            woken += 1;
        }
        woken
    }

    fn listens(&self, number: ThreadNumber, with: u32) -> bool {
        matches!(self.threads[number].state,
            State::Blocked { awaits: Awaits::Wake { bits, .. }, .. } if bits & with != 0)
    }

    /// Ends a thread's wait.
    fn wake(&mut self, number: ThreadNumber, cause: Cause) {
        self.unblock(number);
        let thread = &mut self.threads[number];
        thread.state = State::Runnable;
        thread.cause = cause;
        if self.may_run(number) {
            self.ready.push(number);
        }
    }

    fn unblock(&mut self, number: ThreadNumber) {
        self.blocked.retain(|blocked| *blocked != number);
        if let State::Blocked {
            awaits: Awaits::Wake { address, .. },
            ..
        } = self.threads[number].state
            && let Some(waiting) = self.waiters.get_mut(&address)
        {
            waiting.retain(|waits| *waits != number);
            if waiting.is_empty() {
                self.waiters.remove(&address);
            }
        }
    }

    fn wake_all(&mut self, which: impl Fn(Awaits) -> bool) {
        let woken: Vec<ThreadNumber> = self
            .blocked
            .iter()
            .copied()
            .filter(|number| self.awaits(*number).is_some_and(&which))
            .collect();
        for number in woken {
            self.wake(number, Cause::Woken);
        }
    }

    fn awaits(&self, number: ThreadNumber) -> Option<Awaits> {
        match self.threads[number].state {
            State::Blocked { awaits, .. } => Some(awaits),
            State::Runnable | State::Over => None,
        }
    }

    fn may_run(&self, number: ThreadNumber) -> bool {
        let thread = &self.threads[number];
        let host = &self.hosts[thread.host];
        matches!(thread.state, State::Runnable) && (thread.shields > 0 || !(host.paused || host.ended))
    }

    /// Chooses the next thread. If none can run, advances the time until one can.
    pub(super) fn pick(&mut self, outside: &impl Descriptors) -> Result<(ThreadNumber, Cause), Failure> {
        self.now_ns += TURN_NS + self.chance.schedule.u64(..TURN_SPREAD_NS);
        loop {
            if self.now_ns > self.limit_ns {
                return Err(Failure::TimeLimit {
                    threads: self.described(),
                });
            }
            if self.next_deadline_ns <= self.now_ns {
                self.expire();
            }
            self.notice_writes(outside);
            if !self.ready.is_empty() {
                return Ok(self.choose());
            }
            self.next_deadline_ns = self.earliest_deadline_ns();
            if self.next_deadline_ns == u64::MAX {
                return Err(Failure::Deadlock {
                    threads: self.described(),
                });
            }
            self.now_ns = self.now_ns.max(self.next_deadline_ns);
        }
    }

    fn choose(&mut self) -> (ThreadNumber, Cause) {
        let place = self.chance.schedule.usize(..self.ready.len());
        let chosen = self.ready.swap_remove(place);
        if chosen != self.running {
            self.switches += 1;
        }
        self.running = chosen;
        self.digest.add(self.now_ns);
        self.digest.add(chosen as u64);
        if self.told {
            let host = &self.hosts[self.threads[chosen].host].name;
            eprintln!(
                "{} ns: thread {chosen} of {host}, of {} that could, {:016x}",
                self.now_ns,
                self.ready.len() + 1,
                self.digest.value()
            );
        }
        let thread = &mut self.threads[chosen];
        thread.owes_wake = None;
        (chosen, std::mem::replace(&mut thread.cause, Cause::Woken))
    }

    /// Wakes every thread whose deadline has passed.
    fn expire(&mut self) {
        let due: Vec<ThreadNumber> = self
            .blocked
            .iter()
            .copied()
            .filter(|number| self.deadline_ns(*number) <= self.now_ns)
            .collect();
        for number in due {
            self.wake(number, Cause::TimedOut);
        }
        self.next_deadline_ns = self.earliest_deadline_ns();
    }

    /// When the thread's wait ends, in virtual time. `u64::MAX` while its process is stopped.
    fn deadline_ns(&self, number: ThreadNumber) -> u64 {
        let thread = &self.threads[number];
        let host = &self.hosts[thread.host];
        match thread.state {
            State::Blocked {
                deadline_ns: Some(shown_ns),
                ..
            } if thread.shields > 0 || !host.paused => host.machine_ns(shown_ns),
            _ => u64::MAX,
        }
    }

    fn earliest_deadline_ns(&self) -> u64 {
        let deadlines = self.blocked.iter().map(|number| self.deadline_ns(*number));
        deadlines.min().unwrap_or(u64::MAX)
    }

    /// Wakes threads whose descriptors are readable, if a simulated thread has written to any
    /// descriptor.
    fn notice_writes(&mut self, outside: &impl Descriptors) {
        let writes = outside.writes();
        if writes == self.writes_seen {
            return;
        }
        self.writes_seen = writes;
        let (mut polling, mut descriptors) = (Vec::new(), Vec::new());
        for number in &self.blocked {
            if let Some(Awaits::Events { descriptor }) = self.awaits(*number) {
                polling.push(*number);
                descriptors.push(descriptor);
            }
        }
        if !polling.is_empty() {
            for (number, readable) in polling.into_iter().zip(outside.readable(&descriptors)) {
                if readable {
                    self.wake(number, Cause::Woken);
                }
            }
        }
        self.wake_all(|awaits| awaits == Awaits::AnyEvent);
    }

    /// Whether a thread has ended.
    pub(super) fn thread_is_over(&self, number: ThreadNumber) -> bool {
        matches!(self.threads[number].state, State::Over)
    }

    /// The running thread has ended.
    pub(super) fn end_thread(&mut self) {
        let running = self.running;
        self.threads[running].state = State::Over;
        self.wake_all(|awaits| awaits == Awaits::Thread(running));
    }

    /// Ends a process: none of its threads runs again. Threads in an uninterrupted section end
    /// after it.
    pub(super) fn end_host(&mut self, host: usize) {
        if self.hosts[host].ended {
            return;
        }
        self.hosts[host].ended = true;
        self.digest.add(0x6b69_6c6c ^ host as u64);
        for number in 0..self.threads.len() {
            if self.threads[number].host == host && self.threads[number].shields == 0 {
                self.end_killed(number);
            }
        }
        self.next_deadline_ns = self.earliest_deadline_ns();
        self.wake_all(|awaits| awaits == Awaits::Process(host));
    }

    fn end_killed(&mut self, number: ThreadNumber) {
        if self.thread_is_over(number) {
            return;
        }
        self.unblock(number);
        self.ready.retain(|ready| *ready != number);
        let thread = &mut self.threads[number];
        thread.state = State::Over;
        // The killed thread was woken, but did not run. Pass the wake on to another thread that
        // waits there.
        if let Some(address) = thread.owes_wake.take() {
            self.wake_at(address, 1, u32::MAX);
        }
    }

    pub(super) fn pause(&mut self, host: usize, paused: bool) {
        if self.hosts[host].paused == paused || self.hosts[host].ended {
            return;
        }
        self.hosts[host].paused = paused;
        self.digest
            .add(0x7061_7573 ^ (host as u64) << 1 ^ u64::from(paused));
        self.ready.clear();
        for number in 0..self.threads.len() {
            if number != self.running && self.may_run(number) {
                self.ready.push(number);
            }
        }
        self.next_deadline_ns = self.earliest_deadline_ns();
    }

    pub(super) fn set_rate_ppm(&mut self, host: usize, ppm: i64) {
        self.hosts[host].set_rate_ppm(self.now_ns, ppm);
        self.next_deadline_ns = self.earliest_deadline_ns();
    }

    /// The running thread enters a section in which neither kill nor pause takes effect.
    pub(super) fn shield(&mut self) {
        self.threads[self.running].shields += 1;
    }

    /// The running thread leaves such a section. Returns `false` if it may not continue now.
    pub(super) fn unshield(&mut self) -> bool {
        let running = self.running;
        let thread = &mut self.threads[running];
        thread.shields -= 1;
        if thread.shields == 0 && self.hosts[thread.host].ended {
            thread.state = State::Over;
        }
        self.may_run(running)
    }

    /// Whether the running thread may continue.
    pub(super) fn may_go_on(&self) -> bool {
        self.may_run(self.running)
    }

    /// Describes each thread that has not ended: its number, its process, and what it waits for.
    fn described(&self) -> Vec<(ThreadNumber, String)> {
        let mut lines = Vec::new();
        for (number, thread) in self.threads.iter().enumerate() {
            let host = &self.hosts[thread.host];
            let what = match thread.state {
                State::Over => continue,
                State::Runnable => "could run".to_owned(),
                State::Blocked { awaits, .. } => {
                    let what = match awaits {
                        Awaits::Wake { address, .. } => {
                            format!("waits for a lock, a condition or a message ({address:#x})")
                        }
                        Awaits::Time => "sleeps".to_owned(),
                        Awaits::Thread(other) => format!("joins thread {other}"),
                        Awaits::Process(other) => {
                            format!("waits for the end of process {}", self.hosts[other].name)
                        }
                        Awaits::Events { descriptor } => {
                            format!("waits for events of descriptor {descriptor}")
                        }
                        Awaits::AnyEvent => "polls descriptors".to_owned(),
                    };
                    match self.deadline_ns(number) {
                        u64::MAX => what,
                        at_ns => format!("{what}, until {:?}", super::process::duration(at_ns)),
                    }
                }
            };
            let stopped = if host.paused { ", stopped" } else { "" };
            lines.push((number, format!("in {}{stopped}: {what}", host.name)));
        }
        lines
    }
}

/// A 64-bit digest of everything that happened.
pub(super) struct Digest(u64);

impl Digest {
    pub(super) fn add(&mut self, value: u64) {
        self.0 = (self.0 ^ value)
            .wrapping_mul(0x9E37_79B9_7F4A_7C15)
            .rotate_left(29);
    }

    pub(super) fn add_text(&mut self, text: &str) {
        self.add(text.len() as u64);
        for chunk in text.as_bytes().chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            self.add(u64::from_le_bytes(word));
        }
    }

    pub(super) fn value(&self) -> u64 {
        self.0 ^ (self.0 >> 32)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WORD: Awaits = Awaits::Wake { address: 8, bits: 1 };

    struct Nothing;

    impl Descriptors for Nothing {
        fn writes(&self) -> u64 {
            0
        }

        fn readable(&self, _: &[i32]) -> Vec<bool> {
            unreachable!("no thread waits for descriptors")
        }
    }

    /// A machine in which the first thread runs, and `waiting` threads of another process wait at
    /// [`WORD`].
    fn waiting(seed: u64, waiting: usize) -> (Scheduler, Vec<usize>) {
        let mut scheduler = Scheduler::new(seed, 1 << 40, "main");
        let mut hosts = Vec::new();
        for number in 0..waiting {
            hosts.push(scheduler.add_host(format!("host {number}")));
            scheduler.add_thread(hosts[number]);
            scheduler.block(Awaits::Time, Some(u64::MAX));
            scheduler.pick(&Nothing).expect("it can run");
            scheduler.block(WORD, None);
            scheduler.running = 0;
            scheduler.wake(0, Cause::Woken);
            scheduler.ready.clear();
        }
        (scheduler, hosts)
    }

    #[test]
    fn a_wake_that_a_killed_thread_took_goes_to_the_next_who_waits() {
        let (mut scheduler, hosts) = waiting(1, 2);
        assert_eq!(scheduler.wake_at(8, 1, 1), 1);
        let woken = scheduler.host_of(scheduler.ready[0]);
        scheduler.end_host(woken);
        scheduler.block(Awaits::Process(woken), None);
        let (next, _) = scheduler.pick(&Nothing).expect("the other one can run");
        assert!(scheduler.host_of(next) != woken && hosts.contains(&scheduler.host_of(next)));
    }

    #[test]
    fn a_killed_thread_takes_no_wake() {
        let (mut scheduler, hosts) = waiting(2, 3);
        scheduler.end_host(hosts[1]);
        assert_eq!(scheduler.wake_at(8, 9, 1), 2);
    }

    #[test]
    fn a_wake_reaches_only_those_who_listen_for_it() {
        let (mut scheduler, _) = waiting(3, 2);
        assert_eq!(scheduler.wake_at(8, 9, 2), 0);
        assert_eq!(scheduler.wake_at(16, 9, 1), 0);
        assert_eq!(scheduler.wake_at(8, 9, 3), 2);
    }

    #[test]
    fn who_is_woken_first_is_the_seeds_choice() {
        let first = |seed| {
            let (mut scheduler, _) = waiting(seed, 4);
            scheduler.wake_at(8, 1, 1);
            scheduler.ready[0]
        };
        let woken: std::collections::BTreeSet<_> = (0..64).map(first).collect();
        assert_eq!(woken.len(), 4);
        assert_eq!(
            (0..64).map(first).collect::<Vec<_>>(),
            (0..64).map(first).collect::<Vec<_>>()
        );
    }
}
