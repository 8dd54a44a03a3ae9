//! The system calls of a process, assigned to the rounds that it announces.
//!
//! The process prints a line when a round begins or ends. While it is stopped at the end of that
//! `write`, all its earlier calls have been recorded, and no later call has begun.

use std::collections::HashMap;
use std::io::{self, Read, Write};
use std::process::{ChildStdout, Command, Stdio};

use libc::pid_t;

use crate::call::{self, Call, Side};
use crate::ptrace::{self, End, Event};

/// The file descriptor of standard output.
const STDOUT: u64 = 1;

/// One round of a case.
pub(crate) struct Round {
    pub(crate) case: String,
    pub(crate) operations: u64,
    /// Allocations of all threads.
    pub(crate) allocations: u64,
    pub(crate) calls: Vec<(Side, Call)>,
}

/// Runs `program` and returns the rounds that it announced, with the calls that belong to each.
///
/// # Errors
/// The system's reason for refusing to trace the process.
#[expect(
    clippy::zombie_processes,
    reason = "the tracer of a process also waits for its end"
)]
pub(crate) fn run(program: &str) -> io::Result<Vec<Round>> {
    let mut command = Command::new(program);
    let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
    let mut child = child.expect("it starts");
    let process = pid_t::try_from(child.id()).expect("a process id");
    if let Err(refused) = ptrace::trace(process) {
        child.kill().and_then(|()| child.wait()).expect("it ends");
        return Err(refused);
    }
    let mut trace = Trace {
        process,
        stdout: child.stdout.take().expect("piped"),
        begun: HashMap::new(),
        line: String::new(),
        rounds: Vec::new(),
        is_inside: false,
    };
    // The process waits for this line, so that tracing misses nothing.
    let mut stdin = child.stdin.take().expect("piped");
    stdin.write_all(b"\n").expect("it reads");
    trace.follow();
    Ok(trace.rounds)
}

struct Trace {
    process: pid_t,
    stdout: ChildStdout,
    /// The system call that each thread is in.
    begun: HashMap<pid_t, Begun>,
    /// Printed text that does not yet end in a newline.
    line: String,
    rounds: Vec<Round>,
    /// Whether the last round is still running.
    is_inside: bool,
}

struct Begun {
    name: &'static str,
    first_argument: u64,
    round: Option<usize>,
}

impl Trace {
    /// Records calls until the process has ended successfully.
    fn follow(&mut self) {
        loop {
            let (thread, event) = ptrace::wait().expect("the process is there");
            let signal = match event {
                Event::Call => {
                    // An error means that the thread has ended meanwhile.
                    if let Ok(end) = ptrace::end(thread) {
                        self.see(thread, end);
                    }
                    None
                }
                Event::Other(signal) => signal,
                Event::Ended(code) if thread == self.process => {
                    assert_eq!(code, Some(0), "the script failed; its standard error says why");
                    return;
                }
                Event::Ended(_) => continue,
            };
            ptrace::go_on(thread, signal).expect("it goes on");
        }
    }

    fn see(&mut self, thread: pid_t, end: End) {
        let now = self.is_inside.then(|| self.rounds.len() - 1);
        let result = match end {
            End::Begins {
                number,
                first_argument,
            } => {
                let name = call::name(number);
                let round = now;
                self.begun.insert(
                    thread,
                    Begun {
                        name,
                        first_argument,
                        round,
                    },
                );
                return;
            }
            End::Ended { result } => result,
        };
        let Some(begun) = self.begun.remove(&thread) else {
            return;
        };
        let call = Call {
            name: begun.name,
            result,
        };
        if let ("write", STDOUT, Ok(bytes)) = (call.name, begun.first_argument, result) {
            self.hear(bytes).expect("what was written is there");
            return;
        }
        // A receive belongs to the round in which it ends, since it causes later work. Any other
        // call belongs to the round in which it began, since earlier work caused it. So neither
        // counts for a neighbouring round, whichever thread the system runs first.
        let round = if call.receives() { now } else { begun.round };
        if let Some(round) = round
            && call.counts()
        {
            let side = Side::of(self.process, thread);
            self.rounds[round].calls.push((side, call));
        }
    }

    /// Reads what the process has just printed.
    fn hear(&mut self, bytes: u64) -> io::Result<()> {
        let mut text = vec![0; usize::try_from(bytes).map_err(io::Error::other)?];
        self.stdout.read_exact(&mut text)?;
        self.line.push_str(&String::from_utf8_lossy(&text));
        while let Some((line, rest)) = self.line.split_once('\n') {
            if let Some(case) = line.strip_prefix("begin ") {
                self.rounds.push(Round {
                    case: case.to_owned(),
                    operations: 0,
                    allocations: 0,
                    calls: Vec::new(),
                });
                self.is_inside = true;
            } else if let (Some(totals), Some(round)) = (line.strip_prefix("end "), self.rounds.last_mut()) {
                let (operations, allocations) = totals.split_once(' ').expect("two numbers");
                round.operations = operations.parse().expect("a number");
                round.allocations = allocations.parse().expect("a number");
                self.is_inside = false;
            }
            self.line = rest.to_owned();
        }
        Ok(())
    }
}
