//! Two members that apply the same requests hold, answer and snapshot the same bytes.

mod streams;

use outlive_kv::{Kv, request};
use outlive_pair::{Moment, Service, Weight};
use proptest::prelude::*;

/// Commands, each with the time since the previous one.
fn steps() -> impl Strategy<Value = Vec<(Vec<String>, u64)>> {
    let key = || prop_oneof!["k[0-4]", "gone[0-9]"];
    let value = || "[a-d]{0,3}|-?[0-9]{1,3}";
    let number = || (-5_i64..60).prop_map(|n| n.to_string());
    let line = prop_oneof![
        (
            "SET|GETSET|SETNX|APPEND|SADD|SREM|LPUSH|RPUSH|HDEL|ZREM",
            key(),
            value()
        )
            .prop_map(|(c, k, v)| vec![c, k, v]),
        ("INCR|LPOP|RPOP|SPOP|DEL|GETDEL|PERSIST|ZPOPMIN|ZPOPMAX", key()).prop_map(|(c, k)| vec![c, k]),
        ("PEXPIRE|INCRBY|EXPIRE|SPOP|LPOP", key(), number()).prop_map(|(c, k, n)| vec![c, k, n]),
        ("HSET|HSETNX", key(), value(), value()).prop_map(|(c, k, f, v)| vec![c, k, f, v]),
        ("ZADD|ZINCRBY|PSETEX", key(), number(), value()).prop_map(|(c, k, n, v)| vec![c, k, n, v]),
        ("RENAME|RENAMENX|COPY|RPOPLPUSH", key(), key()).prop_map(|(c, a, b)| vec![c, a, b]),
        ("SINTERSTORE|SUNIONSTORE|SDIFFSTORE|SMOVE", key(), key(), key())
            .prop_map(|(c, a, b, d)| vec![c, a, b, d]),
        (
            "SETRANGE|SETBIT|ZREMRANGEBYRANK|ZREMRANGEBYSCORE",
            key(),
            "[0-3]",
            "[01]"
        )
            .prop_map(|(c, k, a, b)| vec![c, k, a, b]),
        ("INCRBYFLOAT|SRANDMEMBER", key(), number()).prop_map(|(c, k, n)| vec![c, k, n]),
        ("outlive.in", "[0-3]", "INCR|DEL", key()).prop_map(|(i, d, c, k)| vec![i, d, c, k]),
        (key(), key(), number()).prop_map(|(a, b, n)| {
            let words = [
                "outlive.exec",
                "0",
                "3",
                "APPEND",
                &a,
                &n,
                "2",
                "DEL",
                &b,
                "2",
                "LPOP",
                &a,
            ];
            words.map(str::to_owned).to_vec()
        }),
        prop_oneof![
            "Z(UNION|INTER|DIFF)STORE k[0-4] 2 k[0-4] k[0-4]",
            "ZRANGESTORE k[0-4] k[0-4] 0 -1|SORT k[0-4] (ALPHA|BY none) STORE k[0-4]",
            "LMPOP 2 k[0-4] k[0-4] LEFT|ZMPOP 2 k[0-4] k[0-4] MAX COUNT 2",
            "SWAPDB [01] [0-3]",
            "BITFIELD k[0-4] INCRBY u5 [0-9] [0-9]",
            "PFADD k[0-4] [a-z]|PFMERGE k[0-4] k[0-4]|BITOP (AND|XOR|NOT) k[0-4] k[0-4]",
        ]
        .prop_map(|line| line.split(' ').map(str::to_owned).collect()),
        Just(vec!["FLUSHALL".to_owned()]),
    ];
    proptest::collection::vec((line, 0_u64..20), 0..120)
}

/// As [`steps`], for streams. Some depend on the time, or trim approximately.
fn stream_steps() -> impl Strategy<Value = Vec<(Vec<String>, u64)>> {
    let inexact = "XADD s (MAXLEN ~ [1-3][0-9]{2} )?\\* a b|XTRIM s (MAXLEN|MINID) ~ [1-9][0-9] LIMIT 1[0-9]0|\
                   XAUTOCLAIM s g c [1-9]0 0";
    let line = prop_oneof![4 => streams::command(), 1 => inexact.prop_map(|line| streams::words(&line))];
    proptest::collection::vec((line, 0_u64..20), 0..40)
}

fn apply(kv: &mut Kv, steps: &[(Vec<String>, u64)], from_ms: u64) -> (Vec<Vec<u8>>, u64) {
    let mut now_ms = from_ms;
    let replies = steps.iter().map(|(words, after_ms)| {
        now_ms += after_ms;
        kv.apply(&request::encode(words), Moment { unix_ms: now_ms })
    });
    (replies.collect(), now_ms)
}

