//! Formats sizes, counts and durations for people.

use std::time::Duration;

/// Formats bytes in the largest unit that keeps the figure exact, or with one decimal.
pub fn size(bytes: u64) -> String {
    const UNITS: [&str; 6] = ["KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
    if bytes < 1024 {
        return format!("{bytes} B");
    }
    let exponent = (63 - bytes.leading_zeros()) / 10;
    let unit = UNITS[exponent as usize - 1];
    let one = 1_u64 << (10 * exponent);
    if bytes.is_multiple_of(one) {
        format!("{} {unit}", bytes / one)
    } else {
        // Tenths in integer arithmetic, rounded down: no figure is shown larger than it is.
        format!(
            "{}.{} {unit}",
            bytes / one,
            u128::from(bytes % one) * 10 / u128::from(one)
        )
    }
}

/// A number with its noun in the singular or plural.
pub fn count(number: impl Into<u64>, one: &str) -> String {
    let number = number.into();
    let ending = match number {
        1 => "",
        _ if one.ends_with("sh") => "es",
        _ => "s",
    };
    format!("{number} {one}{ending}")
}

/// Whole microseconds, up to `u64::MAX`.
pub fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

/// Formats an age for people.
pub fn age_text(age: Duration) -> String {
    let minutes = age.as_secs() / 60;
    match minutes {
        0..2 => duration_text(micros(age)),
        2..120 => format!("{minutes} min"),
        120..2880 => format!("{} h", minutes / 60),
        _ => format!("{} days", minutes / 1440),
    }
}

/// Formats microseconds for people.
pub fn duration_text(micros: u64) -> String {
    let tenths = |whole: u64| format!("{}.{}", micros / whole, micros % whole / (whole / 10));
    match micros {
        0..10_000 => format!("{micros} us"),
        10_000..10_000_000 => format!("{} ms", tenths(1000)),
        _ => format!("{} s", tenths(1_000_000)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_read_well() {
        for (bytes, text) in [
            (0, "0 B"),
            (1023, "1023 B"),
            (1024, "1 KiB"),
            (1536, "1.5 KiB"),
            ((1 << 20) - 1, "1023.9 KiB"),
            (64 << 20, "64 MiB"),
            (u64::MAX, "15.9 EiB"),
        ] {
            assert_eq!(size(bytes), text);
        }
    }

    #[test]
    fn one_is_no_plural() {
        for (number, one, text) in [
            (0_u64, "set", "0 sets"),
            (1, "flush", "1 flush"),
            (2, "flush", "2 flushes"),
        ] {
            assert_eq!(count(number, one), text);
        }
    }

    #[test]
    fn ages_read_well() {
        for (seconds, text) in [
            (0, "0 us"),
            (119, "119.0 s"),
            (120, "2 min"),
            (7200, "2 h"),
            (200_000, "2 days"),
        ] {
            assert_eq!(age_text(Duration::from_secs(seconds)), text);
        }
    }

    #[test]
    fn durations_read_well() {
        for (micros, text) in [
            (0, "0 us"),
            (9_999, "9999 us"),
            (12_345, "12.3 ms"),
            (9_999_999, "9999.9 ms"),
            (61_500_000, "61.5 s"),
        ] {
            assert_eq!(duration_text(micros), text);
        }
    }
}
