//! The interface that a service implements.

use std::fmt;
use std::io::{self, BufRead, Write};

use outlive::status::LedgerView;
use thiserror::Error;

use crate::guard::guard;
use crate::ledger::{Fit, Home};
use crate::{Journalled, Led, Trials, Turn};

/// A state machine that a pair replicates.
///
/// The primary applies requests in one order, journals them, and answers once they are committed.
/// The backup applies the same requests in the same order. So [`apply`](Self::apply) must be
/// *deterministic*: it may depend on the state, the request and `at`, and on nothing else (no
/// clock, no random number, no iteration over a hash map whose order differs between processes).
///
/// Only one method runs at a time, but not always on the same thread. Those threads have the stack
/// of a main thread, which `ulimit -s` sets.
///
/// A panic in the primary fails that request with [`CallError::Failed`](crate::CallError::Failed).
/// After a panic in `apply`, the primary loads its state from the region again, which undoes a
/// half-made change. All clients wait meanwhile, so refuse bad input with a reply instead. A backup
/// that panics has diverged.
pub trait Service: Send + 'static {
    /// Whether `request` leaves the state unchanged. Read-only requests are not journalled, and are
    /// answered by [`query`](Self::query). The result must depend on the request's bytes alone.
    fn is_read_only(&self, request: &[u8]) -> bool;

    /// Carries out `request` and returns its reply. `at` is journalled with the request. It never
    /// goes back, not even after a takeover by a host whose clock is behind.
    fn apply(&mut self, request: &[u8], at: Moment) -> Vec<u8>;

    /// Carries out any request as primary, also a read-only one, and says what backups apply for
    /// it. It need not be deterministic if it journals its effects in place of the request. It can
    /// also leave work for the time after the commit, such as a message to another client.
    ///
    /// Where [`Turn::may_wait`] allows it, it may change nothing and return `None`. It is then
    /// called again when the journal has more room, and later requests wait behind it.
    ///
    /// The default answers a read with [`query`](Self::query). It passes any other request to
    /// [`apply`](Self::apply), and journals it.
    fn lead(&mut self, request: &[u8], turn: Turn) -> Option<Led> {
        Some(match self.is_read_only(request) {
            true => Led::new(self.query(request, turn.at), Journalled::Read),
            false => Led::new(self.apply(request, turn.at), Journalled::Request),
        })
    }

    /// This member has stopped being primary. The service drops what it kept for its clients.
    fn step_down(&mut self) {}

    /// The request to carry out and journal instead of `request`, if any. Only the primary calls
    /// it, immediately before it carries out a request without a number. So the choice may depend
    /// on what no other member knows, such as the state of a client's connection.
    ///
    /// The replacement must not be longer than `request`, and must not [weigh](Self::weigh) more.
    /// That of a read-only request must be read-only. The default replaces nothing.
    /// [`lead`](Self::lead) has no such limits.
    fn resolve(&self, request: &[u8], at: Moment) -> Option<Vec<u8>> {
        let _ = (request, at);
        None
    }

    /// Carries out a journalled request in the same way as [`apply`](Self::apply) did in the
    /// primary that accepted it. That primary may have run another version of the program. If this
    /// version cannot read the request, return an error. It ends the member, and the journal keeps
    /// the request for a program that can read it.
    ///
    /// The default calls `apply` for every request.
    ///
    /// # Errors
    /// [`RestoreError`] if the request cannot be carried out.
    fn follow(&mut self, request: &[u8], at: Moment) -> Result<Vec<u8>, RestoreError> {
        Ok(self.apply(request, at))
    }

    /// The part of a reply of [`apply`](Self::apply) that must be the same in every member. The
    /// default is all of it.
    ///
    /// The primary journals a digest of these parts with each batch. A member whose own replies
    /// differ has *diverged*: its state is not the one that clients have seen. It logs an error,
    /// and `outlive status` warns. When it is to take over, it first reads the region again from
    /// the newest snapshot. If it still diverges, it stops instead of serving.
    ///
    /// Return `None` for replies that may differ. After a crash, only the same
    /// [`edition`](Self::edition) can then take over.
    fn compared<'a>(&self, reply: &'a [u8]) -> Option<&'a [u8]> {
        Some(reply)
    }

    /// Identifies this version of the program. The low 16 bits count. A member that has replayed
    /// the journal of another edition serves only if its snapshot matches the primary's, too. A
    /// state above 1 MiB is compared so rarely that it passes only after an idle time.
    ///
    /// The default differs between builds of the executable.
    fn edition(&self) -> u32 {
        crate::deploy::edition::of::<Self>()
    }

    /// Whether a snapshot depends on the state alone. A backup then compares its snapshot with that
    /// of a primary of its edition. Return `false` if it warns of a difference that does not
    /// matter, such as a date.
    fn has_stable_snapshots(&self) -> bool {
        true
    }

    /// Bytes that are equal exactly when the states are, such as the sorted entries or a running
    /// hash of them. Members compare these instead of their snapshots, and one whose bytes differ
    /// does not take over.
    ///
    /// With the default, `None`, they compare the structure of snapshots in JSON or MessagePack.
    /// Other snapshots count only while their bytes are equal. Otherwise `outlive status` says that
    /// the state is not compared.
    fn comparable_state(&self) -> Option<Vec<u8>> {
        None
    }

    /// Another instance of the service, which shares no state with this one. It must be cheap to
    /// make, and is used on another thread.
    ///
    /// The pair [restores](Self::restore) snapshots into it before they replace the journal. It
    /// then also saves a small state now and then, so that new code shows as backup whether it can
    /// load the present state. With the default, `None`, it does neither.
    fn spare(&self) -> Option<Box<dyn Service>> {
        None
    }

    /// A snapshot without the header that a binding has put before it.
    #[doc(hidden)]
    fn payload<'a>(&self, snapshot: &'a [u8]) -> &'a [u8] {
        snapshot
    }

    /// How a binding tries snapshots, if it cannot keep a [spare](Self::spare) apart.
    #[doc(hidden)]
    fn trials(&self) -> Option<&dyn Trials> {
        None
    }

    /// Whether a new pair is strict, so that a member with another state does not serve, although
    /// the service has no trials.
    #[doc(hidden)]
    fn is_strict(&self) -> bool {
        false
    }

    /// A warning about what the last trial did not bring back, if a binding can see that. The pair
    /// then keeps its journal while that has room.
    #[doc(hidden)]
    fn omission(&self) -> Option<String> {
        None
    }

    /// The service whose state members compare, if this one only adds a [ledger](crate::ledger) to
    /// it. A ledger is compared by the [checksums](Self::effects_checksum) of its changes.
    #[doc(hidden)]
    fn hosted(&self) -> Option<&dyn Service> {
        None
    }

    /// A [hosted](Self::hosted) service is about to serve in a site at this format level. Returns
    /// whether it has changed its encoding, so that it must begin with a snapshot.
    #[doc(hidden)]
    fn adopt_level(&self, level: u32) -> bool {
        let _ = level;
        false
    }

    /// How the types of a service with a ledger fit the snapshot that it has loaded last.
    #[doc(hidden)]
    fn fit(&self) -> Fit {
        Fit::default()
    }

    /// A service with a ledger is about to serve in this region. Returns whether it has noted that
    /// in its state, so that it should begin with a snapshot.
    #[doc(hidden)]
    fn move_in(&mut self, home: Option<&Home>, at: Moment) -> bool {
        let _ = (home, at);
        false
    }

    /// That snapshot cannot be saved, so the service takes its note back.
    #[doc(hidden)]
    fn move_back(&mut self) {}

    /// The pair's time has reached `at`. With `is_outage`, no member has served meanwhile.
    #[doc(hidden)]
    fn pass_time(&mut self, at: Moment, is_outage: bool) {
        let _ = (at, is_outage);
    }

    /// The hashes of a hosted service's state, if it knows more of its structure than a snapshot
    /// shows: one in which the order within lists and texts counts, and one in which it does not.
    /// They come with the size of a snapshot.
    #[doc(hidden)]
    fn state_hashes(&self) -> Option<(u64, u64, usize)> {
        None
    }

    /// Whether a hosted service that is a [spare](Self::spare) has got another state from the
    /// snapshot of its original.
    #[doc(hidden)]
    fn differs_from_original(&self) -> bool {
        false
    }

    /// A checksum of the timers and events of the last request. It is compared with the reply.
    #[doc(hidden)]
    fn effects_checksum(&self) -> Option<u32> {
        None
    }

    /// What `outlive status` says about the service of a primary. This must be fast.
    #[doc(hidden)]
    fn status_warning(&self, at: Moment) -> Option<String> {
        let _ = at;
        None
    }

    /// The timers and consumers that the status lists. It is called up to 20 times a second.
    #[doc(hidden)]
    fn ledger_view(&self, at: Moment) -> Option<LedgerView> {
        let _ = at;
        None
    }

    /// Logs a problem of the member, for a binding whose users do not see `tracing`.
    #[doc(hidden)]
    fn log(&self, problem: &str) {
        let _ = problem;
    }

    /// Whether all editions of the program reach the same state from the same journal.
    ///
    /// By default they need not. A primary that leaves or switches over then ends with a snapshot,
    /// which its successor loads, so new code never repeats old requests. Clients wait for both.
    /// With `true`, the successor serves immediately from its replay, if its replies have matched.
    /// The former primary then follows with the state that it has, if all of that is committed.
    fn replays_alike(&self) -> bool {
        false
    }

    /// Whether a request that [`follow`](Self::follow) has refused is one of another edition. The
    /// member then diverges instead of ending, so it can still take over from a snapshot.
    #[doc(hidden)]
    fn is_of_other_edition(&self, request: &[u8]) -> bool {
        let _ = request;
        false
    }

    /// How `request`, which is not read-only, would change the size of the state if it were applied
    /// now. Called while a pair is full, because its state has outgrown the largest snapshot of its
    /// region. Until the state fits again, the pair refuses requests that add to it, with
    /// [`CallError::Full`](crate::CallError::Full).
    ///
    /// The default is [`Weight::Adds`]: a full pair then only answers reads.
    fn weigh(&self, request: &[u8]) -> Weight {
        let _ = request;
        Weight::Adds
    }

    /// Whether a full pair also passes the requests that add to [`lead`](Self::lead), which then
    /// refuses them itself or lets them use the journal's reserve.
    #[doc(hidden)]
    fn grants_credit(&self) -> bool {
        false
    }

    /// Drops what the state no longer needs at `at`, for example expired entries. Called now and
    /// then while the state is too large for a snapshot. The call is journalled, so it must be as
    /// deterministic as [`apply`](Self::apply).
    fn tidy(&mut self, at: Moment) {
        let _ = at;
    }

    /// Answers a read-only request.
    ///
    /// The reply may depend on `at`, so the pair commits that time, at most every 10 ms. To avoid
    /// this for replies that do not, return [`Led::timeless_read`] from [`lead`](Self::lead).
    fn query(&self, request: &[u8], at: Moment) -> Vec<u8>;

    /// The whole state as bytes. No request is applied meanwhile, so this must be fast. Otherwise
    /// implement [`freeze`](Self::freeze).
    fn snapshot(&self) -> Vec<u8>;

    /// The current state, to be written as a [`snapshot`](Self::snapshot) on another thread while
    /// requests are applied. This must be fast, however large the state is. Keep the state in parts
    /// behind [`Arc`](std::sync::Arc), return a clone of each `Arc`, and copy a part before it
    /// changes ([`Arc::make_mut`](std::sync::Arc::make_mut)): copy-on-write.
    ///
    /// The default is `None`: the pair takes a [`snapshot`](Self::snapshot), and all requests wait
    /// for it.
    ///
    /// ```
    /// # use outlive_pair::{Moment, RestoreError};
    /// use std::sync::Arc;
    /// use outlive_pair::{Frozen, Service};
    ///
    /// /// Lines, a thousand of them in a part.
    /// struct Log(Vec<Arc<Vec<u8>>>);
    ///
    /// impl Service for Log {
    ///     fn freeze(&self) -> Option<Frozen> {
    ///         let parts = self.0.clone();
    ///         Some(Frozen::new(move |to| parts.iter().try_for_each(|part| to.write_all(part))))
    ///     }
    ///     // …
    /// #     fn is_read_only(&self, _: &[u8]) -> bool { false }
    /// #     fn apply(&mut self, _: &[u8], _: Moment) -> Vec<u8> { vec![] }
    /// #     fn query(&self, _: &[u8], _: Moment) -> Vec<u8> { vec![] }
    /// #     fn snapshot(&self) -> Vec<u8> { self.0.iter().flat_map(|part| part.iter().copied()).collect() }
    /// #     fn restore(&mut self, _: &[u8]) -> Result<(), RestoreError> { Ok(()) }
    /// }
    ///
    /// let mut log = Log(vec![Arc::new(b"one, ".to_vec()), Arc::new(b"two".to_vec())]);
    /// let frozen = log.freeze().expect("it can");
    /// Arc::make_mut(&mut log.0[1]).extend(b" and more");
    /// let mut written = Vec::new();
    /// frozen.write_to(&mut written)?;
    /// assert_eq!(written, b"one, two");
    /// # Ok::<(), std::io::Error>(())
    /// ```
    fn freeze(&self) -> Option<Frozen> {
        None
    }

    /// Whether members of an earlier build do not know this request. Such a member then stops, and
    /// says that a later release wrote the journal. Otherwise it would skip the request, and could
    /// later take over without it.
    ///
    /// An earlier build may have journalled such a request with a number although it refused it.
    /// This build then gets an empty request in its place, which must fail without effect.
    fn is_new(&self, request: &[u8]) -> bool {
        let _ = request;
        false
    }

    /// The lowest version of a journal set whose readers all know this request. It extends
    /// [`is_new`](Self::is_new) to the services that are released together with this crate.
    #[doc(hidden)]
    fn journal_version(&self, request: &[u8]) -> u8 {
        1 + u8::from(self.is_new(request))
    }

    /// Replaces the state by what [`snapshot`](Self::snapshot) returned in this or another process.
    /// An empty slice means the state before the first request.
    ///
    /// # Errors
    /// [`RestoreError`] if the bytes are not such a snapshot.
    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError>;

    /// About how many bytes the state takes, if that is cheap to tell. When it falls to a half,
    /// the primary saves a snapshot. Starts, restores and a smaller region then need neither time
    /// nor room for what was deleted.
    fn size_hint(&self) -> Option<u64> {
        None
    }

    /// As [`restore`](Self::restore), from a stream of `bytes` bytes. Implement it so that a member
    /// need not hold a large snapshot beside its state. The default reads all bytes, and calls
    /// `restore`. Small snapshots, and those that the checks of a deploy need, go to `restore` in
    /// any case.
    ///
    /// The service is in its initial state. Each byte has passed its checksum, but the stream can
    /// fail halfway, for example if the snapshot is overwritten. Return any error then. The member
    /// restores the initial state, and tries again.
    ///
    /// # Errors
    /// [`RestoreError`] if the bytes are not a snapshot, or the stream fails.
    fn restore_from(&mut self, snapshot: &mut dyn BufRead, bytes: u64) -> Result<(), RestoreError> {
        self.restore(&read_whole(snapshot, bytes)?)
    }
}

