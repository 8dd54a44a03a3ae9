//! `math.random` and `math.randomseed`. The originals share the C library's generator, whose seed
//! one script could set for all later ones.

use std::cell::Cell;
use std::hash::{BuildHasher, RandomState};

use mlua::{AppDataRef, Lua, Result, Table};

use super::native::{Native, define, fail};

/// The state of POSIX's `lrand48`, so that a seed gives the same numbers as in Redis. Each run
/// begins without a seed, and draws one when it needs it.
#[derive(Default)]
pub(super) struct Generator(Cell<Option<u64>>);

impl Generator {
    fn of<'a>(call: &Native<'a>) -> AppDataRef<'a, Self> {
        call.lua.app_data_ref().expect("each run begins with a generator")
    }

    /// At least 0, and less than 1.
    fn fraction(&self) -> f64 {
        const HIGHEST: u64 = (1 << 31) - 1;
        let state = self.0.get().unwrap_or_else(|| RandomState::new().hash_one(0));
        let state = state.wrapping_mul(0x5_deec_e66d).wrapping_add(11);
        self.0.set(Some(state));
        (((state >> 17) & HIGHEST) % HIGHEST) as f64 / HIGHEST as f64
    }
}

pub(super) fn replace_in(lua: &Lua, math: &Table) -> Result<()> {
    define(lua, math, "randomseed", |call| {
        Generator::of(call)
            .0
            .set(Some(call.integer(1)?.cast_unsigned() << 16 | 0x330e));
        Ok(())
    })?;
    define(lua, math, "random", |call| {
        let fraction = Generator::of(call).fraction();
        let (low, high) = match call.args.len() {
            0 => return Ok(fraction),
            1 => (1.0, call.number(1)?.trunc()),
            2 => (call.number(1)?.trunc(), call.number(2)?.trunc()),
            _ => return fail("wrong number of arguments"),
        };
        match low <= high {
            true => Ok(low + (fraction * (high - low + 1.0)).floor()),
            false => call.bad(call.args.len(), "interval is empty"),
        }
    })
}
