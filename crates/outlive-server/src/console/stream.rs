//! The server-sent events of each browser.
//!
//! A stream has no queue. It makes its next event from the newest sample when the connection has
//! room, so a slow browser skips samples and delays no other.

use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, SystemTime};

use axum::response::sse::Event;
use futures_util::Stream;
use outlive_identity::{Caller, Name};
use serde_json::json;
use tokio::sync::watch;
use tokio::time::timeout;

use super::frames::{Frame, Frames};
use super::gate::Gate;
use super::sampler::Scene;
use super::selection::Selection;
use super::{page, unix_ms};
use crate::http::Keep;
use crate::locks::lock;

/// Most concurrent streams.
pub(super) const MAX_STREAMS: usize = 64;
/// Most streams of one identity, so that it cannot keep the others out.
const MAX_STREAMS_PER_IDENTITY: usize = 16;
/// Longest time without an event. The page takes a longer silence for a lost server.
pub(super) const HEARTBEAT: Duration = Duration::from_secs(1);

/// What all streams share.
pub(super) struct Streams {
    scenes: watch::Sender<Scene>,
    gate: Arc<Gate>,
    places: Mutex<Vec<Weak<Place>>>,
    /// Streams take this lock in turn.
    frames: tokio::sync::Mutex<Frames>,
}

/// Counts a stream, with its viewer.
struct Place(Name);

/// One browser.
struct Watcher {
    streams: Arc<Streams>,
    scenes: watch::Receiver<Scene>,
    token: String,
    selection: Selection,
    sent: Option<Arc<Frame>>,
    _place: Arc<Place>,
}

/// Why a browser gets no more events.
enum Refusal {
    Login(String),
    Busy,
}

impl Streams {
    pub(super) fn new(scenes: watch::Sender<Scene>, gate: Arc<Gate>) -> Arc<Self> {
        Arc::new(Self {
            scenes,
            gate,
            places: Mutex::default(),
            frames: tokio::sync::Mutex::default(),
        })
    }

    /// A refusal is an event too, because it can also end a stream that has begun.
    pub(super) fn open(
        self: Arc<Self>,
        token: String,
        selection: Selection,
        keep: &Keep,
    ) -> impl Stream<Item = Result<Event, !>> + use<> {
        let watcher = self
            .viewer(&token)
            .and_then(|viewer| self.place(viewer))
            .map(|place| {
                keep.set();
                let mut scenes = self.scenes.subscribe();
                scenes.mark_changed();
                Watcher {
                    streams: self,
                    scenes,
                    token,
                    selection,
                    sent: None,
                    _place: place,
                }
            });
        futures_util::stream::unfold(Some(watcher), |watcher| async move {
            let (data, next) = match watcher? {
                Ok(mut watcher) => match watcher.next().await {
                    Ok(data) => (data, Some(Ok(watcher))),
                    Err(refusal) => (refusal.data(), None),
                },
                Err(refusal) => (refusal.data(), None),
            };
            Some((Ok(Event::default().data(data)), next))
        })
    }

    fn viewer(&self, token: &str) -> Result<Caller, Refusal> {
        let viewer = self.gate.viewer(token);
        viewer.map_err(|why| Refusal::Login(why.to_owned()))
    }

    fn place(&self, viewer: Caller) -> Result<Arc<Place>, Refusal> {
        let place = Arc::new(Place(viewer.name));
        let mut places = lock(&self.places);
        places.retain(|place| place.strong_count() > 0);
        let own = places
            .iter()
            .filter_map(Weak::upgrade)
            .filter(|other| other.0 == place.0);
        if places.len() >= MAX_STREAMS || own.count() >= MAX_STREAMS_PER_IDENTITY {
            return Err(Refusal::Busy);
        }
        places.push(Arc::downgrade(&place));
        Ok(place)
    }
}

impl Watcher {
    /// The sections that have changed since the previous event. Login and rights are checked each
    /// time, so a revocation also reaches an open page.
    async fn next(&mut self) -> Result<String, Refusal> {
        drop(timeout(HEARTBEAT, self.scenes.changed()).await);
        let sample = self.scenes.borrow_and_update().sample();
        let mut frames = self.streams.frames.lock().await;
        let viewer = self.streams.viewer(&self.token)?;
        let identity = json!(viewer.name.as_str());
        let sent = self.sent.take();
        let Some(sample) = sample else {
            return Ok(json!({"phase": "standby", "identity": identity}).to_string());
        };
        let visible = sample.observer.visible_to(&viewer);
        let visible = visible.map_err(|error| Refusal::Login(error.message))?;
        let newest = || self.scenes.borrow().sample();
        let frame = frames.of(&sample, visible, &self.selection, newest).await;
        let is_new = |section: &&String| sent.as_ref().is_none_or(|sent| !sent.sections.contains(section));
        let changed: String = frame
            .sections
            .iter()
            .filter(is_new)
            .flat_map(|section| [",", section])
            .collect();
        self.sent = Some(frame);
        let (edition, now_ms) = (page::edition(), unix_ms(SystemTime::now()));
        Ok(format!(
            r#"{{"phase":"live","identity":{identity},"edition":"{edition}","now_ms":{now_ms}{changed}}}"#
        ))
    }
}

impl Refusal {
    fn data(self) -> String {
        match self {
            // A page of another release may log in differently, so it must load itself again.
            Self::Login(why) => json!({"phase": "login", "why": why, "edition": page::edition()}).to_string(),
            Self::Busy => json!({"phase": "busy"}).to_string(),
        }
    }
}
