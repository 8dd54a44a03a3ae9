//! A typed state as the [`Service`] that a member runs.

use std::io::{self, BufRead, BufReader, BufWriter, Write};
use std::sync::Arc;

use tracing::error;

use super::format::{self, FormatError, Part};
use super::{Effects, State, fidelity};
use crate::deploy::state_hash::snapshots_match;
use crate::ledger::{Effect, Fit, Program};
use crate::{Frozen, Journalled, Led, Moment, RestoreError, Service, Turn, Weight};

/// Buffer size for snapshots, because serde writes and reads single fields.
const BUFFER_BYTES: usize = 64 << 10;

/// The service that keeps an `S`.
#[derive(Default)]
pub(super) struct Typed<S> {
    /// Shared with the snapshot that is being written, if there is one.
    state: Arc<S>,
    /// Those of the last command.
    effects: Vec<Effect>,
    /// In a spare: the state of the service that has offered it.
    original: Option<Arc<S>>,
}

impl<S: State> Typed<S> {
    fn carry_out(&mut self, request: &[u8], at: Moment) -> Result<Vec<u8>, FormatError> {
        let command = format::read::<S, S::Command>(Part::Command, request)?;
        let mut effects = Effects::default();
        let reply = Arc::make_mut(&mut self.state).apply_with(command, at, &mut effects);
        let reply = Self::answer(&reply);
        self.effects = effects.list;
        Ok(reply)
    }

    /// Encodes a reply. It is empty if that fails; the log then has the reason.
    fn answer(reply: &S::Reply) -> Vec<u8> {
        format::write_bare::<S, _>("reply", reply).unwrap_or_else(|why| {
            error!(%why, "a request has no reply");
            Vec::new()
        })
    }
}

impl<S: State> Program for Typed<S> {
    fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    fn can_read(&self, command: &[u8]) -> bool {
        format::read::<S, S::Command>(Part::Command, command).is_ok()
    }

    fn load(&mut self, snapshot: &[u8], is_foreign: bool) -> Result<Fit, RestoreError> {
        let may_drop = format::is_earlier::<S>(snapshot);
        if may_drop || !is_foreign || snapshot.is_empty() {
            return self.restore(snapshot).map(|()| Fit {
                may_drop,
                ..Fit::default()
            });
        }
        let (state, fit) = format::read_foreign::<S, S>(Part::State, snapshot).map_err(RestoreError::new)?;
        self.state = Arc::new(state);
        Ok(fit)
    }

    fn refit(&self, stored: &[u8], is_foreign: bool) -> Option<(Vec<u8>, Fit)> {
        let read = is_foreign.then(|| format::read_foreign::<S, S::Command>(Part::Command, stored));
        let (command, mut fit) = read?.ok()?;
        let refitted = format::encode::<S, _>(Part::Command, &command).ok()?;
        fit.is_changed = !snapshots_match(self, stored, &refitted);
        fit.is_changed.then_some((refitted, fit))
    }

    fn blank(&self) -> Option<Self> {
        Some(Self {
            original: Some(Arc::clone(&self.state)),
            ..Self::default()
        })
    }
}

impl<S: State> Service for Typed<S> {
    fn is_read_only(&self, request: &[u8]) -> bool {
        format::is(Part::Query, request)
    }

    fn apply(&mut self, request: &[u8], at: Moment) -> Vec<u8> {
        // This should not fail: a `Pair` sends only commands that can be decoded.
        self.carry_out(request, at).unwrap_or_else(|why| {
            error!(%why, "a command was not carried out");
            Vec::new()
        })
    }

    fn lead(&mut self, request: &[u8], turn: Turn) -> Option<Led> {
        Some(match self.is_read_only(request) {
            true if S::QUERIES_USE_TIME => Led::new(self.query(request, turn.at), Journalled::Read),
            true => Led::timeless_read(self.query(request, turn.at)),
            false => Led::new(self.apply(request, turn.at), Journalled::Request),
        })
    }

    fn follow(&mut self, request: &[u8], at: Moment) -> Result<Vec<u8>, RestoreError> {
        self.carry_out(request, at).map_err(RestoreError::new)
    }

