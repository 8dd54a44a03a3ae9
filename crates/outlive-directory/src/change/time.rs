//! Times of files.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

/// A time of a file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Time {
    /// Seconds since 1970. Negative: before.
    pub seconds: i64,
    /// Nanoseconds after that second.
    pub nanoseconds: u32,
}

impl From<rustix::fs::StatxTimestamp> for Time {
    fn from(time: rustix::fs::StatxTimestamp) -> Self {
        Self {
            seconds: time.tv_sec,
            nanoseconds: time.tv_nsec,
        }
    }
}

impl Time {
    /// The latest moment at which a file can have got this time, in microseconds since 1970. Some
    /// file systems have only whole seconds.
    pub(crate) fn latest_us(self) -> i128 {
        let within = match self.nanoseconds {
            0 => 999_999,
            nanoseconds => nanoseconds / 1000,
        };
        i128::from(self.seconds) * 1_000_000 + i128::from(within)
    }

    /// Whether a file can have got this time after that moment.
    pub(crate) fn may_be_after(self, moment_us: u64) -> bool {
        self.latest_us() > moment_us.into()
    }

    /// The present time.
    pub fn now() -> Self {
        SystemTime::now().into()
    }

    pub(super) fn check(&self) -> Result<(), &'static str> {
        if self.nanoseconds < 1_000_000_000 {
            Ok(())
        } else {
            Err("a time is impossible")
        }
    }
}

impl From<SystemTime> for Time {
    fn from(time: SystemTime) -> Self {
        let seconds = |time: Duration| i64::try_from(time.as_secs()).unwrap_or(i64::MAX);
        match time.duration_since(UNIX_EPOCH) {
            Ok(after) => Self {
                seconds: seconds(after),
                nanoseconds: after.subsec_nanos(),
            },
            Err(error) => {
                let before = error.duration();
                match before.subsec_nanos() {
                    0 => Self {
                        seconds: -seconds(before),
                        nanoseconds: 0,
                    },
                    nanos => Self {
                        seconds: -seconds(before) - 1,
                        nanoseconds: 1_000_000_000 - nanos,
                    },
                }
            }
        }
    }
}

impl From<Time> for SystemTime {
    /// Times that the system cannot express become 1970.
    fn from(time: Time) -> Self {
        let seconds = Duration::from_secs(time.seconds.unsigned_abs());
        let whole = if time.seconds < 0 {
            UNIX_EPOCH.checked_sub(seconds)
        } else {
            UNIX_EPOCH.checked_add(seconds)
        };
        whole
            .and_then(|whole| whole.checked_add(Duration::from_nanos(time.nanoseconds.into())))
            .unwrap_or(UNIX_EPOCH)
    }
}
