//! The ledger in a replica, at times that the tests choose.

use std::time::Duration;

use outlive::status::LedgerView;
use proptest::prelude::*;

use super::hosted::{Hosted, ROUND_US};
use super::request::{Found, Request, Start};
use super::*;
use crate::batch::{self, Body, Entry, Record};
use crate::replica::{Admission, Replica};
use crate::{CallError, Journalled, Moment, ReplyBounds, Turn};

/// Counts its commands. Their words are effects: `emit X`, `cancel NAME`, `in MS NAME COMMAND…`.
/// `fail` panics after an event, and `slow` takes a whole round.
#[derive(Default)]
struct Script {
    commands: u8,
    /// Appended to each event. It is no part of the state.
    accent: &'static str,
    effects: Vec<Effect>,
}

impl Service for Script {
    fn is_read_only(&self, request: &[u8]) -> bool {
        request == b"get"
    }

    fn apply(&mut self, request: &[u8], at: Moment) -> Vec<u8> {
        self.commands = self.commands.wrapping_add(1);
        let text = String::from_utf8_lossy(request);
        match text.splitn(4, ' ').collect::<Vec<_>>()[..] {
            ["emit", event] => self
                .effects
                .push(Effect::Emit([event, self.accent].concat().into())),
            ["fail"] => {
                self.effects.push(Effect::Emit(b"!".into()));
                panic!("on purpose");
            }
            ["slow"] => std::thread::sleep(Duration::from_micros(ROUND_US)),
            ["cancel", name] => self.effects.push(Effect::Cancel(name.into())),
            ["in", ms, name, command] => self.effects.push(Effect::Schedule {
                name: name.into(),
                after_ms: ms.parse().unwrap(),
                command: command.into(),
            }),
            _ => {}
        }
        self.query(request, at)
    }

    fn query(&self, _: &[u8], _: Moment) -> Vec<u8> {
        vec![self.commands]
    }

    fn snapshot(&self) -> Vec<u8> {
        vec![0, self.commands]
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.commands = snapshot.get(1).copied().unwrap_or(0);
        Ok(())
    }
}

impl Program for Script {
    fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    fn can_read(&self, command: &[u8]) -> bool {
        command != b"unknown"
    }

    fn blank(&self) -> Option<Self> {
        None
    }
}

const SMALL: Retention = Retention {
    keys_kept_for: Duration::from_secs(1),
    key_bytes: 3 * 130,
    event_bytes: 4 * 65,
};

/// A primary, and a backup that applies its journal.
struct Two {
    primary: Replica<Hosted<Script>>,
    backup: Replica<Hosted<Script>>,
}

pub(crate) fn replica_of(program: impl Program) -> Replica<impl Service> {
    Replica::new(Hosted::new(program, Retention::DEFAULT), ReplyBounds::default())
}

fn replica(script: Script) -> Replica<Hosted<Script>> {
    replica_with(script, SMALL)
}

fn replica_with(script: Script, retention: Retention) -> Replica<Hosted<Script>> {
    let mut replica = Replica::new(Hosted::new(script, retention), ReplyBounds::default());
    replica.begin(1, 1, ReplyBounds::default());
    replica
}

impl Two {
    fn new() -> Self {
        Self::with(SMALL)
    }

    /// The retention lasts until the next takeover.
    fn with(retention: Retention) -> Self {
        Self {
            primary: replica_with(Script::default(), retention),
            backup: replica_with(Script::default(), retention),
        }
    }

    fn send(&mut self, request: impl AsRef<[u8]>) -> Result<Vec<u8>, CallError> {
        let turn = Turn::new(self.primary.moment());
        let led = self
            .primary
            .lead(&Entry::Plain(Body(request.as_ref())), turn)?
            .unwrap();
        let body = match &led.journalled {
            Journalled::Request => request.as_ref(),
            Journalled::Instead(other) => other,
            _ => return Ok(led.reply),
        };
        let (at_ms, entries) = (turn.at.unix_ms, vec![Entry::Plain(Body(body))]);
        let set = batch::encode(&Record::Requests { at_ms, entries });
        self.backup.apply_set(&set).unwrap();
        self.backup.apply_set(&self.primary.end_batch().unwrap()).unwrap();
        Ok(led.reply)
    }

