//! Makes frames at a bounded pace, and only one for all browsers with the same view.

use std::sync::{Arc, Weak};
use std::time::Duration;

use outlive_manager::Visible;
use tokio::time::{Instant, sleep_until};

use super::sampler::Sample;
use super::sections;
use super::selection::Selection;

/// The pause after a frame is this multiple of the time that it took. So frames take at most a
/// tenth of one core.
const PAUSE_FACTOR: u32 = 9;
/// A frame also takes long if the process is stopped meanwhile.
const LONGEST_PAUSE: Duration = Duration::from_millis(500);

/// One view of one sample.
pub(super) struct Frame {
    visible: Visible,
    selection: Selection,
    sampled: Instant,
    /// Each section as a member of a JSON object: `"name":value`.
    pub(super) sections: Vec<String>,
}

#[derive(Default)]
pub(super) struct Frames {
    /// A frame lives as long as it is the last one of a stream, so the streams bound this.
    made: Vec<Weak<Frame>>,
    pause_until: Option<Instant>,
}

impl Frames {
    /// A frame of `sample` or of a later one.
    pub(super) async fn of(
        &mut self,
        sample: &Sample,
        visible: Visible,
        selection: &Selection,
        newest: impl FnOnce() -> Option<Arc<Sample>>,
    ) -> Arc<Frame> {
        self.made.retain(|frame| frame.strong_count() > 0);
        let fits = |frame: &Arc<Frame>| {
            frame.sampled >= sample.taken && frame.selection == *selection && frame.visible == visible
        };
        if let Some(frame) = self.made.iter().rev().filter_map(Weak::upgrade).find(fits) {
            return frame;
        }
        if let Some(until) = self.pause_until {
            sleep_until(until).await;
        }
        // The newest sample also serves all streams that began to wait meanwhile.
        let (began, newest) = (Instant::now(), newest());
        let sample = newest.as_deref().unwrap_or(sample);
        let sections = sections::of(sample, &visible, selection);
        let frame = Arc::new(Frame {
            sections: sections
                .iter()
                .map(|(name, value)| format!("\"{name}\":{value}"))
                .collect(),
            visible,
            selection: selection.clone(),
            sampled: sample.taken,
        });
        self.made.push(Arc::downgrade(&frame));
        self.pause_until = Some(Instant::now() + LONGEST_PAUSE.min(began.elapsed() * PAUSE_FACTOR));
        frame
    }
}
