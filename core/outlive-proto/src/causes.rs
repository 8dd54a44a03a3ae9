//! The text of an error for another process or a person, who cannot ask it for its causes.

use std::error::Error;

/// Joins the messages of an error and its causes. A message that repeats one before it is left out.
pub fn with_causes(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let message = error.to_string();
        if !text.contains(&message) {
            text.push_str(": ");
            text.push_str(&message);
        }
        cause = error.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("{text}")]
    struct Failure {
        text: &'static str,
        source: Option<Box<Failure>>,
    }

    #[test]
    fn each_cause_is_named_once() {
        let texts = ["cannot open the medium", "the disk is full", "the disk is full"];
        let error = texts
            .into_iter()
            .rev()
            .fold(None, |source, text| Some(Box::new(Failure { text, source })));
        let error = error.expect("there are texts");
        assert_eq!(with_causes(&error), "cannot open the medium: the disk is full");
    }
}