    fn once(&mut self, key: &str, command: &str) -> Result<Vec<u8>, CallError> {
        self.send(keyed(key, command))
    }

    fn handled(&mut self, id: u64) {
        self.send(Request::Handled { consumer: "c", id }.encode())
            .unwrap();
    }

    /// Fires all timers that are due at this time.
    fn reach(&mut self, at_ms: u64) {
        self.primary.advance(at_ms);
        for _ in 0..10 {
            if self.primary.is_spoilt() {
                return;
            }
            self.primary.service().signals.end_round();
            self.send(Request::Fire.encode()).unwrap();
        }
    }

    /// The id of the last event that was dropped, and those that are kept.
    fn events(&mut self) -> (u64, String) {
        let reply = self.send(Request::Read(Start::Dropped).encode()).unwrap();
        let found: Found = postcard::from_bytes(&reply).unwrap();
        let kept = found.events.iter().map(|it| String::from_utf8_lossy(it));
        (found.dropped, kept.collect())
    }

    fn warning(&self) -> String {
        let (service, at) = (self.primary.service(), self.primary.moment());
        let listed = service
            .ledger_view(at)
            .and_then(|view| warning(&view, "p", at.unix_ms));
        service.status_warning(at).into_iter().chain(listed).collect()
    }

    fn view(&self) -> LedgerView {
        self.primary.service().ledger_view(self.primary.moment()).unwrap()
    }

    /// How many events the consumer gets next.
    fn page(&mut self) -> usize {
        let reply = self.send(Request::Read(Start::Consumer("c")).encode()).unwrap();
        postcard::from_bytes::<Found>(&reply).unwrap().events.len()
    }

    /// Goes on with the backup's state, which passes through a snapshot.
    fn take_over(&mut self) {
        assert!(!self.backup.has_diverged());
        let snapshot = self.backup.snapshot();
        (self.primary, self.backup) = (replica(Script::default()), replica(Script::default()));
        self.backup.restore(Some(&snapshot)).unwrap();
        let bytes = snapshot.len() as u64;
        self.primary
            .restore_from(&mut &snapshot[..], bytes, true)
            .unwrap();
    }
}

fn keyed(key: &str, command: &str) -> Vec<u8> {
    let request = Request::Command {
        key: Some(key),
        is_from_consumer: false,
        command: Body(command.as_bytes()),
    };
    request.encode()
}

