//! The fence for a writer that shares the target's memory: two words on a page of their own.
//!
//! The writer sets *inside*, reads *closed*, copies unless that is set, and clears *inside*. The
//! target sets *closed*, and reads *inside*. All four accesses are sequentially consistent, so at
//! least one side sees the other's word (Dekker's algorithm). A writer that is not inside can
//! therefore never write again, however long it was stopped.
//!
//! A writer that stays inside is killed. It holds a lock on the gate's file, by which the kernel
//! names its process, in any namespace, and shows when that has ended.

use std::fs::File;
use std::io;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use rustix::fs::{FlockOperation, MemfdFlags, SealFlags, fcntl_add_seals, fcntl_lock, memfd_create};
use rustix::process::{
    Flock, FlockType, Pid, PidfdFlags, Signal, fcntl_getlk, pidfd_open, pidfd_send_signal,
};

use crate::mapping::Mapping;

const GATE_BYTES: usize = 128;
/// Offsets of the two words. Each side writes to a cache line of its own.
const CLOSED: usize = 0;
const INSIDE: usize = 64;
/// Values of *inside*: a writer in another process, and one in the target's own, which the target
/// must wait for.
const OTHER_PROCESS: u32 = 1;
const OWN_THREAD: u32 = 2;
/// How long a writer may stay inside a closed gate. The longest copy takes some milliseconds, and a
/// container that has used up its processor time waits for 100 ms.
const PATIENCE: Duration = Duration::from_millis(250);
const LOOK_EVERY: Duration = Duration::from_micros(100);

/// The target's side. Dropping it closes the gate, and returns when the writer cannot write any
/// more.
pub(super) struct Gate {
    pub(super) file: File,
    words: Mapping,
}

impl Gate {
    pub(super) fn new(name: &str) -> io::Result<Self> {
        let file = File::from(memfd_create(
            name,
            MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING,
        )?);
        file.set_len(GATE_BYTES as u64)?;
        fcntl_add_seals(&file, SealFlags::SHRINK | SealFlags::GROW | SealFlags::SEAL)?;
        let words = Mapping::of_range(&file, 0, GATE_BYTES)?;
        Ok(Self { file, words })
    }

    /// The writer's lock; `None` once its process has ended.
    fn lock(&self) -> io::Result<Option<Flock>> {
        Ok(fcntl_getlk(&self.file, &Flock::from(FlockType::WriteLock))?)
    }

    fn kill(&self, writer: Pid) -> io::Result<()> {
        let process = pidfd_open(writer, PidfdFlags::empty())?;
        // The process id may have been reused before it was opened.
        if self.lock()?.is_some_and(|lock| lock.pid == Some(writer)) {
            pidfd_send_signal(process, Signal::KILL)?;
        }
        Ok(())
    }
}

impl Drop for Gate {
    fn drop(&mut self) {
        self.words.word(CLOSED).store(1, Ordering::SeqCst);
        let mut deadline = Some(Instant::now() + PATIENCE);
        // Without a bound: until this returns, the stop is not confirmed, and nothing is granted.
        loop {
            match (self.words.word(INSIDE).load(Ordering::SeqCst), self.lock()) {
                (0, _) | (OTHER_PROCESS, Ok(None)) => return,
                (OTHER_PROCESS, Ok(Some(lock))) if deadline.take_if(|at| *at < Instant::now()).is_some() => {
                    let killed = lock.pid.map(|writer| self.kill(writer));
                    let process = lock.pid.map(Pid::as_raw_pid);
                    tracing::warn!(
                        process,
                        ?killed,
                        "ending a fenced writer that is stalled inside a write"
                    );
                }
                _ => std::thread::sleep(LOOK_EVERY),
            }
        }
    }
}

/// The writer's side.
pub(super) struct Pass {
    words: Mapping,
    inside: u32,
    /// Holds the lock.
    _file: File,
}

impl Pass {
    /// `is_own_process`: the target runs in this process.
    pub(super) fn new(file: File, is_own_process: bool) -> io::Result<Self> {
        if file.metadata()?.len() != GATE_BYTES as u64 {
            return Err(io::ErrorKind::InvalidData.into());
        }
        fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive)?;
        Ok(Self {
            words: Mapping::of_range(&file, 0, GATE_BYTES)?,
            inside: if is_own_process { OWN_THREAD } else { OTHER_PROCESS },
            _file: file,
        })
    }

    /// Runs `write` unless the gate is closed. Returns whether it ran.
    pub(super) fn through(&mut self, write: impl FnOnce()) -> bool {
        self.words.word(INSIDE).store(self.inside, Ordering::SeqCst);
        let is_open = self.words.word(CLOSED).load(Ordering::SeqCst) == 0;
        if is_open {
            write();
        }
        self.words.word(INSIDE).store(0, Ordering::Release);
        is_open
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};
    use std::os::fd::AsRawFd;
    use std::os::unix::process::ExitStatusExt;
    use std::process::{Child, Command, Stdio};

    use super::*;

    const GATE: &str = "OUTLIVE_TEST_GATE";
    const WHERE: &str = "OUTLIVE_TEST_WAITS";

    /// Only as a child of the tests below: waits for its input to end, inside the gate or before
    /// it. Fails if it gets through afterwards.
    #[test]
    #[ignore = "a process of other tests"]
    fn writer() {
        let Ok(path) = std::env::var(GATE) else { return };
        let file = File::options().read(true).write(true).open(path).unwrap();
        let mut pass = Pass::new(file, false).unwrap();
        let wait = || {
            eprintln!("waits");
            io::read_to_string(io::stdin()).unwrap();
        };
        if std::env::var(WHERE).unwrap() == "inside" {
            pass.through(wait);
        } else {
            assert!(pass.through(|| {}));
            wait();
        }
        assert!(!pass.through(|| panic!("a write after the fence")));
    }

    fn waiting(place: &str) -> (Gate, Child) {
        let gate = Gate::new("test").unwrap();
        let path = format!("/proc/{}/fd/{}", std::process::id(), gate.file.as_raw_fd());
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args([
            "--ignored",
            "--nocapture",
            "--exact",
            "local::gate::tests::writer",
        ]);
        command.envs([(GATE, &*path), (WHERE, place)]);
        command.stdin(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.stdout(Stdio::null()).spawn().unwrap();
        let mut said = BufReader::new(child.stderr.as_mut().unwrap()).lines();
        assert_eq!(said.next().unwrap().unwrap(), "waits");
        (gate, child)
    }

    #[test]
    fn a_writer_that_stands_still_between_writes_lives_on_and_writes_no_more() {
        let (gate, mut writer) = waiting("before");
        drop(gate);
        assert!(writer.wait().unwrap().success());
    }

    #[test]
    fn a_writer_that_stands_still_inside_a_write_has_ended_when_the_gate_is_closed() {
        let (gate, mut writer) = waiting("inside");
        let (file, input) = (gate.file.try_clone().unwrap(), writer.stdin.take());
        drop(gate);
        assert_eq!(fcntl_getlk(&file, &Flock::from(FlockType::WriteLock)), Ok(None));
        assert_eq!(writer.wait().unwrap().signal(), Some(Signal::KILL.as_raw()));
        drop(input);
    }

    #[test]
    fn a_writer_that_died_inside_a_write_holds_nobody_up() {
        let (gate, mut writer) = waiting("inside");
        writer.kill().unwrap();
        writer.wait().unwrap();
        assert_eq!(gate.words.word(INSIDE).load(Ordering::SeqCst), OTHER_PROCESS);
        drop(gate);
    }
}
