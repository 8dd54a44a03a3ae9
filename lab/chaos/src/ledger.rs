//! The checkpoint workload. The command line appends and saves checkpoints, and is sometimes killed
//! while it does. Everything that it printed a receipt for must be in the region.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use fastrand::Rng;
use serde::Serialize;
use serde_json::Value;

use crate::process::Program;
use crate::random::permille;

/// A command that takes longer hangs. Each command has its own, much shorter timeout.
const HANGS: Duration = Duration::from_secs(60);
/// Exit codes that show lost data or a mistake: wrong usage, no such region, corrupt, media failed,
/// found, panic.
const NEVER: [i32; 6] = [2, 3, 11, 12, 13, 101];
const WRONG_SHOWN: usize = 20;

/// What is known about the region.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Ledger {
    /// How many numbers were given to commands. They count from 0.
    pub sent: u64,
    /// Commands that printed a receipt.
    pub acknowledged: u64,
    /// Commands that failed or were killed: their checkpoint may be there or not.
    pub unknown: u64,
    /// Commands that were killed on purpose.
    pub killed: u64,
    /// All mistakes found.
    pub wrong: Vec<String>,
    #[serde(skip)]
    kept: Kept,
}

/// What the region must hold.
#[derive(Clone, Debug, Default)]
pub(crate) struct Kept {
    /// Numbers whose receipt was printed.
    there: BTreeSet<u64>,
    /// Generation and sequence number of the last receipt.
    last: (u64, u64),
}

/// How a command ended.
struct Ended {
    /// `None`: it was killed.
    code: Option<i32>,
    stdout: String,
    stderr: String,
}

impl Ledger {
    /// What the region must hold now. A copy of its medium made now must hold it too.
    pub(crate) fn kept(&self) -> Kept {
        self.kept.clone()
    }

    /// The region was replaced by one that need hold only this.
    pub(crate) fn replace(&mut self, kept: Kept) {
        self.kept = kept;
    }

    /// Runs one more command, chosen at random. With `kill_after`, the command is killed after this
    /// time if it is still running.
    pub(crate) fn step(
        &mut self,
        program: &dyn Fn(&[&str]) -> Program,
        random: &mut Rng,
        kill_after: Option<Duration>,
    ) {
        if permille(random, 150) {
            return self.look(program);
        }
        let number = self.sent;
        self.sent += 1;
        // A save replaces the region's content, so it must include everything that must stay there.
        let save = permille(random, 100);
        let verb = if save { "save" } else { "append" };
        let mut payload = String::new();
        if save {
            for there in &self.kept.there {
                payload += &format!("{there}\n");
            }
        }
        payload += &format!("{number}\n");
        let region = crate::system::LEDGER;
        let mut arguments = vec![verb, region, "-", "--take-over", "--json", "--retry-for", "1s"];
        arguments.extend(save.then_some("--trust-pipe"));
        match run(&program(&arguments), payload.as_bytes(), kill_after) {
            Err(error) => self.note(format!("outlive {verb}: {error}")),
            Ok(Ended {
                code: Some(0),
                stdout,
                ..
            }) => self.acknowledge(number, &stdout),
            Ok(ended) => {
                self.unknown += 1;
                self.killed += u64::from(ended.code.is_none());
                self.judge_failure(verb, &ended);
            }
        }
    }

    /// Reads the whole region and compares it with what must be there.
    pub(crate) fn look(&mut self, program: &dyn Fn(&[&str]) -> Program) {
        let load = program(&[
            "load",
            crate::system::LEDGER,
            "--all",
            "--json",
            "--retry-for",
            "1s",
        ]);
        match run(&load, b"", None) {
            Err(error) => self.note(format!("outlive load: {error}")),
            Ok(Ended {
                code: Some(0),
                stdout,
                ..
            }) => self.compare(&stdout),
            Ok(ended) => self.judge_failure("load", &ended),
        }
    }

    /// As [`look`](Self::look), but after all faults have ended, so the read must succeed.
    pub(crate) fn last_look(&mut self, program: &dyn Fn(&[&str]) -> Program) {
        let load = program(&["load", crate::system::LEDGER, "--all", "--json"]);
        match run(&load, b"", None) {
            Ok(Ended {
                code: Some(0),
                stdout,
                ..
            }) => self.compare(&stdout),
            Ok(ended) => self.note(format!(
                "the last load failed: code {:?}: {}",
                ended.code, ended.stderr
            )),
            Err(error) => self.note(format!("outlive load: {error}")),
        }
    }

    fn acknowledge(&mut self, number: u64, receipt: &str) {
        let receipt: Value = serde_json::from_str(receipt).unwrap_or_default();
        let (Some(generation), Some(sequence)) =
            (receipt["generation"].as_u64(), receipt["sequence"].as_u64())
        else {
            return self.note(format!("not a receipt: {receipt}"));
        };
        self.acknowledged += 1;
        self.kept.there.insert(number);
        if (generation, sequence) <= self.kept.last
            || generation < self.kept.last.0
            || sequence <= self.kept.last.1
        {
            let (last_generation, last_sequence) = self.kept.last;
            self.note(format!(
                "receipt for generation {generation}, sequence {sequence} after {last_generation}, {last_sequence}"
            ));
        }
        self.kept.last = (generation, sequence);
    }

