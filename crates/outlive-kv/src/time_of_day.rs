//! Converts between the times of day that clients name and the pair's time.
//!
//! Deadlines are kept in the pair's time, which does not follow a jump of the host's clock. While
//! the two differ, a command with a time of day runs as a [step](crate::step), because only the
//! primary knows the difference.

use crate::commands::{Call, Handler, is_word, streams};
use crate::deadline::Timeout;
use crate::number;
use crate::store::View;
use crate::transaction::Transaction;

/// Whether the call has a time of day in its arguments or its reply.
pub(crate) fn is_in(call: &Call<'_>) -> bool {
    match call.command.handler {
        Handler::Transaction | Handler::Guarded => {
            Transaction::parse(call).is_ok_and(|whole| whole.calls.iter().any(is_in))
        }
        _ => match call.command.name {
            "time" | "expiretime" | "pexpiretime" => true,
            "xadd" => streams::place_of_star(call.args()).is_some(),
            _ => argument(call).is_some(),
        },
    }
}

/// The place of a word that depends on the time of day, and what replaces it in a pair that is so
/// far ahead. `None` also for a word that the command refuses, or takes for no moment after 1970.
pub(crate) fn replacement(call: &Call<'_>, view: View<'_>, ahead_ms: i64) -> Option<(usize, String)> {
    if ahead_ms == 0 {
        return None;
    }
    if call.command.name == "xadd" {
        // Clients trim and read streams by their own time of day.
        let place = 1 + streams::place_of_star(call.args())?;
        let now_ms = view.now_ms().saturating_sub_signed(ahead_ms);
        let id = streams::next_id(view, call.words[1], now_ms)?;
        return Some((place, format!("{}-{}", id.ms, id.seq)));
    }
    let (place, unit_ms) = argument(call)?;
    let named = number::integer(call.words[place]).ok().filter(|it| *it > 0)?;
    let moment_ms = named.checked_mul(unit_ms)?.saturating_add(ahead_ms);
    let rounded = moment_ms.saturating_add(unit_ms / 2) / unit_ms;
    Some((place, rounded.max(1).to_string()))
}

/// The place of the word that is a time of day, and its unit in milliseconds.
fn argument(call: &Call<'_>) -> Option<(usize, i64)> {
    let first_option = match call.command.name {
        "expireat" => return Some((2, 1000)),
        "pexpireat" => return Some((2, 1)),
        "getex" => 2,
        "set" => 3,
        "xclaim" => 5,
        _ => return None,
    };
    // Each command refuses the options of the others.
    let unit_after = |word: &[u8]| match Timeout::option(word) {
        Some(Timeout::AtSeconds) => Some(1000),
        Some(Timeout::AtMillis) => Some(1),
        _ => is_word(word, "TIME").then_some(1),
    };
    // If an option is given twice, the last one applies.
    let mut places = (first_option + 1..call.words.len()).rev();
    places.find_map(|place| Some((place, unit_after(call.words[place - 1])?)))
}
