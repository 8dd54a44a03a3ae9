//! Parses sizes and times as people type them.

use std::time::Duration;

/// Longest time that an option accepts: a year. Longer times overflow deadlines on some clocks.
const LONGEST: Duration = Duration::from_secs(365 * 24 * 3600);

/// Shortest interval of repeated work, so that it pauses in between.
const SHORTEST_INTERVAL: Duration = Duration::from_millis(1);
/// Certificates store times in seconds.
const SHORTEST_VALIDITY: Duration = Duration::from_secs(1);
/// The lifetime of the development authority, which no certificate can exceed.
const LONGEST_VALIDITY: Duration = Duration::from_secs(10 * 365 * 24 * 3600);
/// A region stores the time in 32 bits of seconds.
const LONGEST_RETENTION: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// `0`, `4096`, `64MiB`, `1GB`, `16k`. Units without `i` are decimal.
pub(crate) fn parse_offset(text: &str) -> Result<u64, String> {
    parse_size::parse_size(text).map_err(|error| format!("{error}; write for example 64MiB"))
}

/// As [`parse_offset`], but refuses 0.
pub(crate) fn parse_size(text: &str) -> Result<u64, String> {
    let bytes = parse_offset(text)?;
    if bytes == 0 {
        Err("must be more than 0".to_owned())
    } else {
        Ok(bytes)
    }
}

/// `250ms`, `5s`, `2m`, `1h`, `4w`; a bare number is seconds.
pub(crate) fn parse_time(text: &str) -> Result<Duration, String> {
    let time = parse_any_time(text)?;
    if time > LONGEST {
        Err("must not be longer than a year".to_owned())
    } else {
        Ok(time)
    }
}

/// Parses a time for which a manager is to wait until an order is carried out.
pub(crate) fn parse_order_time(text: &str) -> Result<Duration, String> {
    let time = Some(parse_time(text)?).filter(|it| *it <= outlive_manager::limits::SWITCHOVER);
    time.ok_or_else(|| "must not be longer than 5m".to_owned())
}

/// Formats a time for [`parse_time`], in the largest unit that divides it.
pub(crate) fn whole_units(time: Duration) -> String {
    let seconds = time.as_secs();
    let units = [(86_400, "d"), (3600, "h"), (60, "min")];
    match units.iter().find(|(unit, _)| seconds.is_multiple_of(*unit)) {
        Some((unit, name)) => format!("{}{name}", seconds / unit),
        None => format!("{seconds}s"),
    }
}

/// As [`parse_time`], for the interval of repeated work.
pub(crate) fn parse_interval(text: &str) -> Result<Duration, String> {
    let time = parse_time(text)?;
    if time < SHORTEST_INTERVAL {
        Err("must not be shorter than a millisecond; write for example 1h".to_owned())
    } else {
        Ok(time)
    }
}

/// Parses a certificate's validity: `12h`, `365d`.
pub(crate) fn parse_validity(text: &str) -> Result<Duration, String> {
    let time = parse_any_time(text)?;
    if time < SHORTEST_VALIDITY {
        Err("must not be shorter than a second".to_owned())
    } else if time > LONGEST_VALIDITY {
        Err("must not be longer than ten years".to_owned())
    } else {
        Ok(time)
    }
}

/// A bare number is seconds everywhere else, but people mean days here.
const NEEDS_UNIT: &str = "needs a unit, as in 30d or 12h";

/// The value of `--keep-for`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Retention {
    pub(crate) time: Duration,
}

impl Retention {
    /// `36h`, `30d`, `7y`, or `0`. Not `6m`, which means minutes in other options, and months in
    /// restic and borg.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        if let Some(Ok(number)) = text.trim().strip_suffix('m').map(|it| it.trim().parse::<f64>()) {
            return Err(format!(
                "the unit m could mean minutes or months: write {number}min or {}d",
                number * 31.0
            ));
        }
        let time = parse_any_time(text)?;
        if time > LONGEST_RETENTION {
            return Err("must not be longer than 100 years".to_owned());
        }
        if !time.is_zero() && text.trim().parse::<f64>().is_ok() {
            return Err(NEEDS_UNIT.to_owned());
        }
        Ok(Self { time })
    }

    /// Refuses a bare `0` too.
    pub(crate) fn parse_with_unit(text: &str) -> Result<Duration, String> {
        match text.trim().parse::<f64>() {
            Ok(_) => Err(NEEDS_UNIT.to_owned()),
            Err(_) => Ok(Self::parse(text)?.time),
        }
    }
}

/// As [`parse_time`], without its limit.
pub(crate) fn parse_any_time(text: &str) -> Result<Duration, String> {
    let text = text.trim();
    let split = text
        .find(|c: char| !c.is_ascii_digit() && c != '.')
        .unwrap_or(text.len());
    let (number, unit) = text.split_at(split);
    let seconds_in_unit = match unit.trim() {
        "us" => 1e-6,
        "ms" => 1e-3,
        "" | "s" | "sec" | "second" | "seconds" => 1.0,
        "m" | "min" | "minute" | "minutes" => 60.0,
        "h" | "hour" | "hours" => 3600.0,
        "d" | "day" | "days" => 86_400.0,
        "w" | "week" | "weeks" => 7.0 * 86_400.0,
        "y" | "year" | "years" => 365.0 * 86_400.0,
        other => {
            return Err(format!(
                "unknown unit {other:?}; the units are ms, s, m (minutes), h, d, w and y"
            ));
        }
    };
    let number: f64 = number
        .parse()
        .map_err(|_| format!("{text:?} is not a time; write for example 5s"))?;
    Duration::try_from_secs_f64(number * seconds_in_unit).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_understood() {
        assert_eq!(parse_size("64MiB"), Ok(64 << 20));
        assert_eq!(parse_size("1GB"), Ok(1_000_000_000));
        assert_eq!(parse_size("4096"), Ok(4096));
        for wrong in ["", "0", "lots", "-1", "1XB", "99999999999999999999GiB"] {
            assert!(parse_size(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn snapshots_can_be_kept_for_years() {
        let days = |text| Retention::parse(text).map(|kept| kept.time.as_secs() / 86_400);
        assert_eq!(
            ["4w", "1y", "7y", "30 days"].map(days),
            [28, 365, 7 * 365, 30].map(Ok)
        );
        assert!(days("101y").is_err() && days("1M").is_err());
        assert_eq!(
            ["30", "30s", "0"].map(|text| days(text).is_ok()),
            [false, true, true]
        );
    }

    #[test]
    fn times_are_understood() {
        assert_eq!(parse_time("250ms"), Ok(Duration::from_millis(250)));
        assert_eq!(parse_time("1.5"), Ok(Duration::from_millis(1500)));
        assert_eq!(parse_time("2 m"), Ok(Duration::from_secs(120)));
        assert_eq!(parse_interval("1ms"), Ok(Duration::from_millis(1)));
        for wrong in ["0", "0s", "999us", "9999999h"] {
            assert!(parse_interval(wrong).is_err(), "{wrong:?}");
        }
        for wrong in ["", "ms", "5 parsecs", "-3s", "1e400", "9999999h", ".", "1.2.3s"] {
            assert!(parse_time(wrong).is_err(), "{wrong:?}");
        }
    }
}
