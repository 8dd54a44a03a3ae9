//! The sessions of proxies as part of the replicated state.

use super::*;
use crate::sessions::KEPT;

const SESSION: SessionId = *b"12345678";
const AT: Moment = Moment { unix_ms: 1 };

/// A primary with an open session, and a backup that follows its entries.
struct Pair {
    primary: Kv,
    backup: Kv,
    position: u64,
}

impl Pair {
    fn new() -> Self {
        let (primary, backup) = Default::default();
        let mut pair = Self {
            primary,
            backup,
            position: 0,
        };
        pair.primary.local.holders.claim(SESSION, 0);
        pair.lead(&open(), Turn::new(AT));
        pair
    }

    fn lead(&mut self, request: &[u8], turn: Turn) -> Led {
        let led = self.primary.lead(request, turn).expect("it has room");
        let entry = match &led.journalled {
            Journalled::Request => Some(request),
            Journalled::Instead(entry) => Some(&entry[..]),
            Journalled::Nothing | Journalled::Read => None,
        };
        if let Some(entry) = entry {
            assert!(entry.len() <= turn.room_bytes);
            assert_eq!(
                self.backup.journal_version(entry),
                crate::journal_versions::NEWEST
            );
            self.backup.follow(entry, turn.at).expect("an entry");
        }
        assert!(self.primary.snapshot() == self.backup.snapshot());
        led
    }

    /// Returns the reply, and what the backup's session has for it.
    fn run(&mut self, words: &[&str], turn: Turn) -> (Vec<u8>, Option<Option<Vec<u8>>>) {
        self.position += 1;
        let tag = Tag {
            session: SESSION,
            link: 0,
            position: self.position,
            unacknowledged: 1,
            adds_key: false,
        };
        let reply = self.lead(&tag.before(&encode(words)), turn).reply;
        let kept = self.backup.databases.sessions.kept(&SESSION).expect("a session");
        let kept = kept
            .unacknowledged
            .back()
            .filter(|(position, _)| *position == self.position);
        (reply, kept.map(|(_, reply)| reply.as_deref().map(Vec::from)))
    }
}

fn open() -> bytes::Bytes {
    let (session, abandoned) = (SESSION, vec![]);
    Change::Open { session, abandoned }.request()
}

#[test]
fn the_backup_has_the_reply_of_every_kind_of_command() {
    let mut pair = Pair::new();
    for words in [
        &["outlive.in", "3", "SADD", "s", "a", "b", "c"][..],
        &["outlive.in", "3", "outlive.seed", "7", "SRANDMEMBER", "s", "2"],
        &["outlive.in", "3", "INCR", "s"],
        &["outlive.exec", "0", "2", "INCR", "n", "2", "GET", "n"],
        &["outlive.guarded", "0", "2", "INCR", "n"],
        &["EVAL", "redis.call('incr', 'n') return math.random(1000)", "0"],
        &["outlive.resp3", "EVAL", "return {map={a=1}}", "0"],
        &["PUBLISH", "news", "text"],
        &["SCRIPT", "FLUSH"],
    ] {
        let (reply, kept) = pair.run(words, Turn::new(AT));
        assert_eq!(kept, Some(Some(reply)), "{words:?}");
    }
}

#[test]
fn a_reply_without_room_costs_no_effect_and_a_full_pair_journals_no_idle_step() {
    let mut pair = Pair::new();
    let (mut tight, mut full) = (Turn::new(AT), Turn::new(AT));
    (tight.room_bytes, full.is_full) = (1000, true);
    let (writes, idle) = (
        "redis.call('lpop', 'q') return ('x'):rep(2000)",
        "return ('x'):rep(2000)",
    );
    pair.run(&["RPUSH", "q", "a", "b", "c"], tight);
    for turn in [tight, full] {
        assert_eq!(pair.run(&["EVAL", writes, "0"], turn).1, Some(None));
        assert_eq!(pair.run(&["EVAL", idle, "0"], turn).1, None);
    }
    assert_eq!(pair.run(&["LLEN", "q"], full), (Vec::from(b":1\r\n"), None));
}

#[test]
fn a_link_that_no_longer_holds_its_session_changes_nothing() {
    let mut pair = Pair::new();
    pair.primary.local.holders.claim(SESSION, 1);
    assert_eq!(pair.run(&["INCR", "n"], Turn::new(AT)), (SUPERSEDED.into(), None));
}

#[test]
fn version_4_of_the_snapshot_ends_with_sessions_and_scripts() {
    let mut pair = Pair::new();
    pair.run(&["INCRBY", "n", "x"], Turn::new(AT));
    pair.run(&["EVAL", "return 7", "0"], Turn::new(AT));
    let snapshot = pair.primary.snapshot();
    let databases = b"\x04\x01\x00\x01\x00";
    let sessions = b"\x0112345678\x01\x01\x02\x01\x04:7\r\n";
    assert_eq!(snapshot, [&databases[..], sessions, b"\x01\x08return 7"].concat());
    let mut restored = Kv::default();
    restored.restore(&snapshot).expect("a snapshot");
    assert!(restored == pair.primary);
    let read = encode(&[KEPT.as_bytes(), &SESSION]);
    assert_eq!(restored.query(&read, AT), pair.primary.query(&read, AT));
}
