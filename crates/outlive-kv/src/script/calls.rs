//! `redis.call` and `redis.pcall`: the commands of a script.

use mlua::{BorrowedBytes, Either, Error, Result, Value};

use super::native::Native;
use super::numbers::{general, number_of};
use super::replies::to_lua;
use crate::commands::streams::Read;
use crate::commands::{Args, Call, Command, DATABASES, Outcome, check_arity, is_word};
use crate::error::CommandError;
use crate::number::integer;
use crate::reply::{Reply, Shape};
use crate::step::Step;

const UNKNOWN: CommandError = CommandError::text("ERR Unknown Redis command called from script");
const ARITY: CommandError = CommandError::text("ERR Wrong number of args calling Redis command from script");
const NOT_ALLOWED: CommandError = CommandError::text("ERR This Redis command is not allowed from script");
const READ_ONLY: CommandError =
    CommandError::text("ERR Write commands are not allowed from read-only scripts.");
const NO_WORDS: CommandError =
    CommandError::text("ERR Please specify at least one argument for this redis lib call");
const NOT_A_WORD: CommandError =
    CommandError::text("ERR Lua redis lib command arguments must be strings or integers");

/// The request for which a script runs.
pub(super) struct Caller<'a, 's> {
    pub step: &'a mut Step<'s>,
    /// `SELECT` changes it until the script ends.
    pub database: usize,
    pub may_write: bool,
    /// Whether the client speaks RESP3.
    pub resp3: bool,
    pub keys: Args<'a>,
    pub arguments: Args<'a>,
}

impl Caller<'_, '_> {
    /// Raises the command's error.
    pub(super) fn call(&mut self, call: &Native<'_>) -> Result<Value> {
        match self.reply(call)? {
            Reply::Error(text) => Err(Error::external(CommandError::formatted(text))),
            reply => to_lua(call, reply),
        }
    }

    /// Returns the command's error.
    pub(super) fn pcall(&mut self, call: &Native<'_>) -> Result<Value> {
        to_lua(call, self.reply(call)?)
    }

    fn reply(&mut self, call: &Native<'_>) -> Result<Reply> {
        let mut texts = Vec::with_capacity(call.args.len());
        texts.extend(call.args.iter().map_while(word));
        if texts.len() < call.args.len() {
            return Ok(NOT_A_WORD.into());
        }
        let words: Vec<&[u8]> = texts.iter().map(AsRef::as_ref).collect();
        // One long string can be many arguments, and the command may copy each.
        call.budget
            .reserve(call.lua, words.iter().map(|word| word.len()).sum())?;
        let outcome = self.carry_out(&words);
        call.budget.has_written(self.step.effect_bytes());
        match outcome {
            Err(reason) if self.step.is_aborted() => Err(call.budget.stop(reason)),
            Err(error) => Ok(error.into()),
            Ok(reply) if call.choices.resp3.get() => Ok(Shape::of(&words).typed(reply)),
            Ok(reply) => Ok(reply),
        }
    }

    fn carry_out(&mut self, words: Args<'_>) -> Outcome {
        let (name, args) = words.split_first().ok_or(NO_WORDS)?;
        let command = match Command::find(name) {
            _ if is_word(name, "select") => return self.select(args),
            Some(command) if command.is_ordinary() => command,
            _ if crate::server::is_local_command(name) => return Err(NOT_ALLOWED),
            _ => return Err(UNKNOWN),
        };
        check_arity(command.name, command.arity, words.len()).or(Err(ARITY))?;
        if !command.is_for_scripts {
            return Err(NOT_ALLOWED);
        }
        if !self.may_write && !command.only_reads() {
            return Err(READ_ONLY);
        }
        if matches!(command.name, "xread" | "xreadgroup") && Read::parse(words)?.block_ms().is_some() {
            return Err(CommandError::formatted(format!(
                "ERR {} command is not allowed with BLOCK option from scripts",
                name.escape_ascii()
            )));
        }
        self.step.run(Call::new(command, self.database, words))
    }

    fn select(&mut self, args: Args<'_>) -> Outcome {
        let [number] = args else { return Err(ARITY) };
        let database = usize::try_from(integer(number)?)
            .ok()
            .filter(|database| *database < DATABASES);
        self.database = database.ok_or(CommandError::DatabaseIndex)?;
        Ok(Reply::OK)
    }
}

/// Borrows a string. A number gets 17 digits, because the 14 of Lua's own conversion lose some.
fn word(value: &Value) -> Option<Either<BorrowedBytes, String>> {
    match value {
        Value::String(text) => Some(Either::Left(text.as_bytes())),
        other => Some(Either::Right(general(number_of(other)?, 17))),
    }
}
