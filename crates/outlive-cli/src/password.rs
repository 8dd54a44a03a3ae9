//! Finds the password in a file that an editor has written.

use std::path::Path;

use crate::failure::Failure;
use crate::output::Output;
use crate::secret_file;

/// Reads a password, and warns if it has parts that are easy to overlook.
pub(crate) fn read(path: &Path, output: Output) -> Result<Vec<u8>, Failure> {
    let text = secret_file::read("the password", path)?;
    let about = |what| format!("{} {what}", path.display());
    let password = in_file(&text).map_err(|why| Failure::usage(about(why)))?;
    if let Some(surprise) = surprise(password) {
        output.warn(&about(surprise));
    }
    Ok(password.to_vec())
}

/// The password, without a byte-order mark before it and without line ends or blank lines after it.
/// The error completes a sentence that begins with the file's name.
fn in_file(text: &[u8]) -> Result<&[u8], &'static str> {
    if matches!(text, [0xff, 0xfe, _, 0, ..] | [0xfe, 0xff, 0, ..]) {
        return Err("is UTF-16 text, which no client sends: save it as UTF-8");
    }
    let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text);
    // Spaces at the end of the password's own line count, as they do in a client.
    let visible = text.trim_ascii_end().len();
    let line_end = text[visible..].iter().position(|byte| b"\r\n".contains(byte));
    match &text[..line_end.map_or(text.len(), |at| visible + at)] {
        [] => Err("holds no password"),
        password => Ok(password),
    }
}

/// What is part of the password, though its author may not see it.
fn surprise(password: &[u8]) -> Option<&'static str> {
    if password.contains(&b'\n') {
        Some("has several lines, which together are the password")
    } else if password.trim_ascii() != password {
        Some("has white space before or after the password, which clients must send too")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_editors_add_is_no_part_of_the_password() {
        for text in ["a b", "a b\n", "a b\n\n", "\u{feff}a b\r\n\r\n", "a b\n \t\n"] {
            assert_eq!(in_file(text.as_bytes()), Ok(&b"a b"[..]), "{text:?}");
        }
        for text in [&b""[..], b"\n\n", b"\xef\xbb\xbf\n", b"\xff\xfea\0b\0"] {
            assert!(in_file(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn white_space_that_counts_is_pointed_out() {
        assert_eq!(surprise(b"a b"), None);
        for password in ["a ", " a", "\na", "a\nb"] {
            assert_eq!(
                in_file(format!("{password}\n").as_bytes()),
                Ok(password.as_bytes())
            );
            assert!(surprise(password.as_bytes()).is_some(), "{password:?}");
        }
    }
}
