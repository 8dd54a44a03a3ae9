//! The errors of this crate.

use std::io;
use std::sync::Arc;

use crate::format::Fault;
use crate::{Findings, Location};

/// Every error of a heap.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the messages explain the fields")]
pub enum Error {
    /// An error that any region can have, such as a fence or an invalid call.
    #[error(transparent)]
    Region(#[from] outlive::Error),
    /// The region belongs to another kind of owner.
    #[error("region {region} holds something else than a heap: choose another name, or delete it")]
    NotAHeap { region: String },
    /// The heap has another [layout number](crate::Options::layout).
    #[error(
        "heap {region} has layout {found}, and this program expects {expected}: run a build for \
         layout {found}, or one that migrates from it"
    )]
    Layout {
        region: String,
        found: u64,
        expected: u64,
    },
    /// The region's sets verify, but give no heap that this process can use.
    #[error("heap {region} cannot be loaded: set {sequence} {problem}")]
    Unusable {
        region: String,
        sequence: u64,
        problem: String,
    },
    /// No free block is large enough. [`Heap::explain`](crate::Heap::explain) says why the heap
    /// has not grown.
    #[error("the heap of {size} bytes has no room for {wanted} more, and cannot grow that far")]
    Full { size: usize, wanted: usize },
    /// The allocator's own data is not valid.
    #[error(
        "the heap's allocator finds no valid block at offset {offset}: the program has freed a \
         block twice, or written outside one; roll back instead of committing"
    )]
    Overwritten { offset: usize },
    /// [Checking](crate::Options::checks) has found changes that the finder missed.
    #[error("nothing was committed, and the next commit includes these changes: {0}")]
    Missed(Findings),
    /// A C++ container in the heap uses other memory, so no successor would have its elements.
    #[error(
        "nothing was committed, because the {container} at {at} allocates outside the heap: use its \
         std::pmr version, and construct it with the heap's resource() or give the class around it an \
         allocator_type (if these are uninitialised bytes instead, initialise them)"
    )]
    Outside { container: &'static str, at: Location },
    /// An operator has run `outlive stop`. The program should exit, and not be restarted.
    #[error("an operator has stopped heap {region}, which keeps all its commits")]
    Stopped { region: String },
    /// The operating system refused.
    #[error("cannot {action}: {cause}")]
    System { action: String, cause: Arc<io::Error> },
}

impl Error {
    /// The command's exit code for such an error; see [`outlive::Error::exit_code`].
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Region(error) => error.exit_code(),
            Self::System { .. } => 1,
            Self::Layout { .. } => 2,
            Self::NotAHeap { .. } => 4,
            Self::Full { .. } => 5,
            Self::Unusable { .. } | Self::Overwritten { .. } => 11,
            Self::Missed(_) | Self::Outside { .. } => 13,
            Self::Stopped { .. } => 19,
        }
    }

    /// Whether a [`Standby`](crate::Standby) that has returned this error may still become the
    /// owner without an operator's help.
    pub fn is_transient(&self) -> bool {
        use outlive::Error::{FenceUnconfirmed, Fenced, LostRace, Overwritten, Owned, Unreachable};
        matches!(
            self,
            Self::Region(
                Owned { .. }
                    | LostRace { .. }
                    | Fenced { .. }
                    | FenceUnconfirmed { .. }
                    | Unreachable { .. }
                    | Overwritten { .. }
            )
        )
    }

    /// Whether a commit with this error may have written something.
    pub(crate) fn ends_heap(&self) -> bool {
        !matches!(self, Self::Outside { .. })
    }

    pub(crate) fn of_set(region: &str, sequence: u64, fault: Fault) -> Self {
        let (region, problem) = (region.to_owned(), fault.to_string());
        match fault {
            Fault::Foreign => Self::NotAHeap { region },
            _ => Self::Unusable {
                region,
                sequence,
                problem,
            },
        }
    }

    pub(crate) fn invalid(reason: impl Into<String>) -> Self {
        let reason = reason.into();
        outlive::Error::Invalid { reason }.into()
    }

    /// For `map_err`. `action` continues the word "cannot".
    pub(crate) fn system(action: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        |cause| Self::System {
            action: action.into(),
            cause: Arc::new(cause),
        }
    }
}
