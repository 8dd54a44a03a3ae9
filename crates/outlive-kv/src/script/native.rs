//! Functions that are written in Rust and called by scripts: their arguments, errors and bounds.
//!
//! A function fails in one of two ways, as in Redis. [`fail`] gives the script a string with its
//! position. A [`CommandError`](crate::CommandError) gives it a table with the field `err`.

use std::cell::Cell;
use std::fmt::Display;

use mlua::{AppDataRef, BorrowedBytes, Error, IntoLuaMulti, Lua, MultiValue, Result, Table, Value};

use super::budget::{Budget, VALUE_WORK};
use super::json;
use super::numbers::{number_of, truncated};

/// The name under which scripts are compiled.
pub(super) const SOURCE: &str = "@user_script";
/// Most results of one function. Lua's stack holds no more.
const MAX_RESULTS: usize = 8000;
/// Most frames that are searched for the script's line.
const MAX_FRAMES: usize = 16;
/// A shorter string is allocated before the bound on memory is checked.
const SMALL_BYTES: usize = 16 << 10;

/// What a script has chosen. It ends with the script.
#[derive(Default)]
pub(super) struct Choices {
    pub json: json::Settings,
    /// The state of `math.random`, once it has been seeded or used.
    pub random: Cell<Option<u64>>,
    /// Set by `redis.setresp`.
    pub resp3: Cell<bool>,
}

/// The state of the running script.
pub(super) fn running(lua: &Lua) -> AppDataRef<'_, (Budget, Choices)> {
    lua.app_data_ref().expect("Lua runs only with a budget")
}

/// One call of a function. Arguments are numbered from 1, as in Lua's messages.
pub(super) struct Native<'a> {
    pub lua: &'a Lua,
    pub budget: &'a Budget,
    pub choices: &'a Choices,
    pub args: MultiValue,
    name: &'static str,
}

/// Adds a function to a library.
pub(super) fn define<R: IntoLuaMulti>(
    lua: &Lua,
    library: &Table,
    name: &'static str,
    body: impl Fn(&Native<'_>) -> Result<R> + 'static,
) -> Result<()> {
    let function = lua.create_function(move |lua, args| enter(lua, name, args, &body))?;
    library.raw_set(name, function)
}

/// Runs the body of a function. Lua's allocator has no limit meanwhile: with one, `mlua` makes a
/// protected call for each allocation. The body enforces the bounds through [`Native`] instead.
pub(super) fn enter<R>(
    lua: &Lua,
    name: &'static str,
    args: MultiValue,
    body: impl FnOnce(&Native<'_>) -> Result<R>,
) -> Result<R> {
    let limit = lua.set_memory_limit(0)?;
    let (budget, choices) = &*running(lua);
    let result = body(&Native {
        lua,
        budget,
        choices,
        args,
        name,
    });
    lua.set_memory_limit(limit)?;
    // As in Lua, an error has no position if `pcall` has called the function directly.
    let line = || {
        lua.inspect_stack(1, |caller| caller.current_line())?
            .and(script_line(lua))
    };
    result.map_err(|error| match (error, line()) {
        (Error::RuntimeError(text), Some(line)) => Error::runtime(format!("{}:{line}: {text}", &SOURCE[1..])),
        (error, _) => error,
    })
}

/// The line that the script is executing.
pub(super) fn script_line(lua: &Lua) -> Option<usize> {
    (1..MAX_FRAMES).find_map(|level| {
        lua.inspect_stack(level, |frame| {
            frame
                .current_line()
                .filter(|_| frame.source().source.as_deref() == Some(SOURCE))
        })?
    })
}

pub(super) fn fail<T>(message: impl Display) -> Result<T> {
    Err(Error::runtime(message))
}

/// What Lua's `type` returns.
pub(super) fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Integer(_) => "number",
        Value::LightUserData(_) => "userdata",
        other => other.type_name(),
    }
}

impl Native<'_> {
    pub(super) fn arg(&self, at: usize) -> &Value {
        self.args.get(at - 1).unwrap_or(&Value::Nil)
    }

    /// A string, or a number as one.
    pub(super) fn bytes(&self, at: usize) -> Result<BorrowedBytes> {
        match self.lua.coerce_string(self.arg(at).clone())? {
            Some(text) => Ok(text.as_bytes()),
            None => self.wrong_type(at, "string"),
        }
    }

    /// A number, or a string that is one.
    pub(super) fn number(&self, at: usize) -> Result<f64> {
        if let Some(number) = number_of(self.arg(at)) {
            return Ok(number);
        }
        // The string may be long.
        self.budget.check()?;
        self.lua
            .coerce_number(self.arg(at).clone())?
            .map_or_else(|| self.wrong_type(at, "number"), Ok)
    }

    pub(super) fn integer(&self, at: usize) -> Result<i64> {
        self.number(at).map(truncated)
    }

    pub(super) fn integer_or(&self, at: usize, default: i64) -> Result<i64> {
        if self.arg(at).is_nil() {
            Ok(default)
        } else {
            self.integer(at)
        }
    }

    pub(super) fn bad<T>(&self, at: usize, why: impl Display) -> Result<T> {
        fail(format!("bad argument #{at} to '{}' ({why})", self.name))
    }

    fn wrong_type<T>(&self, at: usize, expected: &str) -> Result<T> {
        let found = self.args.get(at - 1).map_or("no value", type_name);
        self.bad(at, format!("{expected} expected, got {found}"))
    }

    pub(super) fn spend(&self, work: usize) -> Result<()> {
        self.budget.spend(self.lua, work)
    }

    /// Creates a string within the bounds.
    pub(super) fn string(&self, bytes: &[u8]) -> Result<Value> {
        match bytes.len() < SMALL_BYTES {
            true => self.spend(VALUE_WORK + bytes.len())?,
            false => self.budget.reserve(self.lua, bytes.len())?,
        }
        self.lua.create_string(bytes).map(Value::String)
    }

    /// Extends a buffer within the bounds.
    pub(super) fn append(&self, buffer: &mut Vec<u8>, bytes: &[u8]) -> Result<()> {
        let len = buffer.len() + bytes.len();
        match len > buffer.capacity().max(SMALL_BYTES) {
            true => self.budget.reserve(self.lua, len)?,
            false => self.spend(1 + bytes.len())?,
        }
        buffer.extend_from_slice(bytes);
        Ok(())
    }

    /// Adds one of a variable number of results.
    pub(super) fn push(&self, results: &mut MultiValue, value: Value) -> Result<()> {
        if results.len() == MAX_RESULTS {
            return fail(format!("too many results to {}", self.name));
        }
        results.push_back(value);
        Ok(())
    }

    /// The number of entries of a table, and its highest key if all are positive C `int`s.
    pub(super) fn measure(&self, table: &Table) -> Result<(usize, Option<usize>)> {
        let (mut entries, mut highest) = (0, Some(0));
        table.for_each(|key: Value, _: bool| {
            entries += 1;
            let index = key.as_usize().filter(|index| (1..1 << 31).contains(index));
            highest = highest.zip(index).map(|(highest, index)| index.max(highest));
            self.spend(VALUE_WORK)
        })?;
        // Lua also walks the slots of entries that were removed, which cannot be counted.
        self.budget.check()?;
        Ok((entries, highest))
    }
}
