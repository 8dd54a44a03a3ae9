//! `math.random` and `math.randomseed`. The originals share the C library's generator, whose seed
//! one script could set for all later ones.

use std::hash::{BuildHasher, RandomState};

use mlua::{Lua, Result, Table};

use super::native::{Native, define, fail};

pub(super) fn replace_in(lua: &Lua, math: &Table) -> Result<()> {
    define(lua, math, "randomseed", |call| {
        let seed = call.integer(1)?.cast_unsigned();
        call.choices.random.set(Some(seed << 16 | 0x330e));
        Ok(())
    })?;
    define(lua, math, "random", |call| {
        let fraction = fraction(call);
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

/// At least 0, and less than 1. With POSIX's `lrand48`, a seed gives the same numbers as in Redis.
fn fraction(call: &Native<'_>) -> f64 {
    const HIGHEST: u64 = (1 << 31) - 1;
    let random = &call.choices.random;
    let state = random.get().unwrap_or_else(|| RandomState::new().hash_one(0));
    let state = state.wrapping_mul(0x5_deec_e66d).wrapping_add(11);
    random.set(Some(state));
    (((state >> 17) & HIGHEST) % HIGHEST) as f64 / HIGHEST as f64
}
