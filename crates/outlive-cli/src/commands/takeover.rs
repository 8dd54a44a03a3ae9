//! `outlive takeover`: fences the old primary and reads the sets that were still unread.

use clap::Args;
use outlive::layers::{Declaration, Duty};
use outlive::{Set, SetKind, TakeoverOptions};
use serde::{Serialize, Serializer};
use serde_json::Value;

use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::{progress, views};

/// Take a region over from its primary, and shut that primary out
///
/// The unit fences the old primary, which means that it refuses all further writes from it. The
/// command prints a report of the takeover, called its certificate. Then it releases the region, so
/// that another primary can open it.
#[derive(Debug, Args)]
pub(crate) struct Takeover {
    /// The region
    name: String,
    /// Discard committed sets that are damaged, and report which ones were lost
    #[arg(long)]
    accept_loss: bool,
}

/// The result as JSON.
#[derive(Serialize)]
struct Report<'a> {
    #[serde(flatten)]
    certificate: Value,
    #[serde(serialize_with = "one_by_one")]
    sets: &'a [Set],
}

/// A set's view takes 800 bytes of memory, and a region can have millions.
fn one_by_one<S: Serializer>(sets: &[Set], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(sets.iter().map(views::set))
}

impl Takeover {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let session = invocation
            .session()?
            .declaring(Declaration::maintenance().duty(Duty::Job));
        let mut backup = session.backup(&self.name)?;
        let mut options = TakeoverOptions::owner(format!("outlive process {}", std::process::id()));
        options.accept_loss = self.accept_loss;
        // A spinner, because a failing device may take long for each block that it cannot read.
        let bar = progress::spinner("taking over");
        let taken = backup.takeover(&options);
        bar.finish_and_clear();
        let mut taken = taken?;
        taken.primary.close()?;
        taken
            .unread
            .retain(|set| matches!(set.kind, SetKind::Snapshot | SetKind::Update));
        let report = Report {
            certificate: views::certificate(&taken.certificate),
            sets: &taken.unread,
        };
        invocation
            .output
            .result(&report, || taken.certificate.to_string())
    }
}
