//! Checks text that one client chooses and others see: where to reach an owner or a member of a
//! pair.

use outlive_identity::Caller;
use outlive_proto::v1::ErrorCode;
use outlive_proto::{ControlError, is_hidden};

use crate::limits;

/// Refuses text that is too long, or that a terminal would interpret instead of showing. Otherwise
/// an owner could forge what a status shows, or make the reader's terminal run something.
///
/// # Errors
/// `INVALID`.
pub(crate) fn check(what: &str, text: &str) -> Result<(), ControlError> {
    check_within(limits::OWNER_BYTES, what, text)
}

/// Like [`check`], with another maximum length.
///
/// # Errors
/// `INVALID`.
pub(crate) fn check_within(most: usize, what: &str, text: &str) -> Result<(), ControlError> {
    let message = if text.len() > most {
        format!("{what} has at most {most} bytes, not {}", text.len())
    } else if text.chars().any(is_hidden) {
        format!("{what} is one line of visible text: {text:?} is not")
    } else {
        return Ok(());
    };
    Err(ControlError::new(ErrorCode::Invalid, message))
}

/// The label of the owner that others see. It is never empty, since an empty one means a closed
/// region.
pub(crate) fn owner_label(owner: &str, caller: &Caller) -> Result<String, ControlError> {
    check("an owner's label", owner)?;
    Ok(if owner.is_empty() {
        caller.name.to_string()
    } else {
        owner.to_owned()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_can_be_seen_is_taken() {
        for good in [
            "",
            "127.0.0.1:6379",
            "Büro 3, Schrank 12 (links)",
            &"x".repeat(limits::OWNER_BYTES),
        ] {
            assert_eq!(check("a label", good), Ok(()));
        }
        for bad in [
            "\u{1b}[2J",
            "a\nb",
            "a\0",
            "a\u{9b}1m",
            "a\u{202e}b",
            "a\u{200b}",
            &"x".repeat(limits::OWNER_BYTES + 1),
        ] {
            let error = check("a label", bad).unwrap_err();
            assert_eq!(error.code, ErrorCode::Invalid);
            assert!(!error.message.contains('\u{1b}'), "{}", error.message);
        }
    }
}
