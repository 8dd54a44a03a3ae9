//! Lets an administrative act succeed only with a durable line in the audit log.

use std::future::Future;
use std::io;

use outlive_audit::Audit;
use outlive_proto::ControlError;
use outlive_proto::v1::ErrorCode;

use crate::limits;

/// Runs `act`, which records its own line, and returns when that line is durable.
///
/// # Errors
/// Those of `act`; `DISK_FULL` if it was not run; `TIMED_OUT` if it was done, and its line may be
/// missing.
pub(super) async fn recorded<A>(
    audit: &Audit,
    act: impl Future<Output = Result<A, ControlError>>,
) -> Result<A, ControlError> {
    let pending = audit.begin_act().map_err(|error| {
        let message = format!(
            "nothing was done, because the active manager cannot write its audit log ({error}): free 1 MiB on \
             that disk, or restart the server with another --audit-log"
        );
        ControlError::new(ErrorCode::DiskFull, message)
    })?;
    let answer = act.await?;
    let Some(pending) = pending else {
        return Ok(answer);
    };
    let flush = tokio::task::spawn_blocking(|| pending.flush());
    let flushed = match tokio::time::timeout(limits::AUDIT_FLUSH, flush).await {
        Ok(ended) => ended.unwrap_or_else(|panic| Err(panic.into())),
        Err(_) => Err(io::ErrorKind::TimedOut.into()),
    };
    flushed.map(|()| answer).map_err(|error| {
        let message = format!(
            "this was done, but may be missing from the active manager's audit log ({error}): check that disk"
        );
        ControlError::new(ErrorCode::TimedOut, message)
    })
}