    /// Compares the output of `load --all --json`, which has a line for each set.
    fn compare(&mut self, loaded: &str) {
        let mut found: Vec<u64> = Vec::new();
        for line in loaded.lines() {
            let set: Value = serde_json::from_str(line).unwrap_or_default();
            let Some(text) = set["text"].as_str() else {
                self.note(format!("a set without text: {line}"));
                continue;
            };
            for number in text.lines() {
                match number.parse() {
                    Ok(number) => found.push(number),
                    Err(_) => self.note(format!("a line that was never written: {number:?}")),
                }
            }
        }
        let distinct: BTreeSet<u64> = found.iter().copied().collect();
        if distinct.len() != found.len() {
            self.note(format!("something is there twice: {found:?}"));
        }
        let lost: Vec<u64> = self.kept.there.difference(&distinct).copied().collect();
        if !lost.is_empty() {
            self.note(format!("acknowledged and lost: {lost:?}"));
        }
        let sent = self.sent;
        if let Some(unexpected) = distinct.iter().find(|number| **number >= sent) {
            self.note(format!("never written: {unexpected}"));
        }
    }

    fn judge_failure(&mut self, verb: &str, ended: &Ended) {
        if ended.code.is_some_and(|code| NEVER.contains(&code)) {
            self.note(format!(
                "outlive {verb}: code {:?}: {}",
                ended.code,
                ended.stderr.trim()
            ));
        }
    }

    fn note(&mut self, wrong: String) {
        if self.wrong.len() < WRONG_SHOWN {
            self.wrong.push(wrong);
        }
    }
}

fn run(program: &Program, input: &[u8], kill_after: Option<Duration>) -> Result<Ended, String> {
    let mut child = program
        .command()
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|error| format!("cannot be started: {error}"))?;
    if let Some(mut stdin) = child.stdin.take() {
        let input = input.to_vec();
        // A command that does not read its input has failed, and reports why.
        std::thread::spawn(move || stdin.write_all(&input));
    }
    let stdout = collect(child.stdout.take());
    let stderr = collect(child.stderr.take());
    let code = await_end(&mut child, kill_after)?;
    Ok(Ended {
        code,
        stdout: stdout.join().unwrap_or_default(),
        stderr: stderr.join().unwrap_or_default(),
    })
}

fn collect(pipe: Option<impl Read + Send + 'static>) -> std::thread::JoinHandle<String> {
    std::thread::spawn(move || {
        let mut text = String::new();
        if let Some(mut pipe) = pipe {
            // After an error, use the text that was read before it.
            let _ = pipe.read_to_string(&mut text);
        }
        text
    })
}

fn await_end(child: &mut Child, kill_after: Option<Duration>) -> Result<Option<i32>, String> {
    let begun = Instant::now();
    loop {
        match child.try_wait() {
            Ok(Some(status)) => return Ok(status.code()),
            Ok(None) => {}
            Err(error) => return Err(error.to_string()),
        }
        if kill_after.is_some_and(|after| begun.elapsed() >= after) || begun.elapsed() > HANGS {
            let _ = child.kill();
            let _ = child.wait();
            if begun.elapsed() > HANGS {
                return Err(format!("hung for {} s", HANGS.as_secs()));
            }
            return Ok(None);
        }
        std::thread::sleep(Duration::from_millis(2));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn receipt(generation: u64, sequence: u64) -> String {
        format!("{{\"generation\":{generation},\"sequence\":{sequence}}}")
    }

    fn ledger() -> Ledger {
        let mut ledger = Ledger {
            sent: 4,
            ..Ledger::default()
        };
        ledger.acknowledge(0, &receipt(1, 1));
        ledger.acknowledge(1, &receipt(2, 3));
        assert_eq!(ledger.wrong, [""; 0]);
        ledger
    }

    fn wrong_after(loaded: &str) -> Vec<String> {
        let mut ledger = ledger();
        ledger.compare(loaded);
        ledger.wrong
    }

    #[test]
    fn what_was_acknowledged_is_there_and_the_rest_may_be() {
        assert!(wrong_after("{\"text\":\"0\\n1\\n\"}\n").is_empty());
        assert!(wrong_after("{\"text\":\"0\\n\"}\n{\"text\":\"1\\n\"}\n{\"text\":\"3\\n\"}\n").is_empty());
    }

    #[test]
    fn a_lost_a_doubled_and_an_unknown_set_are_caught() {
        assert!(wrong_after("{\"text\":\"0\\n\"}\n")[0].contains("lost: [1]"));
        assert!(wrong_after("{\"text\":\"0\\n1\\n\"}\n{\"text\":\"1\\n\"}\n")[0].contains("twice"));
        assert!(wrong_after("{\"text\":\"0\\n1\\n9\\n\"}\n")[0].contains("never written: 9"));
        assert!(wrong_after("{\"text\":\"0\\n1\\nx\\n\"}\n")[0].contains("never written"));
    }

    #[test]
    fn receipts_that_do_not_go_up_are_caught() {
        let mut ledger = ledger();
        ledger.acknowledge(2, &receipt(2, 3));
        assert!(ledger.wrong[0].contains("after 2, 3"), "{:?}", ledger.wrong);
        ledger.acknowledge(3, "{}");
        assert!(ledger.wrong[1].contains("not a receipt"));
    }
}
