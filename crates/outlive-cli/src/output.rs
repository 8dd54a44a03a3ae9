//! Standard output: lines and tables for people, one JSON value per line for programs.

use std::io::{self, Write};

use jiff::Timestamp;
pub(crate) use outlive_harness::table;
pub(crate) use outlive_server::text::{count, size};
use rustix::io::Errno;
use serde::Serialize;

use crate::exit::Exit;
use crate::failure::Failure;
pub(crate) use crate::spool::is_closed;
use crate::spool::{self, Stream};
use crate::terminal::harmless;

/// Prints results in the requested form.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Output {
    json: bool,
}

impl Output {
    pub(crate) fn new(json: bool) -> Self {
        Self { json }
    }

    pub(crate) fn is_json(self) -> bool {
        self.json
    }

    /// Prints one result, as a JSON line or as text.
    pub(crate) fn result(self, value: &impl Serialize, text: impl FnOnce() -> String) -> Result<(), Failure> {
        if self.json {
            json_line(value)
        } else {
            line(&text())
        }
    }

    /// Prints a line on standard error if that is a terminal. Scripts find only failures there.
    pub(crate) fn note(self, text: &str) {
        if !self.json && io::IsTerminal::is_terminal(&io::stderr()) {
            spool::say(text);
        }
    }

    /// Prints a warning on standard error. The command continues if that is closed.
    pub(crate) fn warn(self, text: &str) {
        spool::say(&match self.json {
            true => serde_json::json!({"event": "warning", "message": text}).to_string(),
            false => format!("warning: {text}"),
        });
    }
}

/// Whether to use colours: only on a terminal, and not if `NO_COLOR` is set.
pub(crate) fn takes_colours(to: &impl io::IsTerminal) -> bool {
    to.is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
}

/// Writes bytes to standard output unchanged.
pub(crate) fn raw(bytes: &[u8]) -> Result<(), Failure> {
    let written = Stream::Out.write_all(bytes);
    written.map_err(|error| Failure::output(&error))
}

/// For a command that records what it has printed. Fails if some output was dropped, and syncs an
/// output that is a file.
pub(crate) fn require_delivery() -> Result<(), Failure> {
    if is_closed() {
        return Err(Failure::new(
            Exit::Failure,
            "the output was closed before its end",
        ));
    }
    match rustix::fs::fsync(io::stdout()) {
        // Pipes, sockets and terminals cannot be synced.
        Ok(()) | Err(Errno::INVAL | Errno::ROFS) => Ok(()),
        Err(error) => Err(Failure::output(&error.into())),
    }
}

/// Formats milliseconds since 1970 as a UTC time. A damaged medium can name any time.
pub(crate) fn time(unix_ms: u64) -> String {
    let time = i64::try_from(unix_ms)
        .ok()
        .and_then(|it| Timestamp::from_millisecond(it).ok());
    format!("{:.3}", time.unwrap_or(Timestamp::MAX))
}

/// Prints one JSON value on one line.
pub(crate) fn json_line(value: &impl Serialize) -> Result<(), Failure> {
    let mut text = serde_json::to_vec(value).map_err(|error| Failure::output(&io::Error::other(error)))?;
    text.push(b'\n');
    raw(&harmless(&text))
}

fn line(text: &str) -> Result<(), Failure> {
    raw(format!("{text}\n").as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_utc() {
        for (unix_ms, text) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (951_827_696_007, "2000-02-29T12:34:56.007Z"),
            (1_700_000_000_000, "2023-11-14T22:13:20.000Z"),
            (4_102_444_799_999, "2099-12-31T23:59:59.999Z"),
        ] {
            assert_eq!(time(unix_ms), text);
        }
        assert!(time(u64::MAX).ends_with('Z'));
    }

    #[test]
    fn tables_have_no_trailing_blanks() {
        let text = table(["name", "size"], [["a".to_owned(), "1 KiB".to_owned()]]);
        assert_eq!(text.lines().count(), 2);
        assert!(text.lines().all(|line| line == line.trim_end()), "{text:?}");
    }
}
