//! What a client has set up on its connection holds at the next primary.

use outlive_kv::{KvOptions, Password};

use super::rig::Rig;
use crate::support::eventually;

#[test]
fn password_protocol_database_and_name_are_restored_but_never_granted() {
    let mut rig = Rig::start_with(|options| options.password = Some(Password::new("secret")), |_| {});
    let (mut client, mut stranger, mut former) = (rig.client(), rig.client(), rig.client());
    client.ask("HELLO 3 AUTH default secret SETNAME me;SELECT 2;HSET h f v");
    assert!(stranger.ask("AUTH wrong;INCR n").starts_with("-NOAUTH"));
    former.ask("AUTH secret;SET k v;RESET");
    rig.kill();
    assert_eq!(client.ask("HGETALL h"), "%1 f v");
    rig.kill();
    assert_eq!(client.ask("CLIENT GETNAME"), "me");
    for other in [&mut stranger, &mut former] {
        assert!(other.ask("GET k").starts_with("-NOAUTH"));
    }
    let mut direct = rig.direct();
    direct.ask("AUTH secret");
    assert_eq!(direct.info("proxy_sessions"), 2);
    client.hang_up();
    direct.await_info("proxy_sessions", 1);
}

#[test]
fn an_open_transaction_and_muted_replies_go_on() {
    let mut rig = Rig::start();
    let (mut client, mut skipping, mut muted) = (rig.client(), rig.client(), rig.client());
    assert_eq!(client.ask("MULTI;INCR n"), "+QUEUED");
    skipping.send("INCR skipping;CLIENT REPLY SKIP");
    skipping.gets(&[":1"]);
    muted.send("CLIENT REPLY OFF;INCR muted");
    rig.await_reply("GET muted", "1");
    rig.kill();
    assert_eq!(client.ask("INCR n;EXEC"), "*2 :1 :2");
    skipping.send("INCR skipping;GET skipping");
    skipping.gets(&["2"]);
    muted.send("INCR muted;CLIENT REPLY ON;GET muted");
    muted.gets(&["+OK", "2"]);
}

#[test]
fn a_client_that_needed_no_password_is_disconnected_by_a_primary_that_wants_one() {
    let mut rig = Rig::start();
    let mut client = rig.client();
    client.ask("SET k v");
    rig.members.pop();
    let with_password = |options: &mut KvOptions| options.password = Some(Password::new("secret"));
    rig.add(rig.lab.member_with(with_password));
    rig.switch_over();
    client.send("GET k");
    assert_eq!(client.receive(), None);
}

#[test]
fn nothing_runs_on_a_connection_whose_settings_were_refused() {
    let mut rig = Rig::start_with(|options| options.password = Some(Password::new("old")), |_| {});
    let mut client = rig.client();
    client.ask("AUTH old;SELECT 2;SET k v");
    rig.members.pop();
    let changed = |options: &mut KvOptions| options.password = Some(Password::new("new"));
    rig.add(rig.lab.member_with(changed));
    rig.cable(1).hold_replies(true);
    rig.switch_over();
    client.send("AUTH new;SET k wrong");
    rig.cable(0).hold_replies(false);
    assert_eq!(client.receive(), None);
    assert_eq!(rig.direct().ask("AUTH new;GET k"), "$-1");
}

#[test]
fn every_later_primary_knows_the_scripts_until_they_are_flushed() {
    let mut rig = Rig::start();
    let mut client = rig.client();
    let loaded = client.ask("SCRIPT LOAD \"return redis.call('incr','n')\"");
    let evaluated = client.ask("EVAL \"return redis.sha1hex('return 7')\" 0");
    client.ask("EVAL \"return 7\" 0");
    rig.kill();
    rig.kill();
    assert_eq!(client.ask(&format!("SCRIPT EXISTS {loaded}")), "*1 :1");
    assert_eq!(
        client.ask(&format!("MULTI;EVALSHA {loaded} 0;EVALSHA {evaluated} 0;EXEC")),
        "*2 :1 :7"
    );
    rig.direct().ask("SCRIPT FLUSH");
    rig.kill();
    assert!(
        client
            .ask(&format!("EVALSHA {loaded} 0"))
            .starts_with("-NOSCRIPT")
    );
}

#[test]
fn subscribers_and_waiting_readers_get_what_came_before_they_were_back() {
    let mut rig = Rig::start();
    let (mut subscriber, mut reader) = (rig.client(), rig.client());
    subscriber.ask("SUBSCRIBE news;SUBSCRIBE old;PSUBSCRIBE p*;UNSUBSCRIBE old");
    rig.direct().ask("XADD events 1-1 f old");
    // The member tells the proxy which id `$` stands for.
    rig.cable(0)
        .await_passage(b"1-1", || reader.send("XREAD BLOCK 0 STREAMS events $"));
    rig.cable(1).hold_replies(true);
    rig.kill();
    assert_eq!(
        rig.direct()
            .ask("XADD events 2-1 f new;PUBLISH old 0;PUBLISH news 1"),
        ":0"
    );
    rig.cable(0).hold_replies(false);
    reader.gets(&["*1 *2 events *1 *2 2-1 *2 f new"]);
    subscriber.gets(&["*3 message news 1"]);
    rig.await_reply("PUBSUB NUMPAT", ":1");
    rig.direct().ask("PUBLISH old 0;PUBLISH post 2");
    subscriber.gets(&["*4 pmessage p* post 2"]);
    assert_eq!(subscriber.ask("PING"), "*2 pong ");
}

#[test]
fn a_waiting_worker_waits_at_the_next_primary_without_polling() {
    let mut rig = Rig::start();
    let mut worker = rig.client();
    worker.send("BLPOP jobs 0");
    rig.direct().await_info("blocked_clients", 1);
    rig.switch_over();
    let mut direct = rig.direct();
    direct.await_info("blocked_clients", 1);
    direct.ask("RPUSH jobs a");
    worker.gets(&["*2 jobs a"]);
    eventually(|| {
        direct
            .ask("INFO commandstats")
            .contains("cmdstat_blpop:calls=1,")
            .then_some(())
    });
}
