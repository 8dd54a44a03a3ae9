//! Converts between the times of day that clients name and the pair's time.
//!
//! Deadlines are kept in the pair's time, which does not follow a jump of the host's clock. While
//! the two differ, a command with a time of day runs as a [step](crate::step), because only the
//! primary knows the difference.

use crate::commands::{Call, Handler, is_word};
use crate::deadline::Timeout;
use crate::number;
use crate::transaction::Transaction;

/// Whether the call has a time of day in its arguments or its reply.
pub(crate) fn is_in(call: &Call<'_>) -> bool {
    match call.command.handler {
        Handler::Transaction | Handler::Guarded => {
            Transaction::parse(call).is_ok_and(|whole| whole.calls.iter().any(is_in))
        }
        _ => matches!(call.command.name, "time" | "expiretime" | "pexpiretime") || argument(call).is_some(),
    }
}

/// The place of the word that is a time of day, and the same moment in a pair that is so far ahead.
/// `None` also for a word that the command refuses, or takes for no moment after 1970.
pub(crate) fn in_pairs_time(call: &Call<'_>, ahead_ms: i64) -> Option<(usize, String)> {
    let (place, unit_ms) = (ahead_ms != 0).then(|| argument(call))??;
    let named = number::integer(call.words[place]).ok().filter(|it| *it > 0)?;
    let moment_ms = named.checked_mul(unit_ms)?.saturating_add(ahead_ms);
    let rounded = moment_ms.saturating_add(unit_ms / 2) / unit_ms;
    Some((place, rounded.max(1).to_string()))
}

/// The place of the word that is a time of day, and its unit in milliseconds.
fn argument(call: &Call<'_>) -> Option<(usize, i64)> {
    let of_expiry = |word: &[u8]| match Timeout::option(word)? {
        Timeout::AtSeconds => Some(1000),
        Timeout::AtMillis => Some(1),
        Timeout::Seconds | Timeout::Millis => None,
    };
    let (first_option, unit_after): (usize, fn(&[u8]) -> Option<i64>) = match call.command.name {
        "expireat" => return Some((2, 1000)),
        "pexpireat" => return Some((2, 1)),
        "set" => (3, of_expiry),
        "getex" => (2, of_expiry),
        "xclaim" => (5, |word| is_word(word, "TIME").then_some(1)),
        _ => return None,
    };
    // If an option is given twice, the last one applies.
    let mut places = (first_option + 1..call.words.len()).rev();
    places.find_map(|place| Some((place, unit_after(call.words[place - 1])?)))
}
