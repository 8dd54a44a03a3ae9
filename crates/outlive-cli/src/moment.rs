//! Parses points in time as people type them.

use std::time::Duration;

use time::format_description::well_known::Iso8601;
use time::{Date, OffsetDateTime, PrimitiveDateTime, UtcOffset};
use tz::TimeZone;

use crate::output::time;
use crate::quantity::parse_any_time;

const WEEKDAYS: [&str; 7] = ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"];
const MONTHS: [&str; 12] = [
    "Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec",
];
const DAY_S: i64 = 86_400;
const BEFORE_1970: &str = "it is before 1970";

/// A point in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Moment {
    pub(crate) unix_ms: u64,
    /// `yesterday` has no time of day.
    is_yesterday: bool,
}

impl Moment {
    /// Accepts `2026-12-20T18:00+01:00`, and where local time is UTC also `2026-12-20 18:00:05` and
    /// `2026-12-20`. Also accepts `now`, `yesterday`, `3h ago`, `@1797789600.25` (seconds since
    /// 1970), and what `date` prints in English.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        Self::parse_at(text, OffsetDateTime::now_utc(), local_zone().as_ref())
    }

    fn parse_at(text: &str, now: OffsetDateTime, local: Option<&TimeZone>) -> Result<Self, String> {
        let text = text.trim();
        let is_yesterday = text == "yesterday";
        let ago = |time: Duration| {
            let moment = time.try_into().ok().and_then(|time| now.checked_sub(time));
            moment.ok_or(BEFORE_1970)
        };
        if let Some(seconds) = text.strip_prefix('@') {
            // Round: a binary fraction is rarely a whole number of milliseconds.
            let rounded = parse_any_time(seconds)?.saturating_add(Duration::from_micros(500));
            let unix_ms = u64::try_from(rounded.as_millis()).map_err(|error| error.to_string())?;
            return Ok(Self {
                unix_ms,
                is_yesterday,
            });
        }
        let moment = match (text, text.strip_suffix(" ago")) {
            ("now", _) => now,
            ("yesterday", _) => ago(Duration::from_secs(24 * 3600))?,
            (_, Some(time)) => ago(parse_any_time(time)?)?,
            (_, None) => calendar(text, local)?,
        };
        let unix_ms = u64::try_from(moment.unix_timestamp_nanos() / 1_000_000).map_err(|_| BEFORE_1970)?;
        Ok(Self {
            unix_ms,
            is_yesterday,
        })
    }

    /// Says which moment was taken, if the user may have meant another one.
    pub(crate) fn remark(self) -> Option<String> {
        let remark = || format!("yesterday is taken as 24 hours ago, {}", time(self.unix_ms));
        self.is_yesterday.then(remark)
    }
}

fn calendar(text: &str, local: Option<&TimeZone>) -> Result<OffsetDateTime, String> {
    if has_point_before_seconds(text) {
        return Err("write the time of day with colons, as in 14:30 or 14:30:15".to_owned());
    }
    match iso(text) {
        Some((moment, true)) => return Ok(moment),
        Some((moment, false)) => return without_zone(moment, local),
        None => {}
    }
    let (moment, zone) = worded(text).ok_or_else(|| {
        format!("{text:?} is no time; write for example 2026-12-20T18:00+01:00, yesterday, \"3h ago\", or what `date -R` prints")
    })?;
    let Some(zone) = zone else {
        return without_zone(moment, local);
    };
    let offset = offset_s(zone, moment.unix_timestamp(), local)
        .and_then(|seconds| UtcOffset::from_whole_seconds(seconds).ok())
        .ok_or_else(|| format!("the zone {zone} is not this host's on that day, and such names are ambiguous: write its offset, as in +01:00"))?;
    Ok(moment.replace_offset(offset))
}

/// Outlive prints UTC, and the host's clock shows local time. A time without a zone may come from
/// either, so it is accepted only if both mean the same moment.
fn without_zone(as_utc: OffsetDateTime, local: Option<&TimeZone>) -> Result<OffsetDateTime, String> {
    let offset_at = |unix_s| Some(local?.find_local_time_type(unix_s).ok()?.ut_offset());
    let clock_s = as_utc.unix_timestamp();
    // When the clocks change, a time of day comes twice or never.
    let near = [clock_s - DAY_S, clock_s + DAY_S].map(offset_at);
    let mut valid = near
        .into_iter()
        .flatten()
        .filter(|it| offset_at(clock_s - i64::from(*it)) == Some(*it));
    let offset = match valid.clone().find(|offset| *offset != 0) {
        None if valid.next().is_some() => return Ok(as_utc),
        None => "+HH:MM".to_owned(),
        Some(seconds) => {
            let (sign, minutes) = (if seconds < 0 { '-' } else { '+' }, seconds.abs() / 60);
            format!("{sign}{:02}:{:02}", minutes / 60, minutes % 60)
        }
    };
    let utc = time(u64::try_from(as_utc.unix_timestamp_nanos() / 1_000_000).map_err(|_| BEFORE_1970)?);
    let clock = utc.trim_end_matches('Z').trim_end_matches(".000");
    Err(format!(
        "it has no zone, and this host's is not UTC: write {clock}{offset} for local time, or {clock}Z for UTC"
    ))
}