    fn compared<'a>(&self, reply: &'a [u8]) -> Option<&'a [u8]> {
        S::COMPARES_REPLIES.then_some(reply)
    }

    fn replays_alike(&self) -> bool {
        S::REPLAYS_ALIKE
    }

    fn has_stable_snapshots(&self) -> bool {
        S::STABLE_SNAPSHOTS
    }

    fn differs_from_original(&self) -> bool {
        let original = self.original.as_deref();
        original.is_some_and(|it| fidelity::has_changed(it, &*self.state))
    }

    fn payload<'a>(&self, snapshot: &'a [u8]) -> &'a [u8] {
        format::value(snapshot).unwrap_or(snapshot)
    }

    fn is_of_other_edition(&self, request: &[u8]) -> bool {
        matches!(
            format::read::<S, S::Command>(Part::Command, request),
            Err(FormatError::Decode { .. })
        )
    }

    fn weigh(&self, request: &[u8]) -> Weight {
        match format::read::<S, S::Command>(Part::Command, request) {
            Ok(command) if self.state.frees(&command) => Weight::Frees,
            _ => Weight::Adds,
        }
    }

    fn tidy(&mut self, at: Moment) {
        Arc::make_mut(&mut self.state).tidy(at);
    }

    fn query(&self, request: &[u8], at: Moment) -> Vec<u8> {
        match format::read::<S, S::Query>(Part::Query, request) {
            Ok(query) => Self::answer(&self.state.query(query, at)),
            Err(_) => Vec::new(),
        }
    }

    /// Members save the [frozen](Self::freeze) state instead, whose writing may fail without a
    /// panic.
    ///
    /// # Panics
    /// If the state cannot be encoded.
    fn snapshot(&self) -> Vec<u8> {
        let mut snapshot = Vec::new();
        write_state::<S>(&self.state, &mut snapshot).expect("a state that can be written");
        snapshot
    }

    fn freeze(&self) -> Option<Frozen> {
        let state = Arc::clone(&self.state);
        Some(Frozen::new(move |to| write_state::<S>(&state, to)))
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.state = match snapshot {
            [] => Arc::default(),
            _ => format::read_whole_state(snapshot)
                .map(Arc::new)
                .map_err(RestoreError::new)?,
        };
        Ok(())
    }

    fn restore_from(&mut self, snapshot: &mut dyn BufRead, bytes: u64) -> Result<(), RestoreError> {
        if bytes == 0 {
            return self.restore(&[]);
        }
        let state = format::read_state(BufReader::with_capacity(BUFFER_BYTES, snapshot));
        self.state = Arc::new(state.map_err(RestoreError::new)?);
        Ok(())
    }
}

