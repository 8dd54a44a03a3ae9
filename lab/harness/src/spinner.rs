//! Shows on a terminal that work of unknown length goes on.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};

/// A spinner on standard error. It is hidden unless that is a terminal.
#[must_use]
pub fn spinner(what: &'static str) -> ProgressBar {
    let style =
        ProgressStyle::with_template("{msg} {spinner} {elapsed}").expect("the template is well-formed");
    let bar = ProgressBar::no_length().with_style(style).with_message(what);
    if !bar.is_hidden() {
        bar.enable_steady_tick(Duration::from_millis(100));
    }
    bar
}