/// People mean 14:30 by 14.30, which in ISO 8601 is 14:18.
fn has_point_before_seconds(text: &str) -> bool {
    let mut parts = text
        .split([' ', 'T'])
        .skip(1)
        .filter_map(|word| word.split_once(['.', ',']));
    parts.any(|(whole, fraction)| !fraction.is_empty() && whole.replace(':', "").len() < "hhmmss".len())
}

/// Also returns whether the text has a zone. Without one, the time is read as if it were UTC.
fn iso(text: &str) -> Option<(OffsetDateTime, bool)> {
    let text = text.replacen(' ', "T", 1);
    // `date` and PostgreSQL put a space before the zone.
    let text = text.replace(" +", "+").replace(" -", "-").replace(" UTC", "Z");
    if let Ok(moment) = OffsetDateTime::parse(&text, &Iso8601::DEFAULT) {
        return Some((moment, true));
    }
    // These parsers would ignore a time or an offset that they cannot use.
    let moment = match text.split_once('T') {
        Some((_, clock)) if clock.contains(['+', '-']) => return None,
        Some(_) => PrimitiveDateTime::parse(&text, &Iso8601::DEFAULT),
        None => Date::parse(&text, &Iso8601::DEFAULT).map(Date::midnight),
    };
    Some((moment.ok()?.assume_utc(), false))
}

/// Reads the words of `Sun Dec 20 06:00:00 PM CET 2026`, whose order differs between locales.
/// Returns the time as if it were UTC, and the zone.
fn worded(text: &str) -> Option<(OffsetDateTime, Option<&str>)> {
    let [
        mut date,
        mut year,
        mut month,
        mut day,
        mut clock,
        mut half,
        mut zone,
    ] = [None::<&str>; 7];
    for word in text.split_whitespace().flat_map(fields) {
        let field = match word {
            _ if word.is_empty() || WEEKDAYS.contains(&word) => continue,
            _ if MONTHS.contains(&word) => &mut month,
            "AM" | "PM" | "am" | "pm" => &mut half,
            _ if !word.starts_with(|first: char| first.is_ascii_digit()) => &mut zone,
            _ if word.contains(':') => &mut clock,
            _ if word.contains('-') => &mut date,
            _ if word.len() == 4 => &mut year,
            _ => &mut day,
        };
        if field.replace(word).is_some() {
            return None;
        }
    }
    let date = match (date, year, month, day) {
        (Some(date), None, None, None) => date.to_owned(),
        (None, Some(year), Some(month), Some(day)) => {
            let month = MONTHS.iter().position(|name| *name == month)? + 1;
            format!("{year}-{month:02}-{day:0>2}")
        }
        _ => return None,
    };
    let (hour, rest) = clock?.split_once(':')?;
    let hour = match (hour.parse::<u8>().ok()?, half) {
        (hour, None) => hour,
        (hour @ 1..=12, Some("AM" | "am")) => hour % 12,
        (hour @ 1..=12, Some(_)) => hour % 12 + 12,
        _ => return None,
    };
    Some((iso(&format!("{date}T{hour:02}:{rest}Z"))?.0, zone))
}

/// Splits a word such as `2026-12-20T18:00+0100` into date, time and zone. Two may be empty.
fn fields(word: &str) -> [&str; 3] {
    if !word.contains(':') {
        return [word.trim_end_matches(','), "", ""];
    }
    let (date, rest) = word.split_once('T').unwrap_or(("", word));
    let (clock, zone) = rest.split_at(rest.find(['+', '-', 'Z']).unwrap_or(rest.len()));
    [date, clock, zone]
}

