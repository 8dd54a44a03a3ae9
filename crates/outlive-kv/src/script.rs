//! Lua scripts: `EVAL`, `EVALSHA`, their read-only forms, and `SCRIPT`.
//!
//! Only the primary runs a script, and the journal has the commands that it called (see
//! [`Step`]). So a script need not be deterministic, and nothing here is part of the state. Only
//! the [sessions](crate::sessions) of proxies keep the sources that they use.
//!
//! A script that fails keeps its earlier writes, as in Redis. A script that exceeds a bound
//! (`budget.rs`) aborts its step, and changes nothing.

use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use crate::commands::subcommand::{self, Subcommands};
use crate::commands::{Call, Command, NO_KEYS, Outcome, is_word, step};
use crate::error::CommandError;
use crate::memory;
use crate::number::integer;
use crate::reply::Reply;
use crate::step::Step;

mod bit;
mod budget;
mod cache;
mod calls;
mod interpreter;
mod json;
mod math;
mod msgpack;
mod native;
mod numbers;
mod pattern;
mod redis;
mod replies;
mod shebang;
mod states;
mod strings;
mod structs;
#[cfg(test)]
mod tests;

use cache::{Cache, Origin};
pub(crate) use cache::{Digest, MAX_CODE_BYTES, MAX_SCRIPTS};
use calls::Caller;
use shebang::Access;
use states::States;

pub(crate) const COMMANDS: &[Command] = &[
    step("eval", -3, NO_KEYS, eval).not_for_scripts(),
    step("eval_ro", -3, NO_KEYS, eval).not_for_scripts(),
    step("evalsha", -3, NO_KEYS, eval).not_for_scripts(),
    step("evalsha_ro", -3, NO_KEYS, eval).not_for_scripts(),
    step("script", -2, NO_KEYS, script).not_for_scripts(),
];

const SUBCOMMANDS: Subcommands = &[
    ("load", 3, "LOAD script"),
    ("exists", -3, "EXISTS sha1 [sha1 ...]"),
    ("flush", -2, "FLUSH [ASYNC|SYNC]"),
    ("kill", 2, "KILL"),
    ("debug", 3, "DEBUG NO"),
    ("help", 2, "HELP"),
];

const FLUSH_OPTION: CommandError = CommandError::text("ERR SCRIPT FLUSH only support SYNC|ASYNC option");
const NO_SCRIPT: CommandError = CommandError::text("NOSCRIPT No matching script. Please use EVAL.");

/// The scripts that this member has received.
#[derive(Clone, Default)]
pub(crate) struct Scripts(Arc<Shared>);

/// The figures are outside the lock, so that `INFO` does not wait for a script.
#[derive(Default)]
struct Shared {
    cache: Mutex<Cache>,
    count: AtomicUsize,
    states: States,
}

impl Scripts {
    pub(crate) fn count(&self) -> usize {
        self.0.count.load(Ordering::Relaxed)
    }

    /// The size of Lua's heaps.
    pub(crate) fn heap_bytes(&self) -> usize {
        self.0.states.bytes()
    }

    fn with<T>(&self, work: impl FnOnce(&mut Cache, &States) -> T) -> T {
        // A panic in a script leaves the cache valid.
        let mut cache = self.0.cache.lock().unwrap_or_else(PoisonError::into_inner);
        let result = work(&mut cache, &self.0.states);
        self.0.count.store(cache.count(), Ordering::Relaxed);
        result
    }
}

impl fmt::Debug for Scripts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Scripts({} in {} bytes)", self.count(), self.heap_bytes())
    }
}

fn eval(step: &mut Step<'_>, call: Call<'_>) -> Outcome {
    let (name, args, local) = (call.command.name, call.args(), step.local);
    let keys = usize::try_from(integer(args[1])?)
        .or(Err(CommandError::text("ERR Number of keys can't be negative")))?;
    let (keys, arguments) = args[2..]
        .split_at_checked(keys)
        .ok_or(CommandError::TooManyKeys)?;
    // Lua gets its arguments before the script's bounds begin.
    memory::afford(memory::write_bytes(
        args.len(),
        args[2..].iter().map(|word| word.len()).sum(),
    ))?;
    local.scripts.with(|cache, states| {
        let digest = match name.starts_with("evalsha") {
            true => Digest::parse(args[0]).ok_or(NO_SCRIPT)?,
            false => cache.add(args[0], Origin::Eval, states)?,
        };
        if !cache.contains(&digest) {
            cache.add(&step.kept_script(&digest).ok_or(NO_SCRIPT)?, Origin::Load, states)?;
        }
        let (bounds, script) = (cache.bounds, cache.touch(&digest).ok_or(NO_SCRIPT)?);
        step.use_script(&digest, &script.source);
        let may_write = match (script.access, name.ends_with("_ro")) {
            (Access::Writes, true) => {
                return Err(CommandError::text(
                    "ERR Can not execute a script with write flag using *_ro command.",
                ));
            }
            (access, is_read_only) => !is_read_only && access != Access::Reads,
        };
        let caller = Caller {
            step,
            database: call.database,
            may_write,
            resp3: call.resp3,
            keys,
            arguments,
        };
        states
            .with(|lua| lua.run(&digest, &script.code, caller, bounds))
            .inspect_err(|reason| step.abort(reason.clone()))
    })
}

fn script(step: &mut Step<'_>, call: Call<'_>) -> Outcome {
    let name = subcommand::find("SCRIPT", SUBCOMMANDS, call.args())?;
    let args = &call.args()[1..];
    let only = |word| matches!(args, [arg] if is_word(arg, word));
    let local = step.local;
    local.scripts.with(|cache, states| match name {
        "load" => {
            let digest = cache.add(args[0], Origin::Load, states)?;
            step.use_script(&digest, &cache.touch(&digest).ok_or(NO_SCRIPT)?.source);
            Ok(Reply::bulk(digest))
        }
        "exists" => {
            let has = |digest| cache.contains(&digest) || step.kept_script(&digest).is_some();
            let is_known = |text: &&[u8]| Digest::parse(text).is_some_and(has);
            Ok(Reply::Array(args.iter().map(is_known).map(Reply::flag).collect()))
        }
        "flush" if args.is_empty() || only("sync") || only("async") => {
            step.flush_scripts()?;
            *cache = Cache::default();
            states::discard();
            Ok(Reply::OK)
        }
        "flush" => Err(FLUSH_OPTION),
        // This command has waited for its turn, so any script has ended or been stopped.
        "kill" => Err(CommandError::text("NOTBUSY No scripts in execution right now.")),
        "debug" if only("no") => Ok(Reply::OK),
        "debug" => Err(CommandError::text("ERR this server has no debugger for scripts")),
        _ => Ok(subcommand::help(SUBCOMMANDS)),
    })
}
