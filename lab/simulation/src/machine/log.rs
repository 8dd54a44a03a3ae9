//! Prints the product's log events between the lines of a trace. This does not change the run.

use std::fmt::{self, Write as _};

use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

/// Accepts all events of Outlive's own crates except those of level TRACE. Every run creates these
/// events, since this may read a clock: otherwise a traced run would differ from an untraced one.
struct Log {
    is_printed: bool,
}

/// Enables all events from now on.
pub(super) fn begin(is_printed: bool) {
    // An error means that an earlier run of this program has set it, for all runs.
    let _ = tracing::subscriber::set_global_default(Log { is_printed });
}

impl Subscriber for Log {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() <= Level::DEBUG && metadata.target().starts_with("outlive")
    }

    fn event(&self, event: &Event<'_>) {
        if !self.is_printed {
            return;
        }
        let mut line = Line(event.metadata().level().to_string());
        event.record(&mut line);
        super::print(&line.0);
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

struct Line(String);

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        // Writing to a string does not fail.
        let _ = match field.name() {
            "message" => write!(self.0, " {value:?}"),
            name => write!(self.0, " {name}={value:?}"),
        };
    }
}
