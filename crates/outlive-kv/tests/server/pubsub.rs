//! Publishers and subscribers.

use std::net::TcpStream;

use outlive_kv::Password;
use outlive_pair::Role;
use redis::Commands;

use crate::support::Lab;
use crate::wire::Wire;

#[test]
fn messages_arrive_in_order_in_both_protocols() {
    let lab = Lab::start();
    let member = lab.member();
    let [mut two, mut three, mut publisher] = [&member; 3].map(Wire::to);
    assert_eq!(two.ask("SUBSCRIBE news;PSUBSCRIBE n*"), "*3 psubscribe n* :2");
    assert_eq!(three.ask("HELLO 3;SUBSCRIBE news"), ">3 subscribe news :1");
    three.send("BLPOP q 0");
    publisher.await_info("blocked_clients", 1);
    publisher.ask("WATCH k;SET k v;MULTI;PUBLISH news never;EXEC");
    assert_eq!(
        publisher.ask("MULTI;PUBLISH news 1;INCR n;EXEC;PUBLISH news 2"),
        ":3"
    );
    two.send("PING;PUNSUBSCRIBE");
    for n in 1..=2 {
        two.gets(&[
            &format!("*3 message news {n}"),
            &format!("*4 pmessage n* news {n}"),
        ]);
        three.gets(&[&format!(">3 message news {n}")]);
    }
    two.gets(&["*2 pong ", "*3 punsubscribe n* :1"]);
    publisher.send("PUBSUB CHANNELS;PUBSUB NUMSUB news;PUBSUB NUMPAT");
    publisher.gets(&["*1 news", "*2 news :2", ":0"]);
    assert_eq!(two.ask("RESET;PUBLISH news 3"), ":1");
}

#[test]
fn thousands_of_subscriptions_end_with_their_connection() {
    let lab = Lab::start();
    let member = lab.member();
    let [mut subscriber, mut publisher] = [&member; 2].map(Wire::to);
    let commands: String = (0..10_000).map(|n| format!("SUBSCRIBE task-{n};")).collect();
    assert_eq!(
        subscriber.ask(&(commands + "PSUBSCRIBE p*")),
        "*3 psubscribe p* :10001"
    );
    assert_eq!(publisher.info("pubsub_channels"), 10_000);
    assert_eq!(publisher.info("pubsub_patterns"), 1);
    publisher.ask("PUBLISH task-77 done");
    subscriber.gets(&["*3 message task-77 done"]);
    drop(subscriber);
    publisher.await_info("pubsub_channels", 0);
    publisher.await_info("pubsub_patterns", 0);
}

#[test]
fn a_slow_subscriber_is_disconnected_and_delays_no_other() {
    let lab = Lab::start();
    let member = lab.member();
    let (mut slow, mut quick, mut publisher) = (Wire::to(&member), member.connect(), member.connect());
    let mut quick = quick.as_pubsub();
    quick.subscribe("news").expect("subscribes");
    slow.ask("SUBSCRIBE news");
    let half_mib = "x".repeat(512 << 10);
    let last = (0..400).find(|_| {
        let receivers = publisher.publish("news", &half_mib);
        quick.get_message().expect("each message");
        receivers == Ok(1)
    });
    assert!(last >= Some(63), "{last:?}");
    Wire::to(&member).await_info("connected_clients", 3);
}

