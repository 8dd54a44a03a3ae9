//! A model with its bounds, and what the search must find there.

use std::time::Instant;

use crate::search::{Model, Outcome, search};

/// One search.
pub(crate) struct Case {
    /// The model and what is tried, as in `views: ack-at-one`.
    pub(crate) name: String,
    pub(crate) expected: Expected,
    pub(crate) size: Size,
    run: Box<dyn Fn() -> Outcome>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Expected {
    /// The rules as they are: every reachable state is correct.
    Holds,
    /// A deliberate bug: the search must find a state that breaks a rule.
    Caught,
}

/// How long a search takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Size {
    /// Fast enough for every test run.
    Small,
    /// Seconds to minutes.
    Large,
}

impl Case {
    pub(crate) fn holds<M: Model + 'static>(name: &str, size: Size, model: M) -> Self {
        Self::new(name, Expected::Holds, size, model)
    }

    pub(crate) fn caught<M: Model + 'static>(name: &str, model: M) -> Self {
        Self::new(name, Expected::Caught, Size::Small, model)
    }

    fn new<M: Model + 'static>(name: &str, expected: Expected, size: Size, model: M) -> Self {
        Self {
            name: name.to_owned(),
            expected,
            size,
            run: Box::new(move || search(&model)),
        }
    }

    /// Searches, and returns the line to print and whether the outcome is the expected one.
    pub(crate) fn run(&self) -> (String, bool) {
        let started = Instant::now();
        let outcome = (self.run)();
        let seconds = started.elapsed().as_secs_f32();
        let (verdict, is_expected) = match (&outcome.violation, self.expected) {
            (None, Expected::Holds) if outcome.complete => ("holds", true),
            (None, Expected::Holds) => ("UNFINISHED", false),
            (None, Expected::Caught) => ("MISSED", false),
            (Some(_), Expected::Holds) => ("VIOLATED", false),
            (Some(_), Expected::Caught) => ("caught", true),
        };
        let mut text = format!(
            "{verdict:<10} {:<60} {:>10} states {seconds:>7.1} s",
            self.name, outcome.states
        );
        if let Some(violation) = outcome.violation {
            for (at, step) in violation.trace.iter().enumerate() {
                text += &format!("\n           {:>2}. {step}", at + 1);
            }
            text += &format!("\n           =>  {}", violation.what);
        }
        (text, is_expected)
    }
}
