//! The example and its helper are killed, and no note is lost.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::fs::File;
use std::io::{BufRead, BufReader, Lines, Write};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process, test_kill_process};

struct Notes {
    process: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Notes {
    fn start(folder: &Path) -> Self {
        Self::start_with(folder, &[])
    }

    fn start_with(folder: &Path, more: &[&str]) -> Self {
        let mut process = Command::new(outlive_harness::built::example("notes"))
            .arg(folder)
            .args(more)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(process.stdout.take().unwrap()).lines();
        Self { process, lines }
    }

    fn write(&mut self, note: &str) {
        writeln!(self.process.stdin.as_mut().unwrap(), "{note}").unwrap();
    }

    fn line(&mut self) -> String {
        self.lines.next().expect("it has ended").unwrap()
    }
}

impl Drop for Notes {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn helper(folder: &Path) -> Pid {
    let pid = std::fs::read_to_string(folder.join("helper.lock")).unwrap();
    Pid::from_raw(pid.trim().parse().unwrap()).unwrap()
}

/// Ends the helper when the test ends, even by a panic.
struct Folder(tempfile::TempDir);

impl Drop for Folder {
    fn drop(&mut self) {
        let _ = kill_process(helper(self.0.path()), Signal::KILL);
    }
}

#[test]
fn notes_outlive_the_process_and_its_helper() {
    let folder = Folder(tempfile::tempdir().unwrap());
    let path = folder.0.path();

    let mut notes = Notes::start(path);
    assert_eq!(notes.line(), "0 notes");
    notes.write("first");
    assert_eq!(notes.line(), "1 notes");
    let first_helper = helper(path);
    drop(notes);
    assert!(test_kill_process(first_helper).is_ok(), "the helper goes on");

    let mut notes = Notes::start(path);
    assert_eq!(notes.line(), "1: first");
    assert_eq!(notes.line(), "1 notes");
    assert_eq!(helper(path), first_helper, "and is found again");

    kill_process(first_helper, Signal::KILL).unwrap();
    notes.write("second");
    assert_eq!(notes.line(), "2 notes");
    assert_ne!(helper(path), first_helper);
    drop(notes);

    kill_process(helper(path), Signal::KILL).unwrap();
    let mut notes = Notes::start(path);
    assert_eq!(notes.line(), "1: first");
    assert_eq!(notes.line(), "2: second");
}

#[test]
fn a_helper_without_a_program_ends_and_leaves_everything() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path();
    for notes in ["0 notes", "1: kept"] {
        let mut program = Notes::start_with(path, &["0"]);
        assert_eq!(program.line(), notes);
        program.write("kept");
        program.line();
        drop(program);
        // The lock is free once the helper has ended.
        File::open(path.join("helper.lock")).unwrap().lock().unwrap();
    }
}

#[test]
fn a_program_that_would_start_itself_again_and_again_is_told() {
    let folder = tempfile::tempdir().unwrap();
    let error = outlive_embedded::open(folder.path(), &outlive_embedded::Options::default()).unwrap_err();
    assert!(error.to_string().contains("init() first"), "{error}");
}

#[test]
fn a_folder_in_memory_is_refused_with_the_way_to_accept_it() {
    let in_memory = tempfile::tempdir_in("/dev/shm").ok();
    let loses =
        |it: &tempfile::TempDir| outlive_media::file_system(it.path()).is_ok_and(|it| !it.keeps_flushed());
    let Some(folder) = in_memory.filter(loses) else {
        return eprintln!("SKIPPED: no memory is mounted at /dev/shm");
    };
    let refused = Command::new(outlive_harness::built::example("notes"))
        .arg(folder.path())
        .output()
        .unwrap();
    let said = String::from_utf8(refused.stderr).unwrap();
    assert!(
        !refused.status.success() && said.contains("OUTLIVE_VOLATILE_MEDIUM=1"),
        "{said}"
    );
}
