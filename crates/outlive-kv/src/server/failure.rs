//! Converts the errors of a pair's calls to Redis errors.
//!
//! Client libraries act on the first word of an error:
//!
//! - `READONLY`: this member is not primary. Sentinel-aware clients (redis-py, go-redis, ioredis,
//!   Jedis, …) then drop the connection and ask for the primary again, for reads too. `MOVED`
//!   belongs to the cluster protocol, which such clients do not speak.
//! - `MASTERDOWN`: the pair's region is missing, so no member serves. Nothing was changed, and a
//!   later attempt may succeed.
//! - `OOM`: the pair is full. Nothing was changed, reads and deletions still work, and a later
//!   attempt may succeed.
//! - `OUTCOMEUNKNOWN`, `UNKNOWNSESSION`, `OUTOFORDER`, `REPLYFORGOTTEN`, `TOOLARGE`, `STOPPED`:
//!   specific to this server. No client library repeats a request by itself because of them.

use outlive_pair::CallError;

use crate::error::SMALLER;
use crate::reply::Reply;

/// A reply of the pair, or its error in Redis's form, once for each of the request's commands.
pub(super) fn bytes(outcome: Result<Vec<u8>, CallError>, commands: usize) -> Vec<u8> {
    outcome.unwrap_or_else(|error| reply(error).to_vec().repeat(commands))
}

pub(super) fn reply(error: CallError) -> Reply {
    let primary = |primary: Option<String>| primary.unwrap_or_else(|| "unknown".into());
    Reply::Error(match error {
        CallError::NotPrimary { primary: address } => {
            let address = primary(address);
            format!("READONLY This member is not primary and answers no data commands. primary={address}")
        }
        CallError::OutcomeUnknown { primary: address } => {
            let address = primary(address);
            format!(
                "OUTCOMEUNKNOWN The primary changed meanwhile; the request may have been carried out. primary={address}"
            )
        }
        error @ CallError::UnknownSession { .. } => format!("UNKNOWNSESSION {error}"),
        error @ CallError::OutOfOrder { .. } => format!("OUTOFORDER {error}"),
        error @ CallError::ReplyForgotten { .. } => format!("REPLYFORGOTTEN {error}"),
        error @ CallError::TooLarge { .. } => format!("TOOLARGE {error}{SMALLER}"),
        error @ CallError::RegionMissing { .. } => format!("MASTERDOWN {error}"),
        error @ CallError::Full { .. } => format!("OOM {error}"),
        error @ CallError::Stopped { .. } => format!("STOPPED {error}"),
        error => format!("ERR {error}"),
    })
}