#[test]
fn a_key_gives_its_first_reply_for_exactly_its_time() {
    let mut two = Two::new();
    assert_eq!(two.once("k", r#"{"a":1,"b":2}"#), Ok(vec![1]));
    two.take_over();
    two.reach(1000);
    assert_eq!(two.once("k", r#"{"b":2,"a":1}"#), Ok(vec![1]));
    assert_eq!(two.once("k", r#"{"a":2,"b":1}"#), Err(CallError::KeyReused));
    assert_eq!(two.send("get"), Ok(vec![1]));
    two.reach(1001);
    assert_eq!(two.once("k", "other"), Ok(vec![2]));
    two.take_over();
    assert_eq!(two.once("k", "other"), Ok(vec![2]));
}

#[test]
fn an_outage_does_not_use_up_the_time_of_a_key() {
    // The next primary begins after a short time, or the present one has stood still for long.
    for (outage_ms, has_successor) in [(5000, true), (4_200_000, false)] {
        let mut two = Two::new();
        two.once("k", "").unwrap();
        two.reach(601);
        two.send("").unwrap();
        if has_successor {
            for member in [&mut two.primary, &mut two.backup] {
                member.begin(601 + outage_ms, 2, ReplyBounds::default());
            }
        }
        two.reach(601 + outage_ms);
        two.send("").unwrap();
        assert_eq!(two.once("k", ""), Ok(vec![1]));
        two.take_over();
        two.reach(1000 + outage_ms);
        assert_eq!(two.once("k", ""), Ok(vec![1]));
        two.reach(1001 + outage_ms);
        assert_eq!(two.once("k", ""), Ok(vec![4]));
    }
}

fn home(region: u8, predecessors: &[u8], is_copy: bool) -> Home {
    Home {
        region: RegionId([region; 16]),
        predecessors: predecessors.iter().map(|it| RegionId([*it; 16])).collect(),
        is_copy,
    }
}

impl Two {
    fn move_in(&mut self, home: &Home, at_ms: u64) {
        self.backup.move_in(Some(home), at_ms);
        self.take_over();
    }

    /// The id of the first event of the page that begins there, and all of its events.
    fn read(&mut self, start: Start<'_>) -> Option<(u64, String)> {
        let found: Found = postcard::from_bytes(&self.send(Request::Read(start).encode()).unwrap()).unwrap();
        Some((
            found.first?,
            found
                .events
                .iter()
                .map(|it| String::from_utf8_lossy(it))
                .collect(),
        ))
    }
}

#[test]
fn after_a_restore_old_events_keep_their_ids_and_no_lost_id_is_given_out_again() {
    let mut two = Two::new();
    two.move_in(&home(1, &[], false), 1);
    two.handled(0);
    two.send("emit a").unwrap();
    two.send("emit b").unwrap();
    two.handled(1);
    two.move_in(&home(2, &[], true), 5);
    two.move_in(&home(3, &[], true), 7);
    two.send("emit c").unwrap();
    two.move_in(&home(4, &[], false), 9);
    two.send("emit d").unwrap();
    for (start, expected) in [
        (Start::Consumer("c"), Some((2, "b"))),
        (Start::Id(2), Some((7001, "c"))),
        (Start::Id(7001), Some((9001, "d"))),
        (Start::Id(9001), Some((9002, ""))),
    ] {
        assert_eq!(two.read(start), expected.map(|(id, events)| (id, events.into())));
    }
    for lost in [3, 5000, 5001, 7000, 7002, 8999, 9000, 9002] {
        assert_eq!(two.read(Start::Id(lost)), None, "{lost}");
    }
    two.handled(5001);
    assert_eq!(
        (two.view().consumers[0].handled, two.view().consumers[0].waiting),
        (2, 2)
    );
}

#[test]
fn ids_skip_only_if_the_state_is_not_known_to_be_whole() {
    for (first, next, id) in [
        (Some(home(1, &[], false)), home(1, &[], false), 1),
        (Some(home(1, &[], false)), home(3, &[2, 1], false), 1),
        (Some(home(1, &[], false)), home(3, &[2], false), 5001),
        (None, home(1, &[], false), 1),
        (None, home(1, &[], true), 5001),
    ] {
        let mut two = Two::new();
        first.iter().for_each(|first| two.move_in(first, 1));
        two.move_in(&next, 5);
        two.send("emit a").unwrap();
        assert_eq!(two.read(Start::Dropped), Some((id, "a".into())), "{next:?}");
    }
    let mut unsaved = Two::new();
    unsaved.primary.move_in(Some(&home(1, &[], true)), 5);
    unsaved.primary.move_back();
    assert_eq!(unsaved.read(Start::Dropped), Some((1, String::new())));
}

#[test]
fn the_annex_follows_a_ledger_that_is_valid_without_it() {
    let mut two = Two::new();
    two.handled(0);
    two.send("emit e").unwrap();
    two.move_in(&home(7, &[], true), 1);
    let snapshot = two.primary.service().snapshot();
    let (keys_and_timers, events) = ([0, 0], [0xe7, 7, 1, 1, b'e', 1, 1, b'c', 0xe7, 7]);
    let code = postcard::to_stdvec(&(Script::default().edition(), Script::default().shape())).unwrap();
    let (region, ids) = ([&[1][..], &[7; 16]].concat(), [1, 0xe8, 7, 0xe7, 7]);
    let ledger = [&keys_and_timers[..], &events, &region, &[1], &code, &ids].concat();
    assert_eq!(snapshot[HEAD_BYTES..snapshot.len() - 2], ledger);
}

#[test]
fn a_number_is_not_taken_for_its_digit() {
    let mut two = Two::new();
    two.once("k", "\u{1}").unwrap();
    assert_eq!(two.once("k", "1"), Err(CallError::KeyReused));
}

#[test]
fn new_keys_are_refused_rather_than_old_ones_forgotten() {
    let mut two = Two::new();
    for key in ["a", "b", "c"] {
        assert_eq!(two.warning(), "");
        two.once(key, "").unwrap();
    }
    assert!(two.warning().contains("KEY_BYTES"));
    assert!(matches!(two.once("d", ""), Err(CallError::Full { why }) if why.contains("KEY_BYTES")));
    assert_eq!((two.once("a", ""), two.send("")), (Ok(vec![1]), Ok(vec![4])));
    two.reach(1001);
    assert_eq!(two.warning(), "");
    assert_eq!(two.once("d", ""), Ok(vec![5]));
}

#[test]
fn a_full_pair_repeats_replies_and_lets_consumers_go_on() {
    let mut two = Two::new();
    two.once("k", "").unwrap();
    let admission = |request: &[u8]| two.primary.admission(&Entry::Plain(Body(request)));
    assert_eq!(admission(&keyed("k", "")), Admission::Read);
    assert_eq!(
        two.primary.read(&Entry::Plain(Body(&keyed("k", "")))),
        Ok(vec![1])
    );
    assert_eq!(admission(&keyed("k", "other")), Admission::Refused);
    assert_eq!(admission(&keyed("new", "")), Admission::Refused);
    let handled = Request::Handled { consumer: "c", id: 0 };
    assert_eq!(admission(&handled.encode()), Admission::Frees);
}

#[test]
fn timers_fire_once_in_order_unless_they_are_replaced_or_cancelled() {
    let mut two = Two::new();
    two.handled(0);
    for command in [
        "in 20 z emit b",
        "in 20 y emit c",
        "in 5 x emit -",
        "in 10 x emit a",
        "in 15 w emit -",
        "cancel w",
        "in 30 v in 10 v emit d",
    ] {
        two.send(command).unwrap();
    }
    for (at_ms, events) in [
        (10, ""),
        (11, "a"),
        (25, "abc"),
        (31, "abc"),
        (41, "abcd"),
        (99, "abcd"),
    ] {
        two.reach(at_ms);
        two.take_over();
        assert_eq!(two.events().1, events, "at {at_ms}");
    }
}

#[test]
fn a_timer_that_the_code_cannot_read_is_kept_and_holds_up_no_other() {
    let mut two = Two::new();
    two.send("in 1 bad unknown").unwrap();
    two.send("in 2 good emit a").unwrap();
    two.reach(10);
    two.take_over();
    assert_eq!(two.events().1, "a");
    assert!(two.warning().starts_with("the timer \"bad\" has failed"));
    two.reach(1010);
    let due_ms = two.send(Request::NextTimer.encode()).unwrap();
    assert_eq!(postcard::from_bytes(&due_ms), Ok(Some(3010_u64)));
    two.send("cancel bad").unwrap();
    assert_eq!(two.warning(), "");
}

#[test]
fn old_events_are_dropped_and_ids_go_on() {
    let mut two = Two::new();
    for event in 'a'..='h' {
        two.send(format!("emit {event}")).unwrap();
        two.take_over();
    }
    assert_eq!(two.events(), (6, "gh".into()));
}

#[test]
fn a_consumer_that_stays_behind_stops_commands_and_timers_and_loses_nothing() {
    let mut two = Two::new();
    two.handled(0);
    two.send("in 1 t emit t").unwrap();
    for event in 'a'..='d' {
        assert_eq!(two.warning().contains("the consumer \"c\""), event > 'b');
        two.once("", "").unwrap();
        two.send(format!("emit {event}")).unwrap();
    }
    two.take_over();
    two.primary.advance(2);
    for request in [b"emit e".to_vec(), keyed("k", "emit e"), Request::Fire.encode()] {
        assert!(matches!(two.send(request), Err(CallError::Full { why }) if why.contains("\"c\"")));
    }
    assert_eq!((two.send("get"), two.once("", "")), (Ok(vec![6]), Ok(vec![2])));
    let own = Request::Command {
        key: None,
        is_from_consumer: true,
        command: Body(b"emit e"),
    };
    two.send(own.encode()).unwrap();
    two.send(own.encode()).unwrap();
    assert_eq!(two.events(), (0, "abcdee".into()));

    two.handled(3);
    two.handled(1);
    two.reach(2);
    assert_eq!(two.events(), (3, "deet".into()));
    assert!(two.send("").is_err());
    two.send(Request::Forget { consumer: "c" }.encode()).unwrap();
    assert!(two.send("").is_ok());
}

#[test]
fn a_new_consumer_of_a_long_history_stops_no_command() {
    // An earlier release has filled the whole room.
    let wide = Retention {
        event_bytes: 4 * SMALL.event_bytes,
        ..SMALL
    };
    for retention in [SMALL, wide] {
        let mut two = Two::with(retention);
        (0..20).for_each(|_| drop(two.send("emit a").unwrap()));
        two.take_over();
        two.handled(0);
        assert_eq!(two.page(), 2);
        two.send("emit b").unwrap();
        two.send("emit c").unwrap();
    }
}

#[test]
fn a_pair_that_is_too_large_drops_only_events_that_are_handled() {
    let mut two = Two::with(Retention::DEFAULT);
    two.handled(0);
    for event in 'a'..='h' {
        two.send(format!("emit {event}")).unwrap();
    }
    two.handled(5);
    for kept in ["efgh", "fgh", "fgh"] {
        two.primary.tidy(1);
        assert_eq!(two.events().1, kept);
    }
}

#[test]
fn keys_of_a_shorter_time_free_their_room_before_older_ones() {
    let mut two = Two::with(Retention::DEFAULT);
    two.once("a", "").unwrap();
    two.take_over();
    for (at_ms, keys) in [(1, ["b", "c"]), (1001, ["d", "e"]), (2001, ["f", "g"])] {
        two.reach(at_ms);
        keys.iter().for_each(|key| drop(two.once(key, "").unwrap()));
    }
    assert_eq!(two.once("a", ""), Ok(vec![1]));
}

#[test]
fn a_timer_that_fails_leaves_nothing_and_is_listed_first() {
    let mut two = Two::new();
    two.send("in 500 next emit a").unwrap();
    two.send("in 4 bad fail").unwrap();
    two.reach(5);
    assert!(two.primary.is_spoilt(), "the command is undone by a load");
    assert!(two.warning().contains("\"bad\" has failed (on purpose)"));
    let listed = two.view().timers;
    let listed = Vec::from_iter(
        listed
            .iter()
            .map(|it| (&*it.name, it.due_unix_ms, it.next_unix_ms)),
    );
    assert_eq!(listed, [("bad", 5, 1005), ("next", 501, 501)]);
    two.take_over();
    assert_eq!((two.send("get"), two.events().1), (Ok(vec![2]), String::new()));
    assert_eq!(two.view().timers[0].failures, 1);
}

#[test]
fn a_round_of_timers_ends_with_its_time() {
    let mut two = Two::new();
    two.send("in 1 a slow").unwrap();
    two.send("in 1 b slow").unwrap();
    two.primary.advance(2);
    for left in [1, 1] {
        two.send(Request::Fire.encode()).unwrap();
        assert_eq!(two.view().timer_count, left);
    }
    two.reach(2);
    assert_eq!(two.send("get"), Ok(vec![4]));
}

#[test]
fn a_consumer_is_reported_after_a_minute_without_progress() {
    let mut two = Two::with(Retention::DEFAULT);
    two.handled(0);
    let warning_at = |two: &mut Two, at_ms| {
        two.primary.advance(at_ms);
        two.warning()
    };
    assert_eq!(warning_at(&mut two, 100_000), "", "no event waits");
    (0..3).for_each(|_| drop(two.send("emit a").unwrap()));
    assert_eq!(warning_at(&mut two, 100_000), "");
    two.handled(1);
    assert_eq!(warning_at(&mut two, 200_000), "");
    let signals = Arc::clone(&two.primary.service().signals);
    signals.oversight().consumer_failed("c", "refused");
    assert_eq!(warning_at(&mut two, 259_999), "");
    let warning = warning_at(&mut two, 260_000);
    assert!(warning.contains("\"c\" has handled none") && warning.contains("(refused)"));
    assert_eq!((two.view().consumers[0].waiting, two.page()), (2, 1));
    two.handled(3);
    assert_eq!(two.warning(), "");
}

#[test]
fn a_backup_that_emits_other_events_has_diverged() {
    let mut two = Two::new();
    two.backup = replica(Script {
        accent: "!",
        ..Script::default()
    });
    two.send("in 1 t emit a").unwrap();
    assert!(!two.backup.has_diverged());
    two.reach(2);
    assert!(two.backup.has_diverged());
}

#[test]
fn the_stored_form_stays() {
    let mut two = Two::new();
    two.send("plain").unwrap();
    assert_eq!(two.primary.service().snapshot(), [0, 1], "the program's own");
    assert_eq!(two.primary.journal_version(&Entry::Plain(Body(b"plain"))), 1);

    let requests = [
        (keyed("k", "x"), &[2, 0, 1, 1, b'k', 0, 1, b'x'][..]),
        (Request::Fire.encode(), &[2, 1]),
        (Request::Postpone.encode(), &[2, 2]),
        (
            Request::Handled { consumer: "c", id: 5 }.encode(),
            &[2, 3, 1, b'c', 5],
        ),
        (Request::Forget { consumer: "c" }.encode(), &[2, 4, 1, b'c']),
    ];
    for (request, stored) in requests {
        assert_eq!(request, stored);
        assert_eq!(two.primary.journal_version(&Entry::Plain(Body(stored))), 7);
    }
    two.once("k", "\"\"").unwrap();
    two.send("in 4 t x").unwrap();
    two.handled(0);
    two.send("emit e").unwrap();
    two.handled(1);
    let hash = [177, 143, 136, 253, 131, 138, 178, 236, 181, 1];
    let keys = [&[1, 1, b'k'], &hash[..], &[0xe9, 7, 1, 2]].concat();
    let (timers, events) = ([1, 1, b't', 5, 0, 1, b'x'], [0, 1, 1, b'e', 1, 1, b'c', 1]);
    let ledger = [&keys[..], &timers, &events].concat();
    let snapshot = [&[2], &(ledger.len() as u64).to_le_bytes()[..], &ledger, &[0, 4]].concat();
    assert_eq!(two.primary.service().snapshot(), snapshot);
    assert_eq!(two.primary.service().payload(&snapshot), [0, 4]);
}

proptest! {
    /// A region may hold any bytes. Small ones decode most often.
    #[test]
    fn no_bytes_make_it_panic(
        ledger in proptest::collection::vec(prop_oneof![9 => 0..3_u8, 1 => any::<u8>()], 0..40),
        requests in proptest::collection::vec(proptest::collection::vec(0..8_u8, 0..5), 0..10),
    ) {
        let mut service = Hosted::new(Script::default(), SMALL);
        for length in [u64::MAX, ledger.len() as u64] {
            let snapshot = [&[FORMAT], &length.to_le_bytes()[..], &ledger].concat();
            let _ = (service.payload(&snapshot), service.restore(&snapshot));
        }
        for request in requests {
            let (request, at) = ([&[FORMAT], &request[..]].concat(), Moment { unix_ms: 1 });
            let _ = (service.weigh(&request), service.query(&request, at));
            let _ = (service.follow(&request, at), service.apply(&request, at));
        }
    }
}
