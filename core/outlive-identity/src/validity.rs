//! When a certificate is valid, when it is renewed, and when its end is announced.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::IdentityError;
use crate::outline::Outline;

const DAY_SECONDS: u64 = 24 * 3600;
/// Default validity of a certificate: one year.
pub const DEFAULT_VALIDITY: Duration = Duration::from_secs(365 * DAY_SECONDS);
/// The end of a certificate is announced this long before, or in the last third of a shorter life.
pub const NOTICE: Duration = Duration::from_secs(30 * DAY_SECONDS);
/// Certificates are valid from this long before they are issued, because clocks differ.
pub(crate) const CLOCK_MARGIN: Duration = Duration::from_secs(3600);
/// Dates have whole seconds, so a certificate with a shorter life cannot be renewed reliably.
const SHORTEST_RENEWED: Duration = Duration::from_secs(10);
/// Days from 1 March of the year 0 to 1 January 1970.
const EPOCH_DAY: u64 = 719_468;

/// The time in which a certificate is valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// Its first moment.
    pub from: SystemTime,
    /// When it expires.
    pub until: SystemTime,
}

impl Validity {
    /// The validity of a certificate, or that of one of its intermediates if that ends first.
    ///
    /// # Errors
    /// [`IdentityError::Unusable`].
    pub fn of_pem(pem: &str) -> Result<Self, IdentityError> {
        let chain = Outline::all(pem)?;
        let all = chain.iter().map(|certificate| certificate.validity);
        Ok(all.min_by_key(|it| it.until).unwrap_or(chain[0].validity))
    }

    /// The validity of one certificate, if it is X.509.
    #[doc(hidden)]
    #[must_use]
    pub fn of_der(der: &[u8]) -> Option<Self> {
        Some(Outline::of(der)?.validity)
    }

    /// How long a renewal lasts: as long as this certificate, and at most a year.
    #[must_use]
    pub fn lifetime(self) -> Duration {
        let span = self.until.duration_since(self.from).unwrap_or_default();
        let issued_for = span.checked_sub(CLOCK_MARGIN).unwrap_or(span);
        // Both dates are rounded to seconds, so a year may lack one.
        if issued_for + Duration::from_secs(1) >= DEFAULT_VALIDITY {
            return DEFAULT_VALIDITY;
        }
        issued_for
    }

    /// Whether it lasts long enough to be renewed at all.
    #[must_use]
    pub fn is_renewable(self) -> bool {
        self.lifetime() >= SHORTEST_RENEWED
    }

    /// Whether it should be renewed: less than half of its [lifetime](Self::lifetime) is left, or
    /// the clock was ahead when it was issued.
    #[must_use]
    pub fn is_due(self, now: SystemTime) -> bool {
        now < self.from || self.left(now) <= self.lifetime() / 2
    }

    /// Whether its end is to be announced, or has come. See [`NOTICE`].
    #[must_use]
    pub fn is_ending(self, now: SystemTime) -> bool {
        self.left(now) <= NOTICE.min(self.lifetime() / 3)
    }

    /// Why it is not valid by this host's clock, which says `now`. `None` if it is valid.
    #[must_use]
    pub fn problem(self, now: SystemTime) -> Option<String> {
        if now < self.from {
            return Some(not_valid_yet(self.from, now));
        }
        (self.until <= now).then(|| expired(self.until, now))
    }

    /// The validity of its renewal. For a certificate of a year it includes this validity, so a
    /// renewal by a wrong clock locks nobody out.
    #[cfg(feature = "server")]
    pub(crate) fn renewed(self, now: SystemTime) -> Self {
        let (lifetime, from) = (self.lifetime(), now - CLOCK_MARGIN);
        Self {
            // A shorter lifetime is recorded only in the distance between the dates.
            from: if lifetime == DEFAULT_VALIDITY {
                from.min(self.from)
            } else {
                from
            },
            until: match now < self.from && lifetime < DEFAULT_VALIDITY {
                true => now + lifetime,
                false => self.until.max(now + lifetime),
            },
        }
    }

    fn left(self, now: SystemTime) -> Duration {
        self.until.duration_since(now).unwrap_or_default()
    }
}

/// The problem of a certificate that a handshake has refused, with dates that people can read.
pub(crate) fn describe(problem: &rustls::CertificateError) -> Option<String> {
    use rustls::CertificateError::{Expired, ExpiredContext, NotValidYetContext};
    let at = |time: &rustls::pki_types::UnixTime| UNIX_EPOCH + Duration::from_secs(time.as_secs());
    match problem {
        ExpiredContext { time, not_after } => Some(expired(at(not_after), at(time))),
        NotValidYetContext { time, not_before } => Some(not_valid_yet(at(not_before), at(time))),
        Expired => Some(format!(
            "it has expired, and this host's clock says {}",
            date(SystemTime::now())
        )),
        _ => None,
    }
}

