//! Cuts the power of a machine whose client commits by RDMA to a file on a disk.
//!
//! QEMU is killed, so the guest loses its pinned memory and its page cache. The receipts have left
//! the machine by then. The next machine starts on the same disk, and looks for their sets.

use std::path::PathBuf;
use std::time::Duration;

use super::bed::{Bed, RunFolder};
use super::list::OUTLIVE;
use super::machine::{Machine, Net, quoted};
use super::running::{Running, broken};
use super::{Trouble, runner};
use crate::step::{Failure, root};

/// The functions of `file-cuts.sh` that each lead to one moment of a commit.
const MOMENTS: [&str; 4] = ["before_copy", "before_flush", "after_answer", "under_load"];
/// The line with which such a function asks for the cut.
const CUT: &str = "cut the power";
/// Time limit of one machine.
const LIMIT: Duration = Duration::from_secs(600);

/// Runs `outlive demo`, and then cuts the power under load.
pub(super) fn demo() -> Result<(), Trouble> {
    let host = Host::new()?;
    println!("starting a virtual machine with software RoCE, and ext4 on a disk");
    let acknowledged = cut(host.boot("kills; start; under_load")?)?;
    println!("power cut after {acknowledged} persistent commits by RDMA; starting the machine again");
    compare(
        "under_load",
        acknowledged,
        &mut host.boot("start; count under_load")?,
    )?;
    println!("nothing was lost");
    Ok(())
}

/// Cuts the power at each moment.
pub(super) fn check() -> Result<(), Trouble> {
    let host = Host::new()?;
    let mut machine = host.boot(&format!("start; {}", MOMENTS[0]))?;
    for (moment, next) in MOMENTS.iter().zip(MOMENTS[1..].iter().chain(&[""])) {
        let acknowledged = cut(machine)?;
        machine = host.boot(&format!("start; count {moment}; {next}"))?;
        compare(moment, acknowledged, &mut machine)?;
    }
    Ok(())
}

/// Fails unless a unit that skips the copy to the file loses commits.
pub(super) fn teeth() -> Result<(), Trouble> {
    let host = Host::new()?;
    let acknowledged = cut(host.boot("OUTLIVE_BUG=written-is-not-copied start; after_answer")?)?;
    let found = found(&mut host.boot("start; count after_answer")?)?;
    println!("without the copy: {acknowledged} commits acknowledged, {found} found");
    Ok(Failure::if_findings(
        "the deliberate bug was not noticed",
        (found >= acknowledged).into(),
    )?)
}

/// A computer whose disk outlasts its power.
struct Host {
    outlive: PathBuf,
    folder: RunFolder,
}

impl Host {
    fn new() -> Result<Self, Trouble> {
        Ok(Self {
            folder: Bed::ready(Machine::default().kernel)?
                .run_folder()
                .map_err(broken)?,
            outlive: runner::build(&[OUTLIVE])?[&OUTLIVE].clone(),
        })
    }

    fn boot(&self, steps: &str) -> Result<Running, Trouble> {
        let mut shared = vec![root().to_owned()];
        shared.extend(
            self.outlive
                .parent()
                .filter(|folder| !folder.starts_with(root()))
                .map(PathBuf::from),
        );
        let machine = Machine {
            net: Net::Rxe,
            disk: Some(self.folder.path().join("disk")),
            limit: LIMIT,
            shared,
            ..Machine::default()
        };
        let outlive = quoted(&self.outlive.to_string_lossy());
        machine.start(
            root(),
            &[
                "bash",
                "-c",
                &format!("outlive={outlive}; . lab/vm/file-cuts.sh; {steps}"),
            ],
        )
    }
}

/// Cuts the power when the guest asks for it. Returns the number of acknowledged commits.
fn cut(mut machine: Running) -> Result<usize, Failure> {
    let mut receipts = Vec::new();
    loop {
        match machine.line_with("")? {
            line if line == CUT => break,
            line => receipts.push(line),
        }
    }
    let rest = machine.kill()?;
    receipts.extend(
        rest.split_inclusive('\n')
            .filter(|line| line.ends_with('\n'))
            .map(str::to_owned),
    );
    match receipts
        .iter()
        .find(|it| !it.contains("is persistent") || !it.contains("by RDMA"))
    {
        Some(other) => Err(Failure::check("a commit was not persistent by RDMA", other)),
        None => Ok(receipts.len()),
    }
}

fn found(machine: &mut Running) -> Result<usize, Failure> {
    let line = machine.line_with("found ")?;
    line.trim_start_matches("found ")
        .parse()
        .map_err(|_| Failure::check("not a count", &line))
}

fn compare(moment: &str, acknowledged: usize, machine: &mut Running) -> Result<(), Failure> {
    let found = found(machine)?;
    let lost = acknowledged.saturating_sub(found);
    println!(
        "power cut {}: {acknowledged} commits acknowledged, {found} found, {lost} lost",
        moment.replace('_', " ")
    );
    Failure::if_findings("acknowledged commits were lost", lost)
}
