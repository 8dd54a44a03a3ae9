//! The example `box_office`: its state in a rehearsal, and its web service through a kill.

#[path = "../../examples/box_office/main.rs"]
#[allow(dead_code, reason = "its `main`")]
mod example;

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt};
use outlive_pair::{Moment, Pair, Role, State};
use outlive_testing::{Rehearsal, check_deterministic};
use outlive_unit::Unit;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use self::example::hall::{Command, Hall, Order, Reply};
use crate::support::{Server, config, within};

fn hold(seat: u32, for_ms: u64) -> Command {
    let customer = "ann".into();
    Command::Order(Order::Hold {
        seat,
        customer,
        for_ms,
    })
}

fn pay(seat: u32) -> Command {
    let customer = "ann".into();
    Command::Order(Order::Pay { seat, customer })
}

#[test]
fn it_is_deterministic() {
    let expire = Command::Expire { seat: 2, due_ms: 0 };
    check_deterministic::<Hall>([hold(1, 1500), hold(2, 9000), pay(1), expire, pay(2)]).unwrap();
}

#[tokio::test]
async fn a_hold_expires_after_its_primary_was_killed() {
    let mut hall = Rehearsal::<Hall>::start().await;
    hall.call(hold(1, 600_000)).await;
    hall.call(hold(2, 600_000)).await;
    hall.kill().await;
    assert_eq!(hall.call(pay(1)).await, Reply::Paid);
    hall.advance(Duration::from_secs(600)).await;

    let events = hall.events(0).await;
    let kinds: Vec<_> = events.iter().map(|event| &event.data.what).collect();
    assert_eq!(kinds, ["held", "held", "paid", "expired"]);
}

/// Version 1, as far as it stores bookings.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Released {
    seats: BTreeMap<u32, Value>,
}

impl State for Released {
    type Command = (u32, Option<u64>);
    type Query = ();
    type Reply = ();

    fn name() -> &'static str {
        "Hall"
    }

    fn apply(&mut self, (seat, until_ms): Self::Command, _at: Moment) {
        self.seats
            .insert(seat, json!({"customer": "ann", "until_ms": until_ms}));
    }

    fn query(&self, (): (), _at: Moment) {}
}

#[tokio::test]
async fn the_bookings_of_version_1_are_converted() {
    let mut old = Rehearsal::<Released>::start().await;
    old.call((1, Some(u64::MAX))).await;
    old.call((2, None)).await;
    let mut new = old.deploy::<Hall>().await;
    new.kill().await;
    assert_eq!(new.call(pay(1)).await, Reply::Paid);
    assert_eq!(new.call(pay(2)).await, Reply::Refused("not held".into()));
}

/// `make-hall.sh`, beside the archive, has put seats 1 and 2 into the snapshot, and seats 3 and 4
/// into the journal.
#[tokio::test]
async fn the_seats_keys_timers_and_events_of_release_0_4_0_open_whole() {
    let folder = tempfile::tempdir().unwrap();
    let archive = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../outlive-cli/tests/released/8794acb7-hall.tar.xz"
    );
    let mut tar = std::process::Command::new("tar");
    assert!(
        tar.args(["-xf", archive])
            .current_dir(&folder)
            .status()
            .unwrap()
            .success()
    );
    let medium = format!("file:{}", folder.path().join("unit.media").display())
        .parse()
        .unwrap();
    let server = Server::with(move |options| Unit::open(&medium, options).unwrap());
    let hall = Pair::<Hall>::join_with(server.session(), config("hall", "a"))
        .await
        .unwrap();
    within(hall.wait_until(|view| view.role == Role::Primary)).await;

    let events = hall
        .events(Some(0))
        .await
        .unwrap()
        .map_ok(|event| event.data.what)
        .take(6);
    let kinds: Vec<_> = within(events.try_collect()).await.unwrap();
    assert_eq!(kinds, ["held", "held", "paid", "held", "held", "expired"]);
    assert_eq!(hall.timers().await.unwrap().len(), 2);
    assert_eq!(hall.submit_once("pay 1", pay(1)).await.unwrap(), Reply::Paid);
    for (seat, is_held) in [(1, false), (2, true), (3, true), (4, false)] {
        assert_eq!(
            hall.submit(pay(seat)).await.unwrap() == Reply::Paid,
            is_held,
            "{seat}"
        );
    }
}

async fn send(address: &str, head: &str, body: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.expect("it listens");
    let request = format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes()).await.expect("sent");
    stream
}

async fn read_until(stream: &mut TcpStream, end: &str) -> String {
    let mut bytes = Vec::new();
    while !bytes.ends_with(end.as_bytes()) {
        bytes.push(within(stream.read_u8()).await.expect("more bytes"));
    }
    String::from_utf8(bytes).expect("text")
}

/// The status and the body of the response.
async fn order(address: &str, for_ms: u64) -> (String, String) {
    let body = json!({"Hold": {"seat": 1, "customer": "ann", "for_ms": for_ms}}).to_string();
    let mut stream = send(address, "POST /orders HTTP/1.0\r\nIdempotency-Key: k", &body).await;
    let (head, mut body) = (read_until(&mut stream, "\r\n\r\n").await, String::new());
    within(stream.read_to_string(&mut body)).await.expect("a body");
    (head[9..12].to_owned(), body)
}

#[tokio::test]
async fn an_order_its_expiry_and_its_webhook_survive_a_kill() {
    let server = Server::start();
    let webhook = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let start = async |session| {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let [address, webhook] = [&listener, &webhook].map(|it| it.local_addr().unwrap().to_string());
        let hall = Pair::<Hall>::join_with(session, config("hall", &address))
            .await
            .unwrap();
        let member = hall.clone();
        let task = tokio::spawn(async move { example::serve(member, listener, &webhook).await });
        (hall, address, task)
    };
    let process = server.process();
    let (_, first, killed) = start(process.session()).await;
    let (hall, second, _) = start(server.session()).await;
    assert_eq!(order(&second, 200).await.0, "503");
    for (member, begin) in [(&second, "retry: 1000"), (&first, "id: 0")] {
        let mut events = send(member, "GET /events HTTP/1.0", "").await;
        assert!(read_until(&mut events, begin).await.contains("200 OK"));
    }
    let held = order(&first, 200).await;
    assert!(held.1.contains("Held"), "{held:?}");
    let (mut unanswered, _) = within(webhook.accept()).await.unwrap();
    assert!(read_until(&mut unanswered, "]").await.contains("held"));

    process.kill();
    killed.abort();
    within(hall.wait_until(|view| view.role == Role::Primary)).await;
    assert_eq!(order(&second, 200).await, held);
    assert_eq!(order(&second, 201).await.0, "422");
    let (mut again, _) = within(webhook.accept()).await.unwrap();
    assert!(read_until(&mut again, "]").await.contains("held"));
    let mut events = send(&second, "GET /events HTTP/1.0\r\nLast-Event-ID: 1", "").await;
    let streamed = read_until(&mut events, "expired").await;
    assert!(
        streamed.contains("id: 2") && !streamed.contains("held"),
        "{streamed}"
    );
}