/// The offset of `+01`, `-0330` or `+01:00`, or of a name that the local zone has near that time.
fn offset_s(zone: &str, near_s: i64, local: Option<&TimeZone>) -> Option<i32> {
    if ["UTC", "GMT", "Z"].contains(&zone) {
        return Some(0);
    }
    if zone.starts_with(['+', '-']) {
        let digits = Some(zone.replace(':', "")).filter(|it| matches!(it.len(), 3 | 5))?;
        let both: i32 = format!("{digits:0<5}").parse().ok()?;
        return Some(both / 100 * 3600 + both % 100 * 60);
    }
    [near_s - DAY_S, near_s + DAY_S]
        .into_iter()
        .filter_map(|at_s| local?.find_local_time_type(at_s).ok())
        .find(|kind| kind.time_zone_designation() == zone)
        .map(|kind| kind.ut_offset())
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
        Moment::parse_at(text, OffsetDateTime::now_utc(), Some(&TimeZone::utc())).map(|moment| moment.unix_ms)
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
    fn what_date_prints_is_understood() {
        let berlin = TimeZone::from_posix_tz("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        let read = |text| calendar(text, Some(&berlin));
        for text in [
            "Sun Dec  6 18:00:00 UTC 2026",
            "Sun Dec  6 07:00:00 PM CET 2026",
            "Sun 06 Dec 2026 12:00:00 PM -06",
            "Mon 07 Dec 2026 12:30:00 AM +0630",
            "Sun  6 Dec 18:00:00 GMT 2026",
            "Sun, 06 Dec 2026 14:30:00 -0330",
            "Sun 2026-12-06 19:00:00 CET",
            "2026-12-06 19:00:00.000000000 +0100",
            "2026-12-06T19:00:00+0100",
            "2026-12-06T19:00:00,000000000+01:00",
        ] {
            assert_eq!(read(text), Ok(read("2026-12-06T18:00Z").unwrap()), "{text}");
        }
        // This time of day comes twice.
        let [summer, winter] =
            ["Sun Oct 25 02:30:00 CEST 2026", "Sun Oct 25 02:30:00 CET 2026"].map(|text| read(text).unwrap());
        assert_eq!((winter - summer).whole_minutes(), 60);
        assert!(
            read("Sun Dec  6 18:00:00 IST 2026")
                .unwrap_err()
                .contains("zone IST")
        );
        for wrong in [
            "Dec 6 18:00",
            "Dec 6 7 18:00 2026",
            "2026-12-06 18:00 PM",
            "2026-12-06 25:00",
        ] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_point_in_the_time_of_day_is_not_taken_for_a_fraction() {
        for text in [
            "2026-12-20 14.30",
            "2026-12-20T14,30Z",
            "2026-12-20 14:30.15",
            "2026-12-20 14.30.15 +01:00",
        ] {
            assert!(parse_moment(text).unwrap_err().contains("colons"), "{text}");
        }
    }

    #[test]
    fn a_printed_time_is_read_back_to_the_millisecond() {
        for unix_ms in (EVENING..EVENING + 60_000).step_by(13) {
            assert_eq!(parse_moment(&time(unix_ms)), Ok(unix_ms));
        }
    }

    #[test]
    fn moments_count_back_from_now() {
        let now = calendar("2026-12-20T18:00Z", None).unwrap();
        let hours = |text| (EVENING - Moment::parse_at(text, now, None).unwrap().unix_ms) / HOUR;
        assert_eq!(
            ["now", "yesterday", "3h ago", "2 weeks ago"].map(hours),
            [0, 24, 3, 336]
        );
    }

    #[test]
    fn a_time_without_a_zone_is_refused_where_local_time_differs() {
        let read = |text, zone| calendar(text, Some(&TimeZone::from_posix_tz(zone).unwrap()));
        let london = "GMT0BST,M3.5.0/1,M10.5.0";
        assert_eq!(
            read("2026-12-20 18:00", london),
            read("2026-12-20T18:00Z", london)
        );
        for summer in ["2026-07-20 18:00", "Mon Jul 20 18:00:00 2026"] {
            let refusal = read(summer, london).unwrap_err();
            for spelling in ["2026-07-20T18:00:00+01:00", "2026-07-20T18:00:00Z"] {
                assert!(
                    refusal.contains(spelling) && read(spelling, london).is_ok(),
                    "{refusal}"
                );
            }
        }
        // This time of day comes twice, and only the second one is UTC.
        assert!(read("2026-10-25 01:30", london).is_err());
        assert!(read("2026-10-25 02:30", london).is_ok());
        assert!(
            read("2026-12-20", "NST3:30")
                .unwrap_err()
                .contains("T00:00:00-03:30")
        );
        assert!(calendar("2026-12-20", None).is_err());
    }
}
