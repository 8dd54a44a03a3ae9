//! Commands whose first argument names what they do.

use super::{Args, fits_arity, is_word};
use crate::error::CommandError;
use crate::reply::Reply;

/// Names in lower case, each with its arity and its line in the reply to `HELP`.
pub(crate) type Subcommands = &'static [(&'static str, i8, &'static str)];

/// Finds the subcommand's name, and checks its number of arguments.
pub(crate) fn find(
    command: &'static str,
    all: Subcommands,
    args: Args<'_>,
) -> Result<&'static str, CommandError> {
    match all.iter().find(|(name, ..)| is_word(args[0], name)) {
        Some((name, arity, _)) if fits_arity(*arity, args.len() + 1) => Ok(name),
        Some((name, ..)) => Err(CommandError::Arity(format!("{command}|{name}").to_lowercase())),
        None => Err(unknown(command, args[0])),
    }
}

pub(crate) fn help(all: Subcommands) -> Reply {
    Reply::Array(all.iter().map(|(.., usage)| Reply::Status(usage)).collect())
}

/// Redis's error for an unknown subcommand, whose name is cut at 128 bytes.
pub(crate) fn unknown(command: &'static str, name: &[u8]) -> CommandError {
    let subcommand = String::from_utf8_lossy(&name[..name.len().min(128)]).into_owned();
    CommandError::UnknownSubcommand { command, subcommand }
}

/// Redis's error for wrong options of a known subcommand.
pub(super) fn syntax(command: &str, args: Args<'_>) -> CommandError {
    let name = String::from_utf8_lossy(args[0]);
    CommandError::formatted(format!(
        "ERR unknown subcommand or wrong number of arguments for '{name}'. Try {command} HELP."
    ))
}
