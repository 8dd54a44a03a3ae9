//! An order book that survives its process.
//!
//! Start `outlive serve`, then two members, each in its own terminal:
//!
//! ```sh
//! cargo run -p outlive-pair --example order_book 127.0.0.1:7001
//! cargo run -p outlive-pair --example order_book 127.0.0.1:7002
//! ```
//!
//! Talk to the primary with `nc 127.0.0.1 7001`. `once KEY {"Buy":{"price":101,"quantity":5}}`
//! places an order, and `book` shows the open ones. Kill the primary in any way: the other member
//! has every order. It answers a key that is sent again without carrying its order out twice.
//!
//! A client can also number its orders: `hello` opens a session, and `SESSION 1 ORDER` is the
//! first.

use std::collections::BTreeMap;
use std::error::Error;
use std::process::ExitCode;

use outlive_pair::{Moment, Pair, State};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Book {
    last: u64,
    open: BTreeMap<u64, Order>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Order {
    price: u64,
    quantity: u64,
}

#[derive(PartialEq, Serialize, Deserialize)]
enum Command {
    Buy(Order),
    Cancel { order: u64 },
}

#[derive(PartialEq, Serialize, Deserialize)]
enum Reply {
    Bought { order: u64 },
    Cancelled(Option<Order>),
    Open(BTreeMap<u64, Order>),
}

impl State for Book {
    type Command = Command;
    type Query = ();
    type Reply = Reply;

    fn apply(&mut self, command: Command, _at: Moment) -> Reply {
        match command {
            Command::Buy(order) => {
                self.last += 1;
                self.open.insert(self.last, order);
                Reply::Bought { order: self.last }
            }
            Command::Cancel { order } => Reply::Cancelled(self.open.remove(&order)),
        }
    }

    fn query(&self, (): (), _at: Moment) -> Reply {
        Reply::Open(self.open.clone())
    }
}

/// Answers one line of a client.
async fn answer(book: &Pair<Book>, line: &str) -> Result<String, Box<dyn Error + Send + Sync>> {
    let words: Vec<&str> = line.splitn(3, ' ').collect();
    let reply = match words[..] {
        ["book"] => book.query(()).await?,
        ["once", key, command] => {
            let command: Command = serde_json::from_str(command)?;
            book.submit_once(key, command).await?
        }
        ["hello"] => return Ok(book.open_session().await?.to_string()),
        [session, number, command] => {
            let command: Command = serde_json::from_str(command)?;
            book.call(session.parse()?, number.parse()?, command).await?
        }
        _ => return Err("say `book`, `once KEY ORDER`, `hello` or `SESSION NUMBER ORDER`".into()),
    };
    Ok(serde_json::to_string(&reply)?)
}

async fn serve(book: Pair<Book>, mut client: TcpStream) {
    let (reader, mut writer) = client.split();
    let mut lines = BufReader::new(reader).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        let reply = answer(&book, &line).await;
        let reply = reply.unwrap_or_else(|error| format!("error: {error}"));
        if writer.write_all(format!("{reply}\n").as_bytes()).await.is_err() {
            break;
        }
    }
}

/// Serves clients at `address` until the member stops.
pub(crate) async fn run(address: &str) -> Result<(), Box<dyn Error>> {
    let listener = TcpListener::bind(address).await?;
    let address = listener.local_addr()?.to_string();
    let book = Pair::<Book>::join("book", &address).await?;
    println!("{address} is {}", book.role().role);
    let members = book.clone();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(serve(members.clone(), client));
        }
    });
    // After `outlive stop` there is no failure, so a service manager does not restart the process.
    let end = book.wait_until(|_| false).await;
    end.stopped.map_or(Ok(()), |failure| Err(failure.into()))
}

#[tokio::main]
async fn main() -> ExitCode {
    let Some(address) = std::env::args().nth(1) else {
        eprintln!("which address is this member's? say HOST:PORT");
        return ExitCode::FAILURE;
    };
    if let Err(error) = run(&address).await {
        eprintln!("{error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}
