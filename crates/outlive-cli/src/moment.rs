//! Parses points in time as people type them.

use std::time::Duration;

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::fmt::temporal::Pieces;
use jiff::tz::{Offset, TimeZone};

use crate::output::time;
use crate::quantity::parse_any_time;

/// What `date` prints in English locales and with `-R`, without the zone. `T` is the time of day.
const LAYOUTS: [&str; 5] = [
    "%a %b %d T %Y",
    "%a %d %b T %Y",
    "%a %d %b %Y T",
    "%a, %d %b %Y T",
    "%a %Y-%m-%d T",
];
const CLOCKS: [&str; 2] = ["%H:%M:%S", "%I:%M:%S %p"];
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
        Self::parse_at(text, Timestamp::now(), local_zone().as_ref())
    }

    fn parse_at(text: &str, now: Timestamp, local: Option<&TimeZone>) -> Result<Self, String> {
        let text = text.trim();
        let is_yesterday = text == "yesterday";
        let ago = |time: Duration| now.checked_sub(time).map_err(|_| BEFORE_1970);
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
        let unix_ms = u64::try_from(moment.as_millisecond()).map_err(|_| BEFORE_1970)?;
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

fn calendar(text: &str, local: Option<&TimeZone>) -> Result<Timestamp, String> {
    let is_zone = |word: &&str| {
        let is_name = word.bytes().all(|it| it.is_ascii_uppercase()) && !["AM", "PM"].contains(word);
        is_name || word.starts_with(['+', '-'])
    };
    let (zones, words): (Vec<_>, Vec<_>) = text.split_whitespace().partition(is_zone);
    let wrong = || {
        format!(
            "{text:?} is no time; write for example 2026-12-20T18:00+01:00 with its colons, yesterday, \"3h ago\", or what `date -R` prints"
        )
    };
    let (clock, offset) = clock_and_offset(&words.join(" ")).ok_or_else(wrong)?;
    let offset = match (offset, zones.as_slice()) {
        (Some(offset), []) => offset,
        (None, []) => without_zone(clock, local)?,
        (None, ["UTC" | "GMT" | "Z"]) => Offset::UTC,
        (None, [zone]) if zone.starts_with(['+', '-']) => {
            clock_and_offset(&format!("{clock}{zone}")).and_then(|it| it.1).ok_or_else(wrong)?
        }
        (None, [zone]) => local_offsets(clock, local).find(|(_, name)| name == zone).map(|it| it.0).ok_or_else(|| {
            format!("the zone {zone} is not this host's on that day, and such names are ambiguous: write its offset, as in +01:00")
        })?,
        _ => return Err(wrong()),
    };
    offset.to_timestamp(clock).map_err(|error| error.to_string())
}

fn clock_and_offset(text: &str) -> Option<(DateTime, Option<Offset>)> {
    if let Ok(iso) = Pieces::parse(text) {
        let clock = iso.date().to_datetime(iso.time().unwrap_or_default());
        // A zone in brackets would be ignored.
        return iso
            .time_zone_annotation()
            .is_none()
            .then_some((clock, iso.to_numeric_offset()));
    }
    let mut layouts = LAYOUTS
        .iter()
        .flat_map(|layout| CLOCKS.map(|clock| layout.replace('T', clock)));
    layouts.find_map(|layout| Some((DateTime::strptime(layout, text).ok()?, None)))
}

/// The offsets and names of the local zone while its clocks show this time. When they change, a
/// time of day comes twice.
fn local_offsets(clock: DateTime, local: Option<&TimeZone>) -> impl Iterator<Item = (Offset, String)> {
    local.into_iter().flat_map(move |zone| {
        let moments = zone.to_ambiguous_timestamp(clock);
        let moments = [moments.earlier(), moments.later()].into_iter().flatten();
        moments
            .map(|at| zone.to_offset_info(at))
            .map(|it| (it.offset(), it.abbreviation().to_owned()))
    })
}

/// Outlive prints UTC, and the host's clock shows local time. A time without a zone may come from
/// either, so it is accepted only if both mean the same moment.
fn without_zone(clock: DateTime, local: Option<&TimeZone>) -> Result<Offset, String> {
    let offset = match local_offsets(clock, local).find(|(offset, _)| *offset != Offset::UTC) {
        None if local.is_some() => return Ok(Offset::UTC),
        None => format!("{clock}+HH:MM"),
        Some((offset, _)) => Pieces::from(clock).with_offset(offset).to_string(),
    };
    Err(format!(
        "it has no zone, and this host's is not UTC: write {offset} for local time, or {clock}Z for UTC"
    ))
}

/// `None` if `TZ` names a zone that is not known. A host that names none has UTC.
fn local_zone() -> Option<TimeZone> {
    let known = TimeZone::try_system().ok();
    known.or_else(|| std::env::var_os("TZ").is_none().then_some(TimeZone::UTC))
}

#[cfg(test)]
mod tests {
    use super::*;

    const EVENING: u64 = 1_797_789_600_000;
    const HOUR: u64 = 3_600_000;

    fn parse_moment(text: &str) -> Result<u64, String> {
        Moment::parse_at(text, Timestamp::now(), Some(&TimeZone::UTC)).map(|moment| moment.unix_ms)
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
        let berlin = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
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
        assert_eq!(winter.duration_since(summer).as_mins(), 60);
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
        let read = |text, zone| calendar(text, Some(&TimeZone::posix(zone).unwrap()));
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
