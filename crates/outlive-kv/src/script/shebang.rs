//! The optional first line of a script: `#!lua flags=no-writes`.

use crate::error::CommandError;

/// Flags that have no effect here. A pair has no cluster and no stale replicas, and a flag cannot
/// make room in a full region.
const IGNORED_FLAGS: [&str; 4] = ["allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"];

/// What a script declares about its use of the data.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Access {
    Undeclared,
    Reads,
    Writes,
}

/// Splits off the line. The code keeps its line break, and so the numbers of its lines.
pub(super) fn split(source: &[u8]) -> Result<(Access, &[u8]), CommandError> {
    if !source.starts_with(b"#!") {
        return Ok((Access::Undeclared, source));
    }
    let end = memchr::memchr(b'\n', source).ok_or(CommandError::text("ERR Invalid script shebang"))?;
    let refuse = |why: &str, word: &str| Err(CommandError::formatted(format!("ERR {why}: {word}")));
    let line = String::from_utf8_lossy(&source[..end]);
    let (mut words, mut access) = (line.split_ascii_whitespace(), Access::Writes);
    if let Some(engine) = words.next().filter(|engine| *engine != "#!lua") {
        return refuse("Unexpected engine in script shebang", engine);
    }
    for option in words {
        let Some(flags) = option.strip_prefix("flags=") else {
            return refuse("Unknown lua shebang option", option);
        };
        for flag in flags.split_terminator(',') {
            match flag {
                "no-writes" => access = Access::Reads,
                _ if IGNORED_FLAGS.contains(&flag) => {}
                _ => return refuse("Unexpected flag in script shebang", flag),
            }
        }
    }
    Ok((access, &source[end..]))
}
