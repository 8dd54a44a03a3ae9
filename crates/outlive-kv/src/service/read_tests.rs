//! Which reads make a pair commit its time.

use outlive_pair::machine::{Ask, Call, Clock, Effect, Event, Fed, Journal, Limits, Node};
use outlive_pair::output::CallId;
use outlive_pair::{ReplyBounds, Request};

use super::{Kv, encode, series};

const JOURNAL: Journal = Journal {
    used: 0,
    capacity: 1 << 30,
    max_snapshot: 1 << 30,
};
const DEADLINE_MS: u64 = 5000;

/// A primary with its clock, and the sets in its region.
struct Primary {
    node: Node<Kv>,
    now_ms: u64,
    sets: Vec<Fed>,
}

impl Primary {
    /// Its clock begins long before the deadline.
    fn open(generation: u64, sets: Vec<Fed>) -> Self {
        let replies = ReplyBounds {
            sessions: 1,
            replies_per_session: 1,
            bytes: 1000,
        };
        let limits = Limits {
            batch_requests: 8,
            batch_bytes: 1000,
            snapshot_at: 0.5,
            replies,
            takeovers: 9,
            window_ms: 1,
        };
        let mut primary = Self {
            node: Node::new(Kv::default(), limits),
            now_ms: 0,
            sets: sets.clone(),
        };
        primary.handle(Event::Opened {
            generation,
            sets,
            journal: JOURNAL,
        });
        primary
    }

    fn with_keys() -> Self {
        let mut primary = Self::open(1, vec![]);
        primary.ask(request("SET lasting 1"));
        primary.ask(request(&format!("SET brief 2 PXAT {DEADLINE_MS}")));
        primary
    }

    fn handle(&mut self, event: Event) -> Vec<Effect> {
        self.now_ms += 20;
        let effects = self.node.handle(
            Clock {
                mono_ms: self.now_ms,
                unix_ms: self.now_ms,
            },
            event,
        );
        for effect in &effects {
            if let Effect::Append { set, .. } = effect {
                self.sets.push(Fed::Update(set.clone()));
            }
        }
        effects
    }

    /// The reply, and whether it waits for a commit instead of a proof of ownership.
    fn ask(&mut self, request: Vec<u8>) -> (Vec<u8>, bool) {
        let calls = vec![Call {
            id: CallId(1),
            ask: Ask::Request(Request::plain(request)),
        }];
        match &self.handle(Event::Calls {
            calls,
            journal: JOURNAL,
        })[..]
        {
            [Effect::Append { answers, .. }] => (answers[0].result.clone().unwrap(), true),
            [Effect::Confirm { answers }] => (answers[0].result.clone().unwrap(), false),
            other => panic!("{other:?}"),
        }
    }
}

fn request(text: &str) -> Vec<u8> {
    encode(&text.split(' ').collect::<Vec<_>>()).into()
}

#[test]
fn reads_of_keys_without_an_expiry_commit_nothing_while_another_key_expires() {
    let mut primary = Primary::with_keys();
    let mut reads = ["GET lasting", "MGET lasting none", "TTL lasting", "HGETALL none"]
        .map(request)
        .to_vec();
    reads.push(series::encode(0, &reads.concat(), &[]));
    while primary.now_ms < 2 * DEADLINE_MS {
        for read in &reads {
            assert!(!primary.ask(read.clone()).1, "{}", read.escape_ascii());
        }
    }
}

#[test]
fn an_expiry_that_a_read_has_shown_is_committed_once_and_outlasts_a_takeover() {
    let reads = [
        "GET brief",
        "EXISTS brief",
        "MGET lasting brief",
        "DBSIZE",
        "KEYS *",
        "SCAN 0",
        "outlive.exec 0 2 GET brief",
    ];
    let piped = series::encode(0, &request("GET lasting"), &request("GET brief"));
    for read in reads.map(request).into_iter().chain([piped]) {
        let (mut primary, name) = (Primary::with_keys(), read.escape_ascii());
        let (alive, commits) = primary.ask(read.clone());
        assert!(!commits, "{name}");
        primary.now_ms = DEADLINE_MS;
        // This read sees a later time, which must not count as journalled.
        primary.ask(request("GET lasting"));
        let (expired, commits) = primary.ask(read.clone());
        assert!(commits && expired != alive, "{name}");
        assert_eq!(primary.ask(read.clone()), (expired.clone(), false), "{name}");
        assert_eq!(
            Primary::open(2, primary.sets).ask(read.clone()),
            (expired, false),
            "{name}"
        );
    }
}

#[test]
fn a_reply_that_shows_the_time_commits_it() {
    let mut primary = Primary::with_keys();
    for read in ["PTTL brief", "TIME"] {
        assert!(primary.ask(request(read)).1, "{read}");
    }
}
