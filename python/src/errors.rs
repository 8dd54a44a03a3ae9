//! The library's errors as exceptions of `outlive.errors`.

use outlive::Error;
use outlive_pair::CallError;
use pyo3::prelude::*;

/// An exception, for calls of the library that pass on the errors of a callback.
pub(crate) struct Raised(pub(crate) PyErr);

impl From<Error> for Raised {
    fn from(error: Error) -> Self {
        Self(to_py(error))
    }
}

/// The outcome of a `with` block's close. The block's own `error` says more than a failed close,
/// unless it stands for a normal end.
pub(crate) fn after_block(closed: PyResult<()>, error: &Bound<'_, PyAny>) -> PyResult<()> {
    closed.or_else(|failure| {
        let closing = error.py().import("outlive._closing")?;
        let is_normal = closing.call_method1("is_normal_end", (error,))?.is_truthy()?;
        if is_normal { Err(failure) } else { Ok(()) }
    })
}

/// The exception's class.
fn class(error: &Error) -> &'static str {
    match error {
        Error::Context { .. } => "ContextError",
        Error::NoSuchRegion { .. } | Error::NoSuchPair { .. } | Error::NoSuchSet { .. } => "NotFound",
        Error::RegionExists { .. } => "Exists",
        Error::Owned { .. } => "Owned",
        Error::Fenced { .. } | Error::LostRace { .. } => "Fenced",
        Error::NoSpace { .. } | Error::DiskFull { .. } | Error::JournalFull { .. } => "Full",
        Error::TooLarge { .. } => "TooLarge",
        Error::NoAccess { .. } => "NoAccess",
        Error::Unreachable { .. } => "Unreachable",
        Error::Corrupt { .. } | Error::Lost { .. } | Error::Unreadable { .. } => "Corrupt",
        Error::TimedOut { .. } => "TimedOut",
        Error::Invalid { .. }
        | Error::Range { .. }
        | Error::Level { .. }
        | Error::NotCheckpoint { .. }
        | Error::OtherContent { .. } => "Invalid",
        Error::Closed => "Closed",
        Error::Withdrawn { .. } => "Changed",
        _ => "Error",
    }
}

pub(crate) fn to_py(error: Error) -> PyErr {
    raise(class(&error), &error.to_string(), |raised| match &error {
        Error::Owned {
            owner, generation, ..
        } => {
            raised.setattr("owner", owner)?;
            raised.setattr("generation", generation)
        }
        Error::Fenced { generation, .. } | Error::LostRace { generation, .. } => {
            raised.setattr("generation", generation)
        }
        Error::TooLarge { bytes, limit, .. } => {
            raised.setattr("bytes", bytes)?;
            raised.setattr("limit", limit)
        }
        Error::Corrupt { sequence, .. } => raised.setattr("sequence", sequence),
        _ => Ok(()),
    })
}

pub(crate) fn of_heap(error: outlive_heap::Error) -> PyErr {
    let message = error.to_string();
    of_heap_with(error, &message)
}

/// An error of the region keeps its own message.
pub(crate) fn of_heap_with(error: outlive_heap::Error, message: &str) -> PyErr {
    use outlive_heap::Error;
    let class = match error {
        Error::Region(error) => return to_py(error),
        Error::NotAHeap { .. } => "Exists",
        Error::Layout { .. } => "Invalid",
        Error::Full { .. } => "Full",
        Error::Stopped { .. } => "Stopped",
        Error::Unusable { .. } | Error::Overwritten { .. } => "Corrupt",
        _ => "Error",
    };
    raise(class, message, |_| Ok(()))
}

/// The error of a call to a member.
pub(crate) fn refused(error: CallError) -> PyErr {
    let class = match &error {
        CallError::NotPrimary { .. } => "NotPrimary",
        CallError::OutcomeUnknown { .. } => "OutcomeUnknown",
        CallError::TooLarge { .. } => "TooLarge",
        CallError::Full { .. } => "Full",
        CallError::RegionMissing { .. } => "Unreachable",
        CallError::Stopped { .. } => "Closed",
        CallError::Failed { .. } => "ServiceError",
        CallError::KeyReused => "KeyReused",
        CallError::BadKey { .. } => "BadKey",
        CallError::EventsGone { .. } => "EventsGone",
        _ => "Invalid",
    };
    raise(class, &error.to_string(), |raised| match &error {
        CallError::NotPrimary { primary } | CallError::OutcomeUnknown { primary } => {
            raised.setattr("primary", primary)
        }
        CallError::TooLarge { bytes, limit_bytes } => {
            raised.setattr("bytes", bytes)?;
            raised.setattr("limit", limit_bytes)
        }
        _ => Ok(()),
    })
}

pub(crate) fn warn(py: Python<'_>, text: &str) -> PyResult<()> {
    py.import("warnings")?.call_method1("warn", (text,)).map(drop)
}

/// An exception of `outlive.errors`, which `add` gives its facts.
pub(crate) fn raise(class: &str, text: &str, add: impl FnOnce(&Bound<'_, PyAny>) -> PyResult<()>) -> PyErr {
    let raised = Python::attach(|py| -> PyResult<PyErr> {
        let raised = py.import("outlive.errors")?.getattr(class)?.call1((text,))?;
        add(&raised)?;
        Ok(PyErr::from_value(raised))
    });
    raised.unwrap_or_else(|failure| failure)
}
