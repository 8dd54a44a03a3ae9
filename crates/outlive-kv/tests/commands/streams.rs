//! What the comparison with Redis leaves out: times, approximate trimming and limits.

use outlive_kv::request;
use outlive_pair::{Journalled, Moment, Service, Turn};

use crate::Session;

#[test]
fn ids_follow_the_journalled_time_and_never_go_back() {
    let mut session = Session::new();
    session.check(&[
        ("XADD s * a 1", r#""1000000-0""#),
        ("XADD s * a 2", r#""1000000-1""#),
    ]);
    session.wait(5);
    session.check(&[
        ("XADD s * a 3", r#""1000005-0""#),
        ("XSETID s 2000000-18446744073709551615", "OK"),
        ("XADD s MAXLEN 0 * a 4", r#""2000001-0""#),
        ("TYPE s", "stream"),
    ]);
}

#[test]
fn entries_are_claimed_once_they_have_been_idle_long_enough() {
    let mut session = Session::new();
    for command in [
        "XADD s 1 a 1",
        "XADD s 2 a 2",
        "XGROUP CREATE s g 0",
        "XREADGROUP GROUP g ann STREAMS s >",
    ] {
        session.ask(command);
    }
    session.wait(50);
    session.check(&[
        ("XCLAIM s g bob 51 1", "[]"),
        ("XINFO CONSUMERS s g", r#"[["name" "ann" "pending" 2 "idle" 50]]"#),
        ("XCLAIM s g bob 50 1 IDLE 7", r#"[["1-0" ["a" "1"]]]"#),
        ("XPENDING s g - + 9", r#"[["1-0" "bob" 7 2] ["2-0" "ann" 50 1]]"#),
        ("XPENDING s g IDLE 8 - + 9", r#"[["2-0" "ann" 50 1]]"#),
        ("XAUTOCLAIM s g cy 8 0 JUSTID", r#"["0-0" ["2-0"] []]"#),
        ("XCLAIM s g cy 0 1 TIME 1000020 RETRYCOUNT 9 JUSTID", r#"["1-0"]"#),
        ("XPENDING s g - + 9 cy", r#"[["1-0" "cy" 30 9] ["2-0" "cy" 0 1]]"#),
    ]);
}

#[test]
fn approximate_trimming_takes_steps_of_100_small_entries_or_4_kib() {
    let mut session = Session::new();
    for id in 1..=1000 {
        session.ask(&format!("XADD small MAXLEN ~ 555 {id} a b"));
        session.ask(&format!("XADD large MAXLEN ~ 5 {id} a {}", "x".repeat(1000)));
    }
    session.check(&[
        ("XLEN large", "8"),
        ("XLEN small", "600"),
        ("XTRIM small MINID ~ 650", "200"),
        ("XTRIM small MAXLEN ~ 0 LIMIT 199", "100"),
        ("XTRIM small MAXLEN 250", "50"),
        ("XTRIM small MAXLEN ~ 140", "50"),
        ("XDEL small 1000", "1"),
        ("XTRIM small MAXLEN ~ 0", "199"),
    ]);
}

#[test]
fn repeating_a_key_or_an_id_makes_no_huge_reply() {
    let mut session = Session::new();
    session.ask(&format!("XADD s 1 a {}", "x".repeat(600_000)));
    session.ask("XGROUP CREATE s g 0");
    for command in [
        "XREAD STREAMS s s s 0 0 0",
        "XREADGROUP GROUP g c STREAMS s s s > 0 0",
        "XCLAIM s g c 0 1 1 1 FORCE",
    ] {
        assert!(session.ask(command).starts_with("TOOLARGE "), "{command}");
    }
    session.check(&[("XINFO CONSUMERS s g", "[]")]);
}

#[test]
fn a_transaction_that_reads_the_history_again_and_again_has_a_bounded_reply() {
    let mut session = Session::new();
    session.ask(&format!("XADD s 1 a {}", "x".repeat(1 << 20)));
    session.ask("XGROUP CREATE s g 0");
    session.ask("XCLAIM s g c 0 1 FORCE JUSTID");
    let reads = ["7", "XREADGROUP", "GROUP", "g", "c", "STREAMS", "s", "0"].repeat(100);
    let request = request::encode(&[vec!["outlive.exec", "0"], reads].concat());
    let at = Moment {
        unix_ms: session.now_ms,
    };
    assert!(session.kv.apply(&request, at).len() < 65 << 20);
}

#[test]
fn a_consumer_that_polls_in_vain_journals_nothing() {
    let mut session = Session::new();
    session.ask("XADD s 1 a b");
    session.ask("XGROUP CREATE s g 0");
    for (line, has_effect) in [
        ("XREADGROUP GROUP g c STREAMS s >", true),
        ("XREADGROUP GROUP g d STREAMS s >", false),
        ("XREADGROUP GROUP none c STREAMS s >", false),
        ("XAUTOCLAIM s g d 4 0", false),
        ("XAUTOCLAIM s g d 4 0", true),
    ] {
        session.wait(1);
        let (before, unix_ms) = (session.kv.snapshot(), session.now_ms);
        let request = request::encode(&line.split(' ').collect::<Vec<_>>());
        let led = session
            .kv
            .lead(&request, Turn::new(Moment { unix_ms }))
            .expect("led");
        assert_eq!(
            !matches!(led.journalled, Journalled::Nothing),
            has_effect,
            "{line}"
        );
        assert_eq!(session.kv.snapshot() != before, has_effect, "{line}");
    }
}
