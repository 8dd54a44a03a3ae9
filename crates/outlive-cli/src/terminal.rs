//! Keeps payloads from controlling a terminal. Pipes and files get them unchanged.

use std::borrow::Cow;
use std::io::{IsTerminal, stdout};
use std::sync::LazyLock;

static IS_TERMINAL: LazyLock<bool> = LazyLock::new(|| stdout().is_terminal());

/// What to write to standard output for these bytes. JSON keeps its value.
pub(crate) fn harmless(bytes: &[u8]) -> Cow<'_, [u8]> {
    match *IS_TERMINAL {
        true => Cow::Owned(escaped(bytes).into_bytes()),
        false => Cow::Borrowed(bytes),
    }
}

/// Spells out control characters other than tabs and line ends, and bytes that are not UTF-8.
fn escaped(bytes: &[u8]) -> String {
    let mut shown = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        let mut characters = chunk.valid().chars().peekable();
        while let Some(character) = characters.next() {
            // A carriage return by itself would hide the text before it.
            let is_layout = matches!(
                (character, characters.peek()),
                ('\n' | '\t', _) | ('\r', Some('\n'))
            );
            if character.is_control() && !is_layout {
                shown += &format!("\\u{:04x}", u32::from(character));
            } else {
                shown.push(character);
            }
        }
        shown.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_text_and_its_layout_pass() {
        assert_eq!(escaped("größe\t1\r\n\n".as_bytes()), "größe\t1\r\n\n");
        assert_eq!(
            escaped(b"\x1b[2J\r\x07\xc2\x9b\x9b\xc2"),
            r"\u001b[2J\u000d\u0007\u009b\x9b\xc2"
        );
    }

    #[test]
    fn json_keeps_its_value() {
        let value = serde_json::json!({"text": "\u{1b}\\\u{7f}\u{9b}\n"});
        let shown = escaped(value.to_string().as_bytes());
        assert!(!shown.contains(char::is_control));
        assert_eq!(serde_json::from_str::<serde_json::Value>(&shown).unwrap(), value);
    }
}