/// Collects a stream of so many bytes.
pub(crate) fn read_whole(snapshot: &mut dyn BufRead, bytes: u64) -> Result<Vec<u8>, RestoreError> {
    let mut whole = Vec::new();
    let len = usize::try_from(bytes).map_err(RestoreError::new)?;
    whole.try_reserve_exact(len).map_err(RestoreError::new)?;
    outlive::layers::pages::prefer_large(whole.spare_capacity_mut());
    snapshot.read_to_end(&mut whole).map_err(RestoreError::new)?;
    Ok(whole)
}

/// The state at one moment, from [`Service::freeze`]. The thread that writes its snapshot drops it
/// afterwards.
pub struct Frozen(Box<WriteState>);

/// Writes a state to the given writer.
type WriteState = dyn Fn(&mut dyn Write) -> io::Result<()> + Send;

impl Frozen {
    /// `write` must write the bytes that [`Service::snapshot`] would have returned. The first call
    /// only measures them, so every call must write the same. If the writer fails, `write` must
    /// return that error.
    pub fn new(write: impl Fn(&mut dyn Write) -> io::Result<()> + Send + 'static) -> Self {
        Self(Box::new(write))
    }

    /// Writes the state.
    ///
    /// # Errors
    /// Errors of the writer, and a panic of the service.
    pub fn write_to(&self, to: &mut dyn Write) -> io::Result<()> {
        guard(|| (self.0)(to)).map_err(io::Error::other)?
    }
}

impl fmt::Debug for Frozen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Frozen")
    }
}

/// How a request changes the size of the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Weight {
    /// It may make the state larger.
    Adds,
    /// It makes the state smaller, now or later.
    Frees,
    /// It does not change the current state. [`Service::query`] answers it, and it is not
    /// journalled.
    Nothing,
}

/// The pair's journalled time. Every member that applies a request sees the same time for it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment {
    /// Milliseconds since 1970-01-01 UTC. While a member runs, this time never jumps: it approaches
    /// the time of day of the primary's host by at most 1 % of the time that passes.
    pub unix_ms: u64,
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ms", self.unix_ms)
    }
}

/// A service's snapshot could not be restored.
#[derive(Debug, Error)]
#[error("the service cannot restore its snapshot: {0}")]
pub struct RestoreError(pub String);

impl RestoreError {
    /// An error with this reason.
    pub fn new(why: impl fmt::Display) -> Self {
        Self(why.to_string())
    }
}