fn expired(until: SystemTime, now: SystemTime) -> String {
    format!(
        "it expired on {}, and this host's clock says {}",
        date(until),
        date(now)
    )
}

fn not_valid_yet(from: SystemTime, now: SystemTime) -> String {
    format!(
        "it is not valid before {}, and this host's clock says {}",
        date(from),
        date(now)
    )
}

/// A moment for people: `2031-05-17 09:30:00 UTC`.
#[must_use]
pub fn date(time: SystemTime) -> String {
    let seconds = time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let (days, second) = (seconds / DAY_SECONDS + EPOCH_DAY, seconds % DAY_SECONDS);
    // 400 years have 146,097 days. The estimate is at most one year too late.
    let estimate = (days + 2) * 400 / 146_097;
    let year = estimate - u64::from(first_of_march(estimate) > days);
    let in_year = days - first_of_march(year);
    let since_march = (in_year * 5 + 2) / 153;
    let day = in_year - days_before(since_march) + 1;
    let (year, month) = (year + (since_march + 2) / 12, (since_march + 2) % 12 + 1);
    let (hour, minute, second) = (second / 3600, second / 60 % 60, second % 60);
    format!("{year}-{month:02}-{day:02} {hour:02}:{minute:02}:{second:02} UTC")
}

/// Reads `YYYYMMDDhhmmss`. A moment before 1970 counts as 1970.
pub(crate) fn moment(text: &str) -> Option<SystemTime> {
    let number = |at: usize, len: usize| text.get(at..at + len)?.parse::<u64>().ok();
    let (year, month, day) = (number(0, 4)?, number(4, 2)?, number(6, 2)?);
    let months = (year * 12 + month).checked_sub(3)?;
    let days = first_of_march(months / 12) + days_before(months % 12) + day.checked_sub(1)?;
    let second = number(8, 2)? * 3600 + number(10, 2)? * 60 + number(12, 2)?;
    let seconds = (days * DAY_SECONDS + second).saturating_sub(EPOCH_DAY * DAY_SECONDS);
    Some(UNIX_EPOCH + Duration::from_secs(seconds))
}

/// Years are counted from March here, so that the leap day is a year's last day.
fn first_of_march(year: u64) -> u64 {
    year * 365 + year / 4 - year / 100 + year / 400
}

/// Days from 1 March to the first of a later month. Five months have 153 days.
fn days_before(months_since_march: u64) -> u64 {
    (months_since_march * 153 + 2) / 5
}

#[cfg(test)]
mod tests {
    use super::*;

    fn day(number: u64) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs((20_000 + number) * DAY_SECONDS)
    }

    fn issued(on: u64, days: u64) -> Validity {
        Validity {
            from: day(on) - CLOCK_MARGIN,
            until: day(on + days),
        }
    }

    #[test]
    fn dates_agree_with_the_calendar_of_the_library() {
        for days in 0..60_000 {
            let since = Duration::from_secs(days * DAY_SECONDS + 3723);
            let expected = rcgen::date_time_ymd(1970, 1, 1) + since;
            let (year, month, day) = (expected.year(), u8::from(expected.month()), expected.day());
            let time = UNIX_EPOCH + since;
            assert_eq!(date(time), format!("{year}-{month:02}-{day:02} 01:02:03 UTC"));
            assert_eq!(moment(&format!("{year}{month:02}{day:02}010203")), Some(time));
        }
    }

    #[test]
    fn renewal_comes_long_before_the_announcement() {
        for (days, due, ending) in [(365, 183, 335), (3650, 3468, 3620), (6, 3, 4)] {
            let validity = issued(0, days);
            assert!(!validity.is_due(day(due - 1)) && validity.is_due(day(due)));
            assert!(!validity.is_ending(day(ending - 1)) && validity.is_ending(day(ending)));
        }
    }

    #[test]
    fn a_renewal_by_a_wrong_clock_is_valid_whenever_the_original_was() {
        let original = issued(1000, 365);
        for now in [0, 1200, 9000].map(day) {
            let renewed = original.renewed(now);
            assert!(renewed.from <= original.from && renewed.until >= original.until);
            assert!(renewed.problem(now).is_none() && !renewed.is_due(now));
        }
    }

    #[test]
    fn a_short_life_stays_short() {
        for now in [0, 104] {
            assert_eq!(issued(100, 6).renewed(day(now)), issued(now, 6));
        }
    }
}
