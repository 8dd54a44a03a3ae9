//! The order book example as two processes. It keeps its promises to clients when one is killed.

use std::io::{self, BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use outlive::admin::PairOrder;
use outlive_pair::{Elsewhere, PairClient};
use outlive_unit::Unit;

use crate::support::{Server, temporary_context, within};

#[path = "../../examples/order_book.rs"]
#[allow(dead_code, reason = "its `main`")]
mod example;

const CHILD: &str = "OUTLIVE_TEST_ORDER_BOOK";
const TEST: &str = "order_book::a_killed_order_book_is_followed_by_one_that_has_every_order";

/// The example in a separate process. Dropping it kills the process.
struct Process {
    child: Child,
    address: String,
}

impl Process {
    /// Starts the example, and returns when the member has this role.
    fn start(context: &Path, role: &str) -> Self {
        let mut child = Command::new(std::env::current_exe().expect("this program"))
            .args(["--exact", TEST, "--nocapture"])
            .env(CHILD, "127.0.0.1:0")
            .env("OUTLIVE_CONTEXT", context)
            .stdout(Stdio::piped())
            .spawn()
            .expect("a process");
        let said = BufReader::new(child.stdout.as_mut().expect("piped")).lines();
        let settled = format!(" is {role}");
        let address = said
            .map_while(Result::ok)
            .find_map(|line| Some(line.strip_suffix(&settled)?.to_owned()))
            .expect("the child settles");
        Self { child, address }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Sends one line and reads one line, on a new connection.
fn exchange(address: &str, line: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect(address)?;
    writeln!(stream, "{line}")?;
    let mut reply = String::new();
    BufReader::new(stream).read_line(&mut reply)?;
    Ok(reply.trim_end().to_owned())
}

/// The primary's reply.
async fn ask(client: &mut PairClient, line: &str) -> String {
    let attempt = |address: String| async move {
        let reply = exchange(&address, line)?;
        match reply.strip_prefix("error: not primary") {
            Some(why) => Err(Elsewhere(
                why.strip_prefix("; the primary is ").map(str::to_owned),
            )),
            None => Ok(reply),
        }
    };
    within(client.ask(attempt)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_order_book_is_followed_by_one_that_has_every_order() {
    if let Ok(address) = std::env::var(CHILD) {
        return example::run(&address).await.expect("it serves");
    }
    let server = Server::with(|options| {
        let media = "memory:size=256MiB".parse().expect("a medium");
        Unit::open(&media, options).expect("a unit")
    });
    let (_folder, context) = temporary_context(&server);
    let primary = Process::start(&context, "primary");
    let mut backup = Process::start(&context, "backup");
    let mut client = PairClient::new(&backup.address).member(&primary.address);

    let session = ask(&mut client, "hello").await;
    let buy = |number: u64| {
        let price = 100 + number;
        format!(r#"{session} {number} {{"Buy":{{"price":{price},"quantity":5}}}}"#)
    };
    let bought = |order: u64| format!(r#"{{"Bought":{{"order":{order}}}}}"#);
    for number in 1..=50 {
        assert_eq!(ask(&mut client, &buy(number)).await, bought(number));
    }
    let cancel = format!(r#"{session} 51 {{"Cancel":{{"order":7}}}}"#);
    let cancelled = r#"{"Cancelled":{"price":107,"quantity":5}}"#;
    assert_eq!(ask(&mut client, &cancel).await, cancelled);
    let open = ask(&mut client, "book").await;
    drop(primary);

    assert_eq!(ask(&mut client, "book").await, open);
    // The order is sent again, as after a lost reply. It is answered, but not carried out twice.
    assert_eq!(ask(&mut client, &buy(50)).await, bought(50));
    assert_eq!(ask(&mut client, &cancel).await, cancelled);
    assert_eq!(ask(&mut client, "book").await, open);
    assert_eq!(ask(&mut client, &buy(52)).await, bought(51));

    tokio::task::block_in_place(|| {
        server
            .session()
            .direct("book", PairOrder::Stop, Duration::from_secs(60))
            .expect("it obeys");
        assert!(backup.child.wait().expect("it ends").success());
    });
}

#[tokio::test]
async fn without_a_context_there_is_no_pair_to_join() {
    if let Ok(address) = std::env::var(CHILD) {
        let error = example::run(&address).await.expect_err("there is no context");
        assert!(error.to_string().contains("there is no such file"), "{error}");
        return;
    }
    let folder = tempfile::tempdir().expect("a temporary folder");
    let status = Command::new(std::env::current_exe().expect("this program"))
        .args([
            "--exact",
            "order_book::without_a_context_there_is_no_pair_to_join",
        ])
        .env(CHILD, "127.0.0.1:0")
        .env("OUTLIVE_CONTEXT", folder.path().join("context.json"))
        .stdout(Stdio::null())
        .status();
    assert!(status.expect("a process").success());
}