#[test]
fn without_the_password_a_subscriber_gets_only_events() {
    let lab = Lab::start();
    let member = || lab.member_with(|options| options.password = Some(Password::new("secret")));
    let (primary, _backup) = (member(), member());
    let [mut stranger, mut former, mut publisher] = [&primary; 3].map(Wire::to);
    let mut of_sentinel = Wire::over(TcpStream::connect(primary.sentinel()).expect("connects"));
    assert!(stranger.ask("SUBSCRIBE news").starts_with("-NOAUTH "));
    assert!(of_sentinel.ask("CLIENT KILL TYPE normal").starts_with("-NOAUTH "));
    of_sentinel.ask("SUBSCRIBE news");
    former.ask("AUTH secret;PSUBSCRIBE *;RESET");
    let mut all = [stranger, former, of_sentinel];
    for client in &mut all {
        client.ask("PSUBSCRIBE *");
    }
    publisher.send("AUTH secret;PUBLISH news x;PUBLISH +switch-master x");
    publisher.gets(&["+OK", ":0", ":0"]);
    primary.switch_over();
    for mut client in all {
        let first = client.receive().expect("it stays");
        assert!(
            first.starts_with("*4 pmessage * +switch-master orders "),
            "{first}"
        );
    }
}

#[test]
fn a_former_primary_keeps_only_the_subscribers_of_events() {
    let lab = Lab::start();
    let (primary, backup) = (lab.member(), lab.member());
    let subscriber = |commands| {
        let mut client = Wire::to(&primary);
        client.ask(commands);
        client
    };
    let mut of_data = [
        "PSUBSCRIBE *",
        "SUBSCRIBE +15550100",
        "SUBSCRIBE +sdown;SUBSCRIBE quiet",
    ]
    .map(subscriber);
    Wire::to(&primary).ask("PUBLISH news x");
    of_data[0].gets(&["*4 pmessage * news x"]);
    let of_events = ["PSUBSCRIBE *", "PSUBSCRIBE +s*", "SUBSCRIBE +switch-master"].map(subscriber);
    primary.switch_over();
    backup.wait_for(Role::Primary);
    for mut client in of_data {
        assert_eq!(client.receive(), None);
    }
    for mut client in of_events {
        assert!(client.receive().expect("it stays").contains("+switch-master"));
        assert_eq!(client.ask("PING"), "*2 pong ");
    }
}

#[test]
fn a_script_publishes_and_wakes_a_waiter_unless_it_is_stopped() {
    let lab = Lab::start();
    let member = lab.member();
    let [mut subscriber, mut caller] = [&member; 2].map(Wire::to);
    subscriber.ask("SUBSCRIBE news");
    let mut waiter = Wire::blocked(&member, "BLPOP q 0");
    let mut eval = |item: &str, result: &str| {
        let writes = format!("redis.call('publish', 'news', '{item}') redis.call('rpush', 'q', '{item}')");
        caller.ask(&format!("EVAL \"{writes} return {result}\" 0"))
    };
    let stopped = eval("never", "string.rep('x', 2^30)");
    assert!(stopped.contains("changed nothing"), "{stopped}");
    assert_eq!(eval("job", "redis.call('llen', 'q')"), ":1");
    subscriber.gets(&["*3 message news job"]);
    waiter.gets(&["*2 q job"]);
}

#[test]
fn shard_channels_have_names_and_counts_of_their_own() {
    let lab = Lab::start();
    let member = lab.member();
    let [mut two, mut three, mut publisher] = [&member; 3].map(Wire::to);
    assert_eq!(two.ask("PSUBSCRIBE n*;SSUBSCRIBE news"), "*3 ssubscribe news :1");
    assert_eq!(three.ask("HELLO 3;SSUBSCRIBE news"), ">3 ssubscribe news :1");
    publisher
        .send("SPUBLISH news 1;PUBLISH news 2;PUBSUB SHARDCHANNELS;PUBSUB SHARDNUMSUB news;PUBSUB CHANNELS");
    publisher.gets(&[":2", ":1", "*1 news", "*2 news :2", "*0"]);
    two.gets(&["*3 smessage news 1", "*4 pmessage n* news 2"]);
    three.gets(&[">3 smessage news 1"]);
    assert_eq!(two.ask("SUNSUBSCRIBE"), "*3 sunsubscribe news :0");
    assert_eq!(publisher.ask("MULTI;SPUBLISH news 3;EXEC"), "*1 :1");
}