fn write_state<S: State>(state: &S, to: &mut dyn Write) -> io::Result<()> {
    let mut to = BufWriter::with_capacity(BUFFER_BYTES, to);
    format::write::<S>(&mut to, Part::State, state).map_err(io::Error::other)?;
    to.flush()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;
    use serde::{Deserialize, Serialize};

    use super::*;
    use crate::batch::{Body, Entry};

    const NOW: Moment = Moment { unix_ms: 7 };

    /// Has fields that some encodings do not support.
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
    struct Book {
        orders: BTreeMap<(u64, u64), f64>,
    }

    impl State for Book {
        type Command = (u64, f64);
        type Query = ();
        type Reply = usize;

        fn apply(&mut self, (price, quantity): (u64, f64), at: Moment) -> usize {
            self.orders.insert((price, at.unix_ms), quantity);
            self.orders.len()
        }

        fn query(&self, (): (), _at: Moment) -> usize {
            self.orders.len()
        }

        fn frees(&self, (price, _): &(u64, f64)) -> bool {
            *price == 0
        }
    }

    /// The next version of the program.
    mod next {
        use super::*;

        #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
        pub(super) struct Book {
            #[serde(default)]
            pub(super) closed: bool,
            pub(super) orders: BTreeMap<(u64, u64), f64>,
        }

        impl State for Book {
            type Command = ();
            type Query = ();
            type Reply = ();

            const QUERIES_USE_TIME: bool = false;

            fn apply(&mut self, (): (), _at: Moment) {
                self.closed = true;
            }

            fn query(&self, (): (), _at: Moment) {}
        }
    }

    fn encoded(part: Part, value: &impl Serialize) -> Vec<u8> {
        let mut bytes = Vec::new();
        format::write::<Book>(&mut bytes, part, value).expect("it can be written");
        bytes
    }

    fn order(price: u64) -> Vec<u8> {
        encoded(Part::Command, &(price, f64::INFINITY))
    }

    fn written(frozen: &Frozen) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        frozen.write_to(&mut bytes).map(|()| bytes)
    }

    #[test]
    fn a_frozen_state_is_written_as_it_was_while_commands_are_carried_out() {
        let mut service = Typed::<Book>::default();
        service.apply(&order(1), NOW);
        let before = service.snapshot();
        let frozen = service.freeze().expect("it can");
        service.apply(&order(2), NOW);
        assert_eq!(written(&frozen).expect("written"), before);
        assert_ne!(service.snapshot(), before);

        let mut next = Typed::<Book>::default();
        next.restore(&service.snapshot()).expect("its own snapshot");
        assert_eq!(next.state, service.state);
        let (mut streamed, snapshot) = (Typed::<Book>::default(), service.snapshot());
        streamed
            .restore_from(&mut &snapshot[..], snapshot.len() as u64)
            .expect("a stream");
        assert_eq!(streamed.state, service.state);
        next.restore(&[]).expect("the initial state");
        assert_eq!(*next.state, Book::default());
    }

    #[test]
    fn a_snapshot_is_read_by_the_next_version_and_by_the_one_before() {
        let mut old = Typed::<Book>::default();
        old.apply(&order(1), NOW);
        let mut new = Typed::<next::Book>::default();
        new.restore(&old.snapshot()).expect("an older snapshot");
        assert_eq!(new.state.orders, old.state.orders);

        Arc::make_mut(&mut new.state).apply((), NOW);
        let mut back = Typed::<Book>::default();
        back.restore(&new.snapshot()).expect("a newer snapshot");
        assert_eq!(back.state, old.state);
    }

    #[test]
    fn a_state_of_any_size_is_tried() {
        #[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
        struct Archive(String, Option<Option<u8>>);

        impl State for Archive {
            type Command = usize;
            type Query = ();
            type Reply = ();

            fn apply(&mut self, bytes: usize, _at: Moment) {
                match bytes {
                    0 => self.1 = Some(None),
                    _ => self.0 = "x".repeat(bytes),
                }
            }

            fn query(&self, (): (), _at: Moment) {}
        }

        let mut replica = crate::ledger::replica_of(Typed::<Archive>::default());
        for (bytes, is_exact) in [(65 << 20, true), (0, false)] {
            let command = format::encode::<Archive, usize>(Part::Command, &bytes).unwrap();
            replica.carry_out(&Entry::Plain(Body(&command)));
            replica.basis.saved(65 << 20);
            let measured = replica.freeze().expect("it can").measure();
            assert_eq!(measured.is_ok(), is_exact, "{:?}", measured.err());
        }
    }

    #[test]
    fn a_journalled_command_that_cannot_be_read_is_an_error_and_changes_nothing() {
        let mut service = Typed::<Book>::default();
        service.follow(&order(1), NOW).expect("its own command");
        let error = service.follow(b"\x01cnonsense", NOW).expect_err("no command");
        assert!(error.to_string().contains("`Book`"), "{error}");
        assert_eq!(service.state.orders.len(), 1);
    }

    #[test]
    fn a_query_relies_on_the_time_unless_its_state_says_otherwise() {
        let valid_since = |service: &mut dyn Service| {
            let led = service.lead(&encoded(Part::Query, &()), Turn::new(NOW));
            led.expect("it does not wait").valid_since
        };
        assert_eq!(valid_since(&mut Typed::<Book>::default()), None);
        assert_eq!(
            valid_since(&mut Typed::<next::Book>::default()),
            Some(Moment::default())
        );
    }

    #[test]
    fn only_what_frees_room_is_carried_out_in_a_full_pair() {
        let service = Typed::<Book>::default();
        assert_eq!(service.weigh(&order(0)), Weight::Frees);
        assert_eq!(service.weigh(&order(1)), Weight::Adds);
        assert_eq!(service.weigh(b"nonsense"), Weight::Adds);
    }

    proptest! {
        /// A region may hold any bytes.
        #[test]
        fn no_bytes_make_it_panic(
            bytes in proptest::collection::vec(any::<u8>(), 0..200),
            part in prop::sample::select(vec![Part::Command, Part::Query, Part::State]),
            kept in 0..40_usize,
        ) {
            let mut behind_a_head = encoded(part, &());
            behind_a_head.truncate(kept);
            behind_a_head.extend(&bytes);
            for bytes in [bytes, behind_a_head] {
                let mut service = Typed::<Book>::default();
                let streamed = service.restore_from(&mut &bytes[..], bytes.len() as u64);
                prop_assert_eq!(streamed.is_ok(), service.restore(&bytes).is_ok());
                let _ = (service.is_read_only(&bytes), service.weigh(&bytes));
                let _ = service.query(&bytes, NOW);
                let _ = service.apply(&bytes, NOW);
            }
        }
    }
}