proptest! {
    #[test]
    fn the_same_requests_give_the_same_replies_and_bytes(steps in steps()) {
        let (mut one, mut other) = (Kv::default(), Kv::default());
        prop_assert_eq!(apply(&mut one, &steps, 1000), apply(&mut other, &steps, 1000));
        prop_assert_eq!(one.snapshot(), other.snapshot());
    }

    /// A backup that starts from a snapshot continues exactly as the primary.
    #[test]
    fn a_restored_member_goes_on_as_the_other(before in steps(), after in steps()) {
        let mut primary = Kv::default();
        let (_, now_ms) = apply(&mut primary, &before, 1000);
        let mut backup = Kv::default();
        backup.restore(&primary.snapshot()).expect("restores");
        prop_assert_eq!(&backup, &primary);
        prop_assert_eq!(backup.snapshot(), primary.snapshot());
        prop_assert_eq!(apply(&mut backup, &after, now_ms), apply(&mut primary, &after, now_ms));
        prop_assert_eq!(backup.snapshot(), primary.snapshot());
    }

    #[test]
    fn a_frozen_state_is_written_as_it_was(before in steps(), after in steps()) {
        let mut kv = Kv::default();
        let (_, now_ms) = apply(&mut kv, &before, 1000);
        let (snapshot, frozen) = (kv.snapshot(), kv.freeze().expect("it can"));
        apply(&mut kv, &after, now_ms);
        let mut written = Vec::new();
        frozen.write_to(&mut written).expect("memory takes any bytes");
        prop_assert_eq!(written, snapshot);
    }

    #[test]
    fn a_query_changes_nothing(steps in steps(), later_ms in 0_u64..100) {
        let mut kv = Kv::default();
        let (_, now_ms) = apply(&mut kv, &steps, 1000);
        let before = kv.snapshot();
        for words in [vec!["GET", "k1"], vec!["KEYS", "*"], vec!["SCAN", "0"], vec!["DBSIZE"], vec!["NONSENSE"]] {
            let request = request::encode(&words);
            prop_assert!(kv.is_read_only(&request));
            kv.query(&request, Moment { unix_ms: now_ms + later_ms });
        }
        prop_assert_eq!(kv.snapshot(), before);
    }

    /// On a full pair, a command that counts as freeing memory must not grow the state, except by a
    /// deadline. A command that counts as having no effect must not change it.
    #[test]
    fn what_is_weighed_weighs_that(steps in steps()) {
        const DEADLINE_AND_TIME: usize = 12;
        let (mut kv, mut now_ms) = (Kv::default(), 1000);
        for (words, after_ms) in steps {
            let request = request::encode(&words);
            now_ms += after_ms;
            let at = Moment { unix_ms: now_ms };
            kv.tidy(at);
            let before = kv.snapshot();
            let weight = kv.weigh(&request);
            let answer = (weight == Weight::Nothing).then(|| kv.query(&request, at));
            let reply = kv.apply(&request, at);
            let after = kv.snapshot();
            match weight {
                Weight::Adds => {}
                Weight::Frees => prop_assert!(after.len() <= before.len() + DEADLINE_AND_TIME, "{:?}", words),
                Weight::Nothing => prop_assert_eq!((answer, after), (Some(reply), before), "{:?}", words),
            }
        }
    }

    #[test]
    fn bytes_that_are_no_snapshot_are_refused(bytes in proptest::collection::vec(any::<u8>(), 1..200)) {
        let mut kv = Kv::default();
        // If the bytes are accepted, the result must be a valid state.
        if kv.restore(&bytes).is_ok() {
            let mut again = Kv::default();
            again.restore(&kv.snapshot()).expect("its own snapshot restores");
            prop_assert_eq!(again, kv);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Restoring packs a stream's entries anew, which no command may notice.
    #[test]
    fn a_restored_stream_goes_on_as_the_other(
        filling in streams::filling(600), before in stream_steps(), after in stream_steps(),
    ) {
        let (mut primary, mut backup) = (Kv::default(), Kv::default());
        let before: Vec<_> = filling.into_iter().map(|words| (words, 0)).chain(before).collect();
        let (_, now_ms) = apply(&mut primary, &before, 1000);
        let frozen = primary.freeze().expect("it can");
        let replies = apply(&mut primary, &after, now_ms);
        let mut written = Vec::new();
        frozen.write_to(&mut written).expect("memory takes any bytes");
        backup.restore(&written).expect("restores");
        prop_assert_eq!(apply(&mut backup, &after, now_ms), replies);
        prop_assert_eq!(backup.snapshot(), primary.snapshot());
        prop_assert_eq!(backup, primary);
    }
}

#[test]
fn a_snapshot_names_its_version_and_ends_where_it_ends() {
    let mut kv = Kv::default();
    kv.apply(&request::encode(&["SET", "k", "v"]), Moment { unix_ms: 1 });
    let snapshot = kv.snapshot();
    let mut other = Kv::default();
    let mut newer = snapshot.clone();
    newer[0] = 5;
    assert!(
        other
            .restore(&newer)
            .expect_err("a newer version")
            .to_string()
            .contains("version 5")
    );
    assert!(other.restore(&[&snapshot[..], b"x"].concat()).is_err());
    assert!(other.restore(&snapshot[..snapshot.len() - 1]).is_err());
    assert_eq!(other, Kv::default());
    other.restore(&snapshot).expect("restores");
    other
        .restore(&[])
        .expect("nothing is the state before the first request");
    assert_eq!(other, Kv::default());
}
