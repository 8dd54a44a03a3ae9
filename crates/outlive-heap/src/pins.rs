//! Asks Linux whether this process has pinned memory, to which devices write without a page fault.
//!
//! The process's status counts the pins of RDMA and of io_uring's registered buffers. It may lack
//! the buffers of a process that can lock any amount of memory, which show only at their ring's
//! descriptor. Linux reports neither a GPU's pins nor those of a read in progress.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use rustix::thread::{CapabilitySet, capabilities};

/// Holds the status up to its count of pins, unless the process is in a thousand groups.
const STATUS_BYTES: usize = 8192;
/// Reading the status costs as much as comparing this many pages.
const STATUS_COST_PAGES: usize = 32;
/// The same for examining one descriptor.
const DESCRIPTOR_COST_PAGES: usize = 8;

/// The pins of this process, for a caller that asks often.
pub(crate) struct Pins {
    status: File,
    /// Rings that were made meanwhile stay uncounted after the process has dropped its privileges.
    was_privileged: bool,
}

/// The answer to one question.
pub(crate) struct Report {
    /// False only if Linux has said that nothing is pinned.
    pub(crate) may_be_pinned: bool,
    /// What the question has cost, in comparisons of a page.
    pub(crate) cost_pages: usize,
}

impl Pins {
    pub(crate) fn open() -> io::Result<Self> {
        Ok(Self {
            status: File::open("/proc/self/status")?,
            was_privileged: is_privileged(),
        })
    }

    pub(crate) fn report(&self) -> Report {
        let mut descriptors = 0;
        let found = self.find(self.was_privileged || is_privileged(), &mut descriptors);
        Report {
            may_be_pinned: found.unwrap_or(true),
            cost_pages: STATUS_COST_PAGES + DESCRIPTOR_COST_PAGES * descriptors,
        }
    }

    fn find(&self, examines_rings: bool, descriptors: &mut usize) -> io::Result<bool> {
        let mut status = [0; STATUS_BYTES];
        let len = self.status.read_at(&mut status, 0)?;
        if !is_zero(&String::from_utf8_lossy(&status[..len]), "VmPin:") {
            return Ok(true);
        }
        if examines_rings {
            for descriptor in fs::read_dir("/proc/self/fd")? {
                *descriptors += 1;
                match has_buffers(&descriptor?) {
                    Ok(false) => {}
                    // Another thread has closed it.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    found => return found,
                }
            }
        }
        Ok(false)
    }
}

/// Whether Linux reports pinned pages now. Without /proc it reports none.
pub(crate) fn are_reported() -> bool {
    let found = Pins::open().and_then(|pins| pins.find(true, &mut 0));
    found.unwrap_or(false)
}

fn is_privileged() -> bool {
    capabilities(None).map_or(true, |sets| sets.permitted.contains(CapabilitySet::IPC_LOCK))
}

/// A ring that is busy may omit its buffers, and then counts as having some.
fn has_buffers(descriptor: &fs::DirEntry) -> io::Result<bool> {
    if fs::read_link(descriptor.path())? != Path::new("anon_inode:[io_uring]") {
        return Ok(false);
    }
    let report = fs::read(Path::new("/proc/self/fdinfo").join(descriptor.file_name()))?;
    Ok(!is_zero(&String::from_utf8_lossy(&report), "UserBufs:"))
}

fn is_zero(report: &str, field: &str) -> bool {
    let value = report.lines().find_map(|line| line.strip_prefix(field));
    value.and_then(|value| value.split_whitespace().next()) == Some("0")
}

#[test]
fn only_a_count_of_zero_says_that_nothing_is_pinned() {
    assert!(is_zero("VmLck:\t 4 kB\nVmPin:\t       0 kB\n", "VmPin:"));
    for report in ["VmLck:\t 0 kB\nVmPin:\t      64 kB\n", "VmLck:\t 0 kB\n"] {
        assert!(!is_zero(report, "VmPin:"));
    }
    assert!(!are_reported() && !Pins::open().unwrap().report().may_be_pinned);
}
