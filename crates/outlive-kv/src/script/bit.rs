//! The library `bit`: operations on signed integers of 32 bits.

use mlua::{Lua, Result, Table};

use super::native::{Native, define};

pub(super) fn library(lua: &Lua) -> Result<Table> {
    let bit = lua.create_table()?;
    let unary = |name, with: fn(u32) -> u32| {
        let body = move |call: &Native<'_>| Ok(with(bits(call, 1)?).cast_signed());
        define(lua, &bit, name, body)
    };
    unary("tobit", |bits| bits)?;
    unary("bnot", |bits| !bits)?;
    unary("bswap", u32::swap_bytes)?;
    let fold = |name, with: fn(u32, u32) -> u32| {
        define(lua, &bit, name, move |call| {
            let next = |all, at| bits(call, at).map(|one| with(all, one));
            (2..=call.args.len())
                .try_fold(bits(call, 1)?, next)
                .map(u32::cast_signed)
        })
    };
    fold("band", |all, one| all & one)?;
    fold("bor", |all, one| all | one)?;
    fold("bxor", |all, one| all ^ one)?;
    let shift = |name, with: fn(u32, u32) -> u32| {
        define(lua, &bit, name, move |call| {
            Ok(with(bits(call, 1)?, bits(call, 2)?).cast_signed())
        })
    };
    shift("lshift", u32::wrapping_shl)?;
    shift("rshift", u32::wrapping_shr)?;
    shift("arshift", |bits, by| {
        bits.cast_signed().wrapping_shr(by).cast_unsigned()
    })?;
    shift("rol", u32::rotate_left)?;
    shift("ror", u32::rotate_right)?;
    define(lua, &bit, "tohex", |call| {
        let number = bits(call, 1)?;
        let digits = if call.args.len() < 2 { 8 } else { bits(call, 2)? }.cast_signed();
        let mut all = match digits {
            ..0 => format!("{number:08X}"),
            0.. => format!("{number:08x}"),
        };
        Ok(all.split_off(8_usize.saturating_sub(digits.unsigned_abs() as usize)))
    })?;
    Ok(bit)
}

/// An argument, rounded and modulo 2³². The sum has that integer in the low bits of its mantissa.
fn bits(call: &Native<'_>, at: usize) -> Result<u32> {
    let sum = call.number(at)? + (3_u64 << 51) as f64;
    Ok((sum.to_bits() & 0xffff_ffff) as u32)
}
