//! Parses points in time as people type them.

use std::time::Duration;

use time::format_description::well_known::Iso8601;
use time::{Date, OffsetDateTime, PrimitiveDateTime};
use tz::TimeZone;

use crate::output::time;
use crate::quantity::parse_any_time;

/// A point in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Moment {
    pub(crate) unix_ms: u64,
    form: Form,
}

/// How a moment was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    Exact,
    WithoutZone,
    /// `yesterday` has no time of day.
    Yesterday,
}

impl Moment {
    /// Accepts `2026-12-20T18:00`, `2026-12-20 18:00:05`, `2026-12-20` and
    /// `2026-12-20T18:00+01:00`, in UTC unless an offset is given. Also accepts `now`, `yesterday`,
    /// `3h ago`, and `@1797789600.25`, seconds since 1970 as printed by `date +%s`.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        Self::parse_at(text.trim(), OffsetDateTime::now_utc())
    }

    fn parse_at(text: &str, now: OffsetDateTime) -> Result<Self, String> {
        let before_1970 = || "it is before 1970".to_owned();
        let ago = |time: Duration| {
            let moment = time.try_into().ok().and_then(|time| now.checked_sub(time));
            moment.ok_or_else(before_1970)
        };
        if let Some(seconds) = text.strip_prefix('@') {
            // Round: a binary fraction is rarely a whole number of milliseconds.
            let rounded = parse_any_time(seconds)?.saturating_add(Duration::from_micros(500));
            let unix_ms = u64::try_from(rounded.as_millis()).map_err(|error| error.to_string())?;
            let form = Form::Exact;
            return Ok(Self { unix_ms, form });
        }
        let (moment, form) = match (text, text.strip_suffix(" ago")) {
            ("now", _) => (now, Form::Exact),
            ("yesterday", _) => (ago(Duration::from_secs(24 * 3600))?, Form::Yesterday),
            (_, Some(time)) => (ago(parse_any_time(time)?)?, Form::Exact),
            (_, None) => calendar(text).ok_or_else(|| {
                format!("{text:?} is no time; write for example 2026-12-20T18:00, yesterday or \"3h ago\"")
            })?,
        };
        let unix_ms = u64::try_from(moment.unix_timestamp_nanos() / 1_000_000).map_err(|_| before_1970())?;
        Ok(Self { unix_ms, form })
    }

    /// Says which moment was taken, if the user may have meant another one.
    pub(crate) fn remark(self) -> Option<String> {
        self.remark_in(local_zone().as_ref())
    }

    fn remark_in(self, zone: Option<&TimeZone>) -> Option<String> {
        let taken = time(self.unix_ms);
        match self.form {
            Form::Exact => None,
            Form::Yesterday => Some(format!("yesterday is taken as 24 hours ago, {taken}")),
            Form::WithoutZone => {
                let local = zone.zip(i64::try_from(self.unix_ms / 1000).ok());
                let local = local.and_then(|(zone, seconds)| zone.find_local_time_type(seconds).ok());
                let offset = match local.map(|local| local.ut_offset() / 60) {
                    Some(0) => return None,
                    Some(minutes) => {
                        let sign = if minutes < 0 { '-' } else { '+' };
                        format!("{sign}{:02}:{:02}", minutes.abs() / 60, minutes.abs() % 60)
                    }
                    None => "its offset".to_owned(),
                };
                Some(format!(
                    "has no zone, so it is taken as UTC: {taken}. For local time, add {offset} to the time of day"
                ))
            }
        }
    }
}

fn calendar(text: &str) -> Option<(OffsetDateTime, Form)> {
    let text = text.replacen(' ', "T", 1);
    // `date` and PostgreSQL put a space before the zone.
    let text = text.replace(" +", "+").replace(" -", "-").replace(" UTC", "Z");
    if let Ok(moment) = OffsetDateTime::parse(&text, &Iso8601::DEFAULT) {
        return Some((moment, Form::Exact));
    }
    let moment = PrimitiveDateTime::parse(&text, &Iso8601::DEFAULT)
        .or_else(|_| Date::parse(&text, &Iso8601::DEFAULT).map(Date::midnight));
    Some((moment.ok()?.assume_utc(), Form::WithoutZone))
}

/// `None` if `TZ` names a zone that is not known.
fn local_zone() -> Option<TimeZone> {
    match std::env::var("TZ").as_deref() {
        Ok("" | "UTC") => Some(TimeZone::utc()),
        Ok(name) => TimeZone::from_posix_tz(name).ok(),
        Err(_) => Some(TimeZone::local().unwrap_or_else(|_| TimeZone::utc())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EVENING: u64 = 1_797_789_600_000;
    const HOUR: u64 = 3_600_000;

    fn parse_moment(text: &str) -> Result<u64, String> {
        Moment::parse(text).map(|moment| moment.unix_ms)
    }

    #[test]
    fn moments_are_understood() {
        for text in [
            "2026-12-20T18:00",
            "2026-12-20 18:00:00",
            " 2026-12-20T18:00:00.000Z",
            "2026-12-20T19:00+01:00",
        ] {
            assert_eq!(parse_moment(text), Ok(EVENING), "{text}");
        }
        assert_eq!(parse_moment("2026-12-20"), Ok(EVENING - 18 * HOUR));
        assert_eq!(parse_moment("@1797789600.123"), Ok(EVENING + 123));
        for wrong in [
            "",
            "tomorrow",
            "18:00",
            "2026-13-01",
            "1969-01-01",
            "900y ago",
            "99999999y ago",
        ] {
            assert!(parse_moment(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn moments_count_back_from_now() {
        let now = calendar("2026-12-20T18:00").unwrap().0;
        let hours = |text| (EVENING - Moment::parse_at(text, now).unwrap().unix_ms) / HOUR;
        assert_eq!(
            ["now", "yesterday", "3h ago", "2 weeks ago"].map(hours),
            [0, 24, 3, 336]
        );
    }

    #[test]
    fn a_time_without_a_zone_is_named_where_local_time_differs() {
        let remark = |text, zone| {
            let zone = TimeZone::from_posix_tz(zone).unwrap();
            Moment::parse(text).unwrap().remark_in(Some(&zone))
        };
        let london = "GMT0BST,M3.5.0/1,M10.5.0";
        assert_eq!(remark("2026-12-20 18:00", london), None);
        let summer = remark("2026-07-20 18:00", london).unwrap();
        assert!(
            summer.contains("2026-07-20T18:00:00.000Z") && summer.contains("+01:00"),
            "{summer}"
        );
        assert!(remark("2026-12-20", "NST3:30").unwrap().contains("-03:30"));
        assert_eq!(remark("2026-07-20T18:00Z", london), None);
    }
}
