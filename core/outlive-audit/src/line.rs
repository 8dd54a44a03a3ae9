//! The encoding of an entry in the file.

use std::time::SystemTime;

use serde::Serialize;

use crate::Entry;

/// Longest text of one field. No honest client sends a longer one, so it is cut.
const MAX_TEXT_BYTES: usize = 512;
/// Counters that are added to an entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LeftOut {
    /// Refusals of the same source that were suppressed.
    pub(crate) suppressed: u64,
    /// Lines that could not be written.
    pub(crate) lost: u64,
}

#[derive(Serialize)]
struct Line<'a> {
    time: String,
    #[serde(flatten)]
    entry: &'a Entry,
    #[serde(skip_serializing_if = "is_zero")]
    suppressed: u64,
    #[serde(skip_serializing_if = "is_zero")]
    lost: u64,
}

/// The entry with each text cut to [`MAX_TEXT_BYTES`].
pub(crate) fn clipped(entry: &Entry) -> Entry {
    let mut entry = entry.clone();
    let texts = [
        &mut entry.identity,
        &mut entry.source,
        &mut entry.region,
        &mut entry.subject,
        &mut entry.reason,
    ];
    for text in texts.into_iter().flatten() {
        text.truncate(text.floor_char_boundary(MAX_TEXT_BYTES));
    }
    entry
}

/// One line, with its newline.
pub(crate) fn encode(entry: &Entry, at: SystemTime, left_out: LeftOut) -> Vec<u8> {
    let line = Line {
        time: rfc_3339(at),
        entry,
        suppressed: left_out.suppressed,
        lost: left_out.lost,
    };
    let text = serde_json::to_string(&line).expect("names and numbers can be written as JSON");
    let mut line = without_controls(text);
    line.push('\n');
    line.into_bytes()
}

/// Escapes the control characters that JSON leaves as they are. JSON escapes only those up to
/// U+001F, but a terminal that shows the log acts on the later ones, too (U+009B begins a sequence
/// as ESC [ does). They can occur only inside strings.
fn without_controls(json: String) -> String {
    if !json.chars().any(char::is_control) {
        return json;
    }
    let mut escaped = String::with_capacity(json.len() + 64);
    for c in json.chars() {
        if c.is_control() {
            escaped.push_str(&format!("\\u{:04x}", u32::from(c)));
        } else {
            escaped.push(c);
        }
    }
    escaped
}

/// In UTC, with microseconds.
fn rfc_3339(at: SystemTime) -> String {
    format!(
        "{:.6}",
        jiff::Timestamp::try_from(at).unwrap_or(jiff::Timestamp::MAX)
    )
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::Act;

    #[test]
    fn a_line_is_one_object_with_its_time_first() {
        let at = SystemTime::UNIX_EPOCH + Duration::from_micros(1_700_000_000_000_020);
        let entry = Entry::refused(Act::Write, "read-only")
            .by("tenant\n\"x\"")
            .from("10.0.0.1:9")
            .region("r")
            .right("write")
            .range(u64::MAX, 2);
        let left_out = LeftOut {
            suppressed: 3,
            lost: 0,
        };
        let line = String::from_utf8(encode(&entry, at, left_out)).expect("text");
        assert_eq!(
            line,
            "{\"time\":\"2023-11-14T22:13:20.000020Z\",\"act\":\"write\",\"outcome\":\"refused\",\
             \"identity\":\"tenant\\n\\\"x\\\"\",\"source\":\"10.0.0.1:9\",\"region\":\"r\",\"right\":\"write\",\
             \"offset\":18446744073709551615,\"len\":2,\"reason\":\"read-only\",\"suppressed\":3}\n"
        );
    }

    #[test]
    fn no_control_character_stands_in_a_line_and_none_is_lost() {
        let text: String = (0..0xa0).filter_map(char::from_u32).collect();
        let line = encode(
            &Entry::refused(Act::Connect, &text),
            SystemTime::UNIX_EPOCH,
            LeftOut::default(),
        );
        let line = String::from_utf8(line).expect("text");
        assert_eq!(line.find(char::is_control), Some(line.len() - 1), "{line}");
        let read: serde_json::Value = serde_json::from_str(&line).expect("JSON");
        assert_eq!(read["reason"], text);
    }

    #[test]
    fn a_line_is_bounded_whatever_name_a_client_claims() {
        let huge = "ä\u{1}".repeat(1 << 20);
        let entry = Entry::refused(Act::Connect, &huge)
            .by(&huge)
            .from(&huge)
            .region(&huge)
            .about(&huge);
        let line = encode(&clipped(&entry), SystemTime::UNIX_EPOCH, LeftOut::default());
        // A byte that is escaped takes six bytes of JSON.
        assert!(line.len() < 5 * 6 * MAX_TEXT_BYTES + 512, "{} bytes", line.len());
        serde_json::from_slice::<serde_json::Value>(&line).expect("JSON");
    }
}
