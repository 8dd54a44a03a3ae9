//! A small service for this crate's own tests.

use std::sync::atomic::{AtomicUsize, Ordering};

use crate::{Frozen, Moment, RestoreError, Service, Weight};

/// A counter: `add N` returns the new value, `get` the current one. `reset` sets it to 0, which
/// makes the state smaller. `double` doubles it, which earlier builds do not know.
#[derive(Clone, Debug, Default)]
pub(crate) struct Counter {
    pub(crate) value: i64,
    /// Number of additions. It is part of the state.
    pub(crate) additions: u64,
    /// Whether its state can be frozen.
    pub(crate) freezes: bool,
    /// Whether its replies are compared.
    pub(crate) compares: bool,
    /// Added with each `add`. It is no part of the state, so members may diverge by it.
    pub(crate) skew: i64,
    /// Counted with each `add`. No reply shows it.
    pub(crate) hidden_skew: u64,
    /// `None`: its editions replay alike.
    pub(crate) edition: Option<u32>,
    /// It panics in the middle of an `add` of this number.
    pub(crate) panics_at: Option<i64>,
    pub(crate) has_spare: bool,
    pub(crate) is_strict: bool,
    /// Its snapshots end with as many further spaces as this clock shows.
    pub(crate) clock: Option<&'static AtomicUsize>,
    /// Its snapshots end with so many spaces, which are no part of the state.
    pub(crate) padding: usize,
    /// Its snapshots are JSON, in which the padding is a text.
    pub(crate) is_json: bool,
    /// It cannot restore a state with this value.
    pub(crate) unreadable: Option<i64>,
    /// Its snapshots omit a part of a state with this value.
    pub(crate) omits_at: Option<i64>,
}

impl Service for Counter {
    fn is_read_only(&self, request: &[u8]) -> bool {
        request == b"get"
    }

    fn apply(&mut self, request: &[u8], _at: Moment) -> Vec<u8> {
        if request == b"reset" {
            self.value = 0;
            return b"0".to_vec();
        }
        if request == b"double" {
            self.value = self.value.wrapping_mul(2);
            return self.value.to_string().into_bytes();
        }
        let text = String::from_utf8_lossy(request);
        let Some(by) = text.strip_prefix("add ").and_then(|by| by.parse::<i64>().ok()) else {
            return b"error: add N or get".to_vec();
        };
        self.value = self.value.wrapping_add(by).wrapping_add(self.skew);
        assert!(self.panics_at != Some(by), "half done");
        self.additions += 1 + self.hidden_skew;
        self.value.to_string().into_bytes()
    }

    fn compared<'a>(&self, reply: &'a [u8]) -> Option<&'a [u8]> {
        self.compares.then_some(reply)
    }

    fn edition(&self) -> u32 {
        self.edition.unwrap_or(1)
    }

    fn replays_alike(&self) -> bool {
        self.edition.is_none()
    }

    fn spare(&self) -> Option<Box<dyn Service>> {
        self.has_spare.then(|| Box::new(self.clone()) as Box<dyn Service>)
    }

    fn is_strict(&self) -> bool {
        self.is_strict
    }

    fn omission(&self) -> Option<String> {
        (self.omits_at == Some(self.value)).then(|| "`notes` is lost".to_owned())
    }

    fn is_new(&self, request: &[u8]) -> bool {
        request == b"double"
    }

    fn weigh(&self, request: &[u8]) -> Weight {
        match (request, self.value) {
            (b"reset", 0) => Weight::Nothing,
            (b"reset", _) => Weight::Frees,
            _ => Weight::Adds,
        }
    }

    fn query(&self, _request: &[u8], _at: Moment) -> Vec<u8> {
        self.value.to_string().into_bytes()
    }

    fn snapshot(&self) -> Vec<u8> {
        let time = self.clock.map_or(0, |it| it.load(Ordering::Relaxed));
        let (value, additions, padding) = (self.value, self.additions, " ".repeat(self.padding + time));
        match self.is_json {
            true => format!(r#"["{value} {additions}{padding}"]"#).into_bytes(),
            false => format!("{value} {additions}{padding}").into_bytes(),
        }
    }

    fn freeze(&self) -> Option<Frozen> {
        let snapshot = self.snapshot();
        self.freezes
            .then(|| Frozen::new(move |to| to.write_all(&snapshot)))
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        *self = Self {
            value: 0,
            additions: 0,
            ..*self
        };
        if snapshot.is_empty() {
            return Ok(());
        }
        let text = std::str::from_utf8(snapshot).map_err(RestoreError::new)?;
        let (value, additions) = text
            .trim_matches(['[', '"', ']'])
            .split_once(' ')
            .ok_or_else(|| RestoreError::new("no space"))?;
        self.value = value.parse().map_err(RestoreError::new)?;
        self.additions = additions.trim().parse().map_err(RestoreError::new)?;
        if self.unreadable == Some(self.value) {
            return Err(RestoreError::new("unreadable"));
        }
        Ok(())
    }
}
