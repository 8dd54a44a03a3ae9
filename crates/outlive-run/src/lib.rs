//! Internal to Outlive: the machinery of `outlive run`. Programs use the `outlive` crate.
//!
//! It lets an unmodified program survive its host, with the directory that it works in.
//!
//! The program works in a FUSE file system over an ordinary directory. The owner's side ([`Owned`])
//! makes each change in that directory and appends a record of it to a region, in one step, so that
//! the region has the order that the program saw. On another host a [`Follower`] makes the same
//! changes in its own directory. After a takeover it becomes the owner.
//!
//! ```text
//! program ── FUSE ──► Owned ──► directory            Follower ──► directory
//!                       └─────► region (journal, snapshots, contents of files) ──────┘
//! ```
//!
//! - `fsync` returns when everything before it is committed.
//! - Under a supervisor, the program's packets wait until the changes before them are committed.
//!   Without that gate, `unlink` and `rename` wait as `fsync` does, since programs commit by them.
//! - While the unit is unreachable, callers wait. Only a fence or a corrupt region ends an owner.
//!   Every operation then fails with `EIO`.
//! - A snapshot shares with the one before it what has not changed. A directory may be as large as
//!   half of its [region](region()), which a supervisor grows. Beyond that, writes fail with
//!   `ENOSPC`.
//! - What another process writes into the directory is set aside, and never served.
//! - Nothing that the program started outlives its supervisor.
//!
//! The parts are:
//!
//! - `machine` makes all decisions, and knows no clock, file or process;
//! - [`supervisor`] carries them out;
//! - `service` starts, watches and stops a command, a unit, a container or a Compose project;
//! - [`outlive_directory`] keeps the directory in the region, and `mount` serves it;
//! - `gate` holds the service's packets;
//! - [`program`] holds the mount, and starts a command in namespaces of its own;
//! - [`enter`] runs a command where the program sees its files;
//! - [`address`] gives that host the service's own addresses;
//! - [`relay`] forwards clients to the host that runs the program.
//!
//! An executable that uses [`program`] or [`enter`] calls [`run_stage_if_asked`] first in `main`.

pub mod address;
mod cgroup;
mod cover;
mod enclosure;
pub mod enter;
mod error;
mod fork;
mod gate;
mod identity;
mod known_writers;
mod launch;
mod machine;
mod mount;
mod netlink;
mod notice;
mod owned;
pub mod program;
pub mod relay;
mod service;
mod shell;
#[cfg(test)]
mod simulation;
mod stage;
pub mod supervisor;
mod threads;

pub use mount::{Mounted, mount_options};
pub use outlive_directory::{
    Backlog, BadRecord, Change, Entry, FileId, Follower, Kind, OwnedStatus, OwnerOptions, Permissions,
    RAW_FORMAT, RunError, SavedSnapshot, SnapshotParser, SnapshotPart, Time, Unpacker, changes,
    continued_from, has_changes, local_copy, region, region_for, regions_for,
};
pub use owned::Owned;

/// Carries out a stage, if this process was started as one, and then does not return. Call it
/// first in `main`, before the first thread and before arguments are parsed.
pub fn run_stage_if_asked() {
    let mut arguments = std::env::args_os().skip(1);
    let Some(stage) = arguments.next() else { return };
    let arguments: Vec<_> = arguments.collect();
    let code = match stage.to_str() {
        Some(stage::PROGRAM) => program::run_stage(&arguments),
        Some(stage::ENTER) => enter::run_stage(&arguments),
        Some(stage::GUARD) => service::managed::guard::run(&arguments),
        Some(stage::ADMIT) => service::managed::admission::run(&arguments),
        Some(stage::SWEEP) => gate::sweep::run(&arguments),
        Some(stage::WRITE_BACK) => mount::write_back::run(&arguments),
        Some(stage::COVER) => cover::run(&arguments),
        Some(stage::FLUSH) => program::flush_others(&arguments),
        _ => return,
    };
    std::process::exit(code)
}
