//! Counts what a heap's process holds. Each test runs again in a process without the server.

use std::process::Command;
use std::{env, fs, thread};

use outlive::Context;
use outlive_testing::Server;

use crate::orders::eventually;
use crate::*;

const CONTEXT: &str = "HEAP_TEST_CONTEXT";
const BYTES: usize = 32 << 20;
/// Room for a few pages of any size.
const FEW_BYTES: usize = 512 << 10;

fn in_own_process(test: impl FnOnce(&Session, &Options)) {
    if let Err(error) = Finder::fastest() {
        return eprintln!("SKIPPED: {error}");
    }
    if let Some(path) = env::var_os(CONTEXT) {
        // The harness's main thread only waits, so it may pass for one of the library.
        fs::write("/proc/self/comm", "outlive-control").unwrap();
        let mut options = options("a");
        (options.size, options.finder) = (BYTES + FEW_BYTES, Some(Finder::Pagemap));
        // The medium's pages would count as this process's memory.
        let context = Context::load(path.as_ref()).unwrap().with_shared_memory(false);
        return test(&Session::connect(&context).unwrap(), &options);
    }
    let server = Server::on_file("128MiB");
    let path = server.medium().with_file_name("context.json");
    server.context().save(&path).unwrap();
    let mut again = Command::new(env::current_exe().unwrap());
    again.args(["--exact", thread::current().name().unwrap(), "--nocapture"]);
    assert!(again.env(CONTEXT, path).status().unwrap().success());
    assert!(server.session().describe("h").is_ok(), "the test has not run");
}

fn all(heap: &mut Heap) -> &mut [u8] {
    heap.slice("all", BYTES).unwrap()
}

/// The first field with this name in a report of /proc.
fn bytes_in(report: &str, name: &str) -> usize {
    let value = report.split_once(name).unwrap().1.split_whitespace().next();
    value.unwrap().parse::<usize>().unwrap() << 10
}

/// Bytes of the private copies, which are what the next commit compares.
fn copied_bytes(heap: &Heap) -> usize {
    let start = format!("\n{:x}-", heap.local().addr().get() + outlive_heap::LOCAL_BYTES);
    let maps = format!("\n{}", fs::read_to_string("/proc/self/smaps").unwrap());
    bytes_in(maps.split_once(&start).unwrap().1, "Anonymous:")
}

fn commit_one_byte(heap: &mut Heap) -> usize {
    all(heap)[BYTES / 2] ^= 0x80;
    assert!(heap.commit().unwrap().wait().unwrap().bytes < 100);
    copied_bytes(heap)
}

#[test]
fn a_small_commit_compares_little_after_the_whole_heap_was_written() {
    in_own_process(|session, options| {
        let mut heap = own(session, options);
        for value in 1..=2 {
            all(&mut heap).fill(value);
            commit(&mut heap);
        }
        assert!(
            copied_bytes(&heap) >= BYTES,
            "pages that keep changing keep their copies"
        );
        // A brief thread of the library can put it off by a commit.
        assert!((0..3).any(|_| commit_one_byte(&mut heap) < FEW_BYTES));
        let expected = all(&mut heap).to_vec();
        assert!(expected.starts_with(&vec![2; BYTES / 2]));
        assert!((0..2).all(|_| commit_one_byte(&mut heap) < FEW_BYTES));
        heap.close().unwrap();
        assert!(all(&mut own(session, options)) == expected);
    });
}

#[test]
fn no_copy_is_freed_while_a_thread_or_a_device_could_write() {
    in_own_process(|session, options| {
        let mut heap = own(session, options);
        let (end, told) = std::sync::mpsc::channel();
        let other = thread::spawn(move || told.recv().unwrap());
        all(&mut heap).fill(1);
        commit(&mut heap);
        assert!((0..3).all(|_| commit_one_byte(&mut heap) >= BYTES));
        let device = fs::File::open("/dev/full").unwrap();
        end.send(()).unwrap();
        other.join().unwrap();
        assert!((0..3).all(|_| commit_one_byte(&mut heap) >= BYTES));
        drop(device);
        assert!((0..3).any(|_| commit_one_byte(&mut heap) < FEW_BYTES));
    });
}

#[test]
fn a_process_loads_the_state_once_and_keeps_nothing_of_its_former_roles() {
    in_own_process(|session, options| {
        let memory = |name| bytes_in(&fs::read_to_string("/proc/self/status").unwrap(), name);
        let count = |folder| fs::read_dir(folder).unwrap().count();
        let handles = || count("/proc/self/task") + count("/proc/self/fd");
        let mut heap = own(session, options);
        all(&mut heap).fill(1);
        commit(&mut heap);
        heap.close().unwrap();
        let (before, handles_before) = (memory("VmRSS:"), handles());
        // This resets the peak.
        fs::write("/proc/self/clear_refs", "5").unwrap();
        for _ in 0..8 {
            let mut heap = own(session, options);
            commit_one_byte(&mut heap);
            heap.close().unwrap();
        }
        let peak = memory("VmHWM:") - before;
        assert!(peak < BYTES * 3 / 2, "{peak} bytes at the peak");
        eventually(|| memory("VmRSS:") < before + BYTES / 4 && handles() <= handles_before + 2);
    });
}
