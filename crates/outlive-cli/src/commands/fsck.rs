//! `outlive fsck`: checks a closed medium.

use std::path::PathBuf;

use clap::Args;
use outlive_media::{MediaError, MediaSpec};
use outlive_server::check::fsck::{self, NotChecked};

use crate::exit::Exit;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::output::count;
use crate::progress;

/// Check a medium that is not in use
///
/// Verifies the medium's header (the superblock) and its catalog, and checks that regions neither
/// overlap nor reach beyond the medium. Then it verifies each region's metadata, snapshots and
/// updates. It changes nothing without --repair.
#[derive(Debug, Args)]
pub(crate) struct Fsck {
    /// The medium: a path, file:PATH, or dax:PATH
    medium: String,
    /// Rewrite damaged metadata from its duplicate on the same medium. This also discards the
    /// writes in a damaged redo log, which may include acknowledged commits, so copy the file first
    #[arg(long)]
    repair: bool,
}

impl Fsck {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let path = self.path()?;
        let bar = progress::spinner("checking");
        let checked = fsck::check(&path, self.repair);
        bar.finish_and_clear();
        let report = checked.map_err(|error| not_checked(&error))?;
        invocation.output.result(&report.json(), || report.text())?;
        match (report.problems(), report.repaired_count()) {
            (0, _) => Ok(()),
            (problems, 0) => Err(Failure::new(
                Exit::Found,
                format!("{}: {}", path.display(), count(problems as u64, "problem")),
            )),
            (problems, repaired) => {
                let message = format!(
                    "{}: {} left, {repaired} repaired",
                    path.display(),
                    count(problems as u64, "problem")
                );
                Err(Failure::new(Exit::Found, message))
            }
        }
    }

    fn path(&self) -> Result<PathBuf, Failure> {
        // Accepts the same syntax as `serve --media`.
        match self.medium.parse::<MediaSpec>() {
            Ok(MediaSpec::Memory { .. }) => Err(Failure::usage(
                "a memory medium ends with its process: there is nothing to check",
            )),
            Ok(MediaSpec::File { path, .. } | MediaSpec::Dax { path, .. }) => Ok(path),
            Err(_) => Ok(PathBuf::from(&self.medium)),
        }
    }
}

fn not_checked(error: &NotChecked) -> Failure {
    match error {
        // Not the error's own message: it explains how to create a medium, which does not help
        // here.
        NotChecked::Medium(MediaError::Missing { path }) => Failure::new(
            Exit::MediaFailed,
            format!("there is no medium at {}", path.display()),
        ),
        NotChecked::Medium(error) => Failure::from_error(Exit::MediaFailed, error),
        error @ (NotChecked::Limit(_) | NotChecked::Newer(_)) => Failure::from_error(Exit::Failure, error),
    }
}
