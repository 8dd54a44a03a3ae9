//! `cargo xtask vm power-cuts`: cuts the power before fences that make data persistent, while real
//! processes run in a guest on device DAX. After each cut, the medium must be intact and contain
//! everything that was acknowledged.
//!
//! One machine runs the scenario once, and a QEMU plugin logs what each cut would leave in memory.
//! The same `outlive` program then checks these contents on the host, which is faster.

mod log;
mod recovered;
mod scenario;

use std::fs::{self, File};
use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::Trouble;
use super::bed::Bed;
use super::machine::{self, Dax, Machine};
use super::persistent::{Cuts, Persistent};
use super::running::End;
use super::stores::DEVICE;
use crate::step::{Failure, cargo, existing, root, shown};
use log::Memory;
use recovered::Recovered;
use scenario::{SCENARIO, allowed, script};

/// Size of the NVDIMM in MiB.
const SIZE: u32 = 32;

/// Cut the power while a unit works on persistent memory, and check what the cuts have left
#[derive(clap::Args, Clone, Debug, PartialEq, Eq)]
pub(super) struct PowerCuts {
    /// The number of cuts to check, spread evenly over all cuts
    #[arg(long, value_name = "N", default_value_t = Self::default().points)]
    points: u64,
    /// Selects the cache lines that survive a cut without a flush, whole or torn
    #[arg(long, value_name = "N", default_value_t = Self::default().seed)]
    seed: u64,
    /// A feature that the guest's processor lacks, to prove that its absence is detected.
    #[arg(skip)]
    forget: Option<&'static str>,
    /// The `outlive` to use instead of a new build
    #[arg(long, value_name = "FILE", value_parser = existing)]
    program: Option<PathBuf>,
}

impl Default for PowerCuts {
    fn default() -> Self {
        Self {
            points: 300,
            seed: 1,
            forget: None,
            program: None,
        }
    }
}

impl PowerCuts {
    /// Runs the scenario. Fails at the first cut after which acknowledged data is missing.
    pub(super) fn run(&self) -> Result<(), Trouble> {
        match self.find()? {
            None => Ok(()),
            Some(broken) => Err(Failure::check("power cuts", broken).into()),
        }
    }

    /// The first cut after which acknowledged data is missing, with a description.
    fn find(&self) -> Result<Option<String>, Trouble> {
        match &self.program {
            Some(program) => self.cut(program),
            None => {
                let build = ["build", "--release", "--locked", "--package", "outlive-cli"];
                shown(&mut cargo(&build))?;
                self.cut(&root().join("target/release/outlive"))
            }
        }
    }

    fn cut(&self, outlive: &Path) -> Result<Option<String>, Trouble> {
        let unusable = |error| Failure::check("the files of the power cuts", error);
        let mut machine = Machine {
            dax: Dax::Device,
            limit: Duration::from_secs(900),
            ..Machine::default()
        };
        let bed = Bed::ready(machine.kernel)?;
        let run = bed.run_folder().map_err(unusable)?;
        let at = |name: &str| run.path().join(name);
        let (log, acknowledged) = (at("log"), at("acknowledged"));
        fs::write(&acknowledged, "").map_err(unusable)?;
        machine.shared = vec![run.path().to_owned()];
        machine.shared.extend(outlive.parent().map(Path::to_owned));
        machine.persistent = Persistent {
            size: SIZE,
            lossy: true,
            cuts: Some(Cuts {
                log: log.clone(),
                acknowledged: acknowledged.clone(),
                every: 1,
                seed: self.seed,
                forget: self.forget,
            }),
            ..Persistent::default()
        };
        let script = format!(
            "outlive={}\nwork={}\n{}{}",
            machine::quoted(&outlive.to_string_lossy()),
            machine::quoted(&run.path().to_string_lossy()),
            include_str!("../../../../lab/vm/power-cuts.sh"),
            script(SCENARIO, run.path()).map_err(unusable)?,
        );
        let end = machine.run(run.path(), &["bash", "-c", &script], &mut machine::show)?;
        if end != End::Status(0) {
            return Err(Failure::check("the scenario", end).into());
        }
        let promises = fs::read_to_string(&acknowledged).map_err(unusable)?;
        let all = count(&log).map_err(unusable)?;
        println!("the scenario ran, with {all} fences before which power could go");
        Ok(self.look(&log, all, &promises, &Recovered::new(outlive, run.path()))?)
    }

    /// Checks the selected cuts in order, up to the first with missing data.
    fn look(
        &self,
        log: &Path,
        all: u64,
        promises: &str,
        recovered: &Recovered,
    ) -> Result<Option<String>, Failure> {
        let unreadable = |error| Failure::check("the log of the power cuts", error);
        let mut memory = open(log).map_err(unreadable)?;
        let points = self.points.min(all);
        let mut looked_at = 0;
        for number in 0..all {
            let Some(cut) = memory.next_cut().map_err(unreadable)? else {
                break;
            };
            // Skip cuts until the next selected one.
            if number * points < looked_at * all {
                continue;
            }
            looked_at += 1;
            let told = usize::try_from(cut.acknowledged)
                .unwrap_or(usize::MAX)
                .min(promises.len());
            let expected = allowed(SCENARIO, &promises[..told]);
            let left = &memory.after(&cut)[usize::try_from(DEVICE).expect("a few MiB")..];
            if let Err(why) = recovered.check(left, &expected) {
                return Ok(Some(format!(
                    "cut {number} of {all}, seed {}, when the last note was {:?}: {why}\nwhat was left: {}",
                    self.seed,
                    promises[..told].lines().last().unwrap_or_default(),
                    keep(left)
                )));
            }
        }
        println!("{looked_at} cuts: each left a whole medium with everything that was promised");
        Ok(None)
    }
}

/// The entry for the list of tests.
pub(super) fn check() -> Result<(), Trouble> {
    PowerCuts::default().run()
}

/// Disables each of the two ways in which the unit makes bytes persistent. The power cuts must
/// detect the lost data.
pub(super) fn teeth() -> Result<(), Trouble> {
    for what in ["clwb", "streams"] {
        let asked = PowerCuts {
            forget: Some(what),
            ..PowerCuts::default()
        };
        match asked.find()? {
            Some(broken) => println!("without {what}: {broken}"),
            None => {
                return Err(Failure::check("power cuts", format!("nothing is missed without {what}")).into());
            }
        }
    }
    Ok(())
}

/// Saves the medium after a failed cut and returns its path.
fn keep(left: &[u8]) -> String {
    let path: PathBuf = root().join("target/failed-power-cut.media");
    match fs::write(&path, left) {
        Ok(()) => path.display().to_string(),
        Err(error) => format!("could not be kept: {error}"),
    }
}

fn open(log: &Path) -> std::io::Result<Memory<BufReader<File>>> {
    Ok(Memory::new(
        (SIZE as usize) << 20,
        BufReader::new(File::open(log)?),
    ))
}

fn count(log: &Path) -> std::io::Result<u64> {
    let mut memory = open(log)?;
    let mut count = 0;
    while memory.next_cut()?.is_some() {
        count += 1;
    }
    Ok(count)
}
