//! Converts Lua's numbers as the C code of Redis does.

use mlua::Value;

/// Lua 5.1 has only floats, but `mlua` presents whole ones as integers.
pub(super) fn number_of(value: &Value) -> Option<f64> {
    value.as_number().or_else(|| Some(value.as_integer()? as f64))
}

/// Drops the fraction. A number without a 64-bit value becomes the lowest one, as on x86-64.
#[expect(clippy::cast_possible_truncation, reason = "this is its purpose")]
pub(super) fn truncated(number: f64) -> i64 {
    if number < i64::MAX as f64 {
        number as i64
    } else {
        i64::MIN
    }
}

/// Rounds to single precision.
#[expect(clippy::cast_possible_truncation, reason = "this is its purpose")]
pub(super) fn single(number: f64) -> f32 {
    number as f32
}

/// The format `%g` of `printf`, with 1 to 17 significant digits.
pub(super) fn general(number: f64, digits: usize) -> String {
    let whole = truncated(number);
    let magnitude = whole.unsigned_abs().max(1).ilog10() as usize;
    if (whole as f64).to_bits() == number.to_bits() && magnitude < digits {
        return whole.to_string();
    }
    let decimals = digits - 1;
    let scientific = format!("{number:.decimals$e}");
    let Some((mantissa, exponent)) = scientific.split_once('e') else {
        let sign = if number.is_sign_negative() { "-" } else { "" };
        return format!("{sign}{}", if number.is_nan() { "nan" } else { "inf" });
    };
    let trimmed = |text: &str| match text.contains('.') {
        true => text.trim_end_matches('0').trim_end_matches('.').to_owned(),
        false => text.to_owned(),
    };
    let exponent: isize = exponent.parse().expect("{:e} writes an integer exponent");
    match decimals.checked_add_signed(-exponent) {
        Some(decimals) if exponent >= -4 => trimmed(&format!("{number:.decimals$}")),
        _ => format!("{}e{exponent:+03}", trimmed(mantissa)),
    }
}
