//! What a primary journals for a script, and what a backup makes of it.

use outlive_kv::{Kv, request::encode};
use outlive_pair::batch::{self, Body, Entry, Record};
use outlive_pair::replica::Replica;
use outlive_pair::{Journalled, Led, Moment, ReplyBounds, Service, SessionId, Turn};
use proptest::prelude::*;

const AT: Moment = Moment { unix_ms: 1000 };
/// Carries out each argument as a command, and returns the last reply.
const EACH: &str = "local reply for _, line in ipairs(ARGV) do local words = {} \
    for word in line:gmatch('%S+') do words[#words + 1] = word end \
    reply = redis.pcall(unpack(words)) end return reply";

fn line(text: &str) -> Vec<u8> {
    encode(&Vec::from_iter(text.split(' '))).into()
}

fn script(kv: &mut Kv, lines: &[&str], turn: Turn) -> Led {
    let request = encode(&[&["EVAL", EACH, "0"], lines].concat());
    kv.lead(&request, turn).expect("it does not wait")
}

fn command() -> impl Strategy<Value = String> {
    prop_oneof![
        "(SET|SADD|RPUSH|APPEND|SREM|PUBLISH|PFADD) k[0-5] [a-e]",
        "(GET|INCR|SPOP|LPOP|ZPOPMIN|SRANDMEMBER|PERSIST) [ke][0-5]",
        "(DEL|RPOPLPUSH|RENAME|SUNIONSTORE) [ke][0-5] [ke][0-5]",
        "(PEXPIRE|BLPOP) k[0-5] [1-9]",
        "XADD k[0-5] \\* f v|ZADD k[0-5] [0-3] [a-e]|NONSENSE",
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn a_follower_of_the_effects_has_the_bytes_of_the_primary(
        steps in prop::collection::vec((prop::collection::vec(command(), 1..5), "[01]", 0..3, any::<bool>()), 1..30),
    ) {
        let (mut primary, mut turn) = (Kv::default(), Turn::new(AT));
        // Far more keys expire than one entry removes.
        for key in 0..300 {
            primary.apply(&line(&format!("SET e{key} v PX {}", 1 + key % 7)), AT);
        }
        let mut follower = Kv::default();
        follower.restore(&primary.snapshot()).expect("restores");
        for (lines, database, form, is_numbered) in steps {
            (turn.at.unix_ms, turn.is_numbered) = (turn.at.unix_ms + 2, is_numbered);
            let (mut words, length) = (vec!["outlive.in", &database], (lines.len() + 3).to_string());
            if form == 2 {
                words.extend(["outlive.exec", "0", "2", "LPOP", "k0", &length]);
            }
            match form {
                0 => words.extend(lines[0].split(' ')),
                _ => words.extend(["EVAL", EACH, "0"].into_iter().chain(lines.iter().map(String::as_str))),
            }
            let request = encode(&words);
            let led = primary.lead(&request, turn).expect("it has room");
            let followed = match &led.journalled {
                Journalled::Request => follower.follow(&request, turn.at).ok(),
                Journalled::Instead(entry) => follower.follow(entry, turn.at).ok(),
                Journalled::Read => Some(follower.query(&request, turn.at)),
                Journalled::Nothing => None,
            };
            prop_assert!(!is_numbered || followed == Some(led.reply), "{:?}", words);
            prop_assert!(follower.snapshot() == primary.snapshot(), "{:?}", words);
        }
    }
}

#[test]
fn only_what_may_change_the_state_is_journalled() {
    let (mut kv, turn) = (Kv::default(), Turn::new(AT));
    // Backups learn only once that they hear of no messages.
    let first = script(&mut kv, &["PUBLISH news a"], turn);
    assert_eq!(
        first.journalled,
        Journalled::Instead(line("outlive.exec 0 3 publish news \x02"))
    );
    first.after_commit.into_iter().for_each(|action| action());
    let idle = ["GET a", "DEL a", "RPOPLPUSH a b", "PUBLISH news a"];
    assert_eq!(script(&mut kv, &idle, turn).journalled, Journalled::Nothing);
    let led = script(&mut kv, &["SET a 1", "GET a", "DEL b a c"], turn);
    assert_eq!(
        led.journalled,
        Journalled::Instead(line("outlive.exec 0 3 SET a 1 2 DEL a"))
    );
}

#[test]
fn a_step_keeps_within_its_room_or_leaves_nothing() {
    let mut outcomes = [0, 0];
    for room_bytes in (200..2000).step_by(17) {
        let mut turn = Turn::new(AT);
        (turn.room_bytes, turn.is_numbered) = (room_bytes, room_bytes % 2 == 0);
        let led = script(&mut Kv::default(), &["INCR n", "PUBLISH news a"].repeat(4), turn);
        let mut follower = Kv::default();
        if let Journalled::Instead(entry) = &led.journalled {
            assert!(entry.len() <= room_bytes);
            follower.follow(entry, AT).expect("follows");
        }
        let has_failed = led.reply.starts_with(b"-TOOLARGE ");
        let expected: &[u8] = if has_failed { b"$-1\r\n" } else { b"$1\r\n4\r\n" };
        assert_eq!(follower.query(&line("GET n"), AT), expected);
        assert!(led.rolls_back == has_failed && (!has_failed || led.after_commit.is_empty()));
        outcomes[usize::from(has_failed)] += 1;
    }
    assert!(!outcomes.contains(&0), "{outcomes:?}");
}

#[test]
fn a_set_has_the_version_of_its_newest_command() {
    for (version, request) in [
        (1, "SET a 1"),
        (2, "outlive.exec 0 3 SET a 1 3 RPOPLPUSH a b"),
        (2, "NONSENSE"),
        (3, "XADD s * f v"),
        (3, "outlive.in 1 LMPOP 1 a LEFT"),
        (3, "outlive.exec 0 3 SET a 1 4 outlive.in 1 XLEN s"),
        (3, "outlive.replied :1"),
        (5, "PFADD h a"),
        (5, "outlive.exec 0 3 SET a 1 2 BITCOUNT a"),
        (5, "outlive.replied :1 4 BITOP NOT a a"),
    ] {
        assert_eq!(
            Kv::default().journal_version(&line(request)),
            version,
            "{request}"
        );
    }
}

#[test]
fn a_script_has_the_version_of_its_newest_effect() {
    let lines = ["SET a 1", "BITCOUNT a", "PFADD h a"];
    for (lines, version, reply) in [(&lines[..2], 3, ":3"), (&lines[..], 5, ":1")] {
        let led = script(&mut Kv::default(), lines, Turn::new(AT));
        assert!(led.reply.starts_with(reply.as_bytes()), "{lines:?}");
        let Journalled::Instead(entry) = &led.journalled else {
            panic!("the script has written");
        };
        assert_eq!(led.journal_version, Some(version));
        assert_eq!(Kv::default().journal_version(entry).max(3), version);
    }
}

#[test]
fn a_script_deletes_more_keys_than_its_room_could_name() {
    const ROWS: &str = "local function key(n) return ARGV[1] .. n end \
        local function delete(from, to) for n = from, to do redis.call('DEL', key(n)) end end \
        delete(2, 2000) redis.call('SELECT', 1) \
        delete(1, 1000) redis.call('SET', key(1000), 'again') delete(1001, 2000)";
    let (mut full, prefix) = (Kv::default(), "k".repeat(196));
    for (database, n) in (0..2).flat_map(|database| (1..=2000).map(move |n| (database, n))) {
        full.apply(&line(&format!("outlive.in {database} SET {prefix}{n} 1")), AT);
    }
    let request = encode(&["EVAL", ROWS, "0", &prefix]);
    let lead = |room_bytes| {
        let (mut primary, mut turn) = (full.clone(), Turn::new(AT));
        turn.room_bytes = room_bytes;
        (primary.lead(&request, turn).expect("it does not wait"), primary)
    };
    for room_bytes in [200_000, 1_000_000] {
        let (led, primary) = lead(room_bytes);
        let Journalled::Instead(entry) = &led.journalled else {
            panic!("{}", led.reply.escape_ascii());
        };
        assert!(entry.len() <= room_bytes && led.journal_version == Some(5));
        let mut backup = full.clone();
        backup.follow(entry, AT).expect("follows");
        assert!(backup.snapshot() == primary.snapshot());
        for request in ["DBSIZE", "outlive.in 1 DBSIZE"] {
            assert_eq!(backup.query(&line(request), AT), b":1\r\n");
        }
    }
    let (led, _) = lead(72_000);
    assert!(led.reply.starts_with(b"-TOOLARGE ") && led.rolls_back);
    assert_eq!(led.journalled, Journalled::Nothing);
}

#[test]
fn what_an_earlier_release_refused_takes_no_effect() {
    let (session, request) = (SessionId(1), line("outlive.exec 0 3 SET a 1 5 XADD s * f v"));
    let entries = vec![
        Entry::Open(session),
        Entry::Numbered {
            session,
            number: 1,
            body: Body(&request),
        },
    ];
    let mut set = batch::encode(&Record::Requests { at_ms: 1, entries });
    for (version, keys) in [(1, b":0\r\n"), (2, b":0\r\n"), (3, b":2\r\n")] {
        set[0] = version;
        let mut replica = Replica::new(Kv::default(), ReplyBounds::default());
        replica.apply_set(&set).expect("a set");
        assert_eq!(replica.service().query(&line("DBSIZE"), AT), keys);
    }
}
