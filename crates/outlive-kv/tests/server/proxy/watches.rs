//! A watch holds at the next primary, and misses no change.

use super::rig::Rig;

const TRANSACTION: &str = "MULTI;INCR done;EXEC";
const ABORTED: &str = "*-1";

#[test]
fn a_watch_survives_takeovers_unless_one_of_its_keys_has_changed() {
    let faults: [fn(&mut Rig); 3] = [Rig::kill, Rig::switch_over, |rig| rig.cable(0).cut()];
    for fault in faults {
        let mut rig = Rig::start();
        let [mut kept, mut open, mut back, mut late, mut expired] = [(); 5].map(|()| rig.client());
        rig.direct().ask("SET brief 1 PX 300");
        kept.ask("SET a 1;WATCH a;SELECT 1;WATCH b none");
        open.ask("WATCH a;MULTI;GET a");
        back.ask("WATCH a;WATCH b");
        late.ask("WATCH c");
        expired.ask("WATCH brief");
        let has_seen_it = rig.direct().ask("EXISTS brief") == ":1";
        rig.direct().ask("SET b 1;DEL b");
        rig.cable(1).hold_replies(true);
        fault(&mut rig);
        assert_eq!(rig.direct().ask("SET c 1"), "+OK");
        (0..2).for_each(|member| rig.cable(member).hold_replies(false));
        assert_eq!(kept.ask("PING"), "+PONG");
        rig.await_reply("EXISTS brief", ":0");
        fault(&mut rig);
        assert_eq!(kept.ask(TRANSACTION), "*1 :1");
        assert_eq!(open.ask("EXEC"), "*1 1");
        assert_eq!([back.ask(TRANSACTION), late.ask(TRANSACTION)], [ABORTED; 2]);
        assert!(expired.ask(TRANSACTION) == ABORTED || !has_seen_it);
    }
}

#[test]
fn a_renewed_watch_sees_later_changes_and_ends_with_its_transaction() {
    let mut rig = Rig::start();
    let mut client = rig.client();
    client.ask("WATCH a");
    rig.kill();
    client.ask("PING");
    rig.direct().ask("INCR a");
    assert_eq!(client.ask(TRANSACTION), ABORTED);
    rig.kill();
    assert_eq!(client.ask(TRANSACTION), "*1 :1");
}

#[test]
fn a_watch_that_cannot_be_checked_aborts_its_transaction() {
    let mut rig = Rig::start();
    let [mut wide, mut old] = [(); 2].map(|()| rig.client());
    old.ask("WATCH a");
    let mut direct = rig.direct();
    (0..4).for_each(|_| drop(direct.ask(&format!("DEL{}", " k".repeat(20_000)))));
    wide.ask("WATCH a");
    (0..2).for_each(|n| drop(wide.ask(&format!("WATCH {n}{}", "k".repeat(40_000)))));
    rig.kill();
    assert_eq!([wide.ask(TRANSACTION), old.ask(TRANSACTION)], [ABORTED; 2]);
}

#[test]
fn a_transaction_that_has_run_gets_its_reply_and_a_lost_watch_misses_nothing() {
    let mut rig = Rig::start();
    let [mut passed, mut failed] = [(); 2].map(|()| rig.client());
    passed.ask("SET b 0;WATCH b;MULTI;INCR b");
    failed.ask("SET c 0");
    rig.cable(0).hold_replies(true);
    passed.send("EXEC");
    rig.await_reply("GET b", "1");
    failed.send("WATCH c;INCR c");
    rig.await_reply("GET c", "1");
    rig.kill();
    passed.gets(&["*1 :1"]);
    failed.gets(&["+OK", ":1"]);
    assert_eq!(failed.ask("MULTI;INCR c;EXEC"), ABORTED);
    assert_eq!(passed.ask("MULTI;INCR b;EXEC"), "*1 :2");
}
