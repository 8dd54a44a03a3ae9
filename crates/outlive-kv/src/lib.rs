//! A key-value service that speaks the Redis protocol and survives the death of its process.
//! `redis-cli`, `redis-benchmark` and ordinary client libraries use it unchanged. When the process
//! dies, its backup answers within milliseconds, with every acknowledged request intact.
//!
//! It is built on [`outlive_pair`]. To learn that crate, start with its small example,
//! `examples/order_book.rs`.
//!
//! # Structure
//!
//! 1. `store.rs`: the state. `value.rs`, `zset.rs`, `stream/` and `hyperloglog.rs`: the values of
//!    keys. Nothing here reads a clock or depends on random hashing, so two members that apply the
//!    same requests hold the same bytes. `cow/`: copy-on-write collections, which allow a snapshot
//!    while requests continue. Without this requirement, plain maps would do. `memory/`: the
//!    [`Allocator`] that returns the memory of deleted data, and the checks against its limit.
//! 2. `commands.rs`: a table from a command's name to its arity, whether it reads or writes, and
//!    its function. The functions are in `commands/`, one file per data type. `transaction.rs`:
//!    several commands in one request, and what watched keys must still hold.
//! 3. `service.rs`: the store as a [`Service`](outlive_pair::Service). A state needs only this to
//!    outlive its process: apply a request, answer a query, snapshot, restore. `databases.rs`
//!    carries out plain commands, which a backup repeats. `step.rs` carries out what only the
//!    primary can, and journals its effects: scripts (`script.rs`), blocking commands
//!    (`waiters.rs`) and messages (`channels.rs`).
//! 4. `request.rs` and `reply.rs`: convert bytes to commands and replies to bytes, with the
//!    `redis-protocol` crate.
//! 5. `server.rs`: listens, and passes requests to the pair's [`Member`](outlive_pair::Member).
//!    `server/connection/commands.rs` shows the path of one command.
//! 6. `client.rs`: numbered requests for clients that need a request to be executed only once.
//! 7. `proxy.rs`: keeps the connections of ordinary clients through a takeover. `link.rs` is what
//!    it and a member say to each other, and `sessions.rs` the replies that the pair keeps for it.
//!
//! `transfer.rs` is another client, which copies all keys from or to a Redis.
//!
//! The same without a network:
//!
//! ```
//! use outlive_kv::{Kv, request};
//! use outlive_pair::{Moment, Service};
//!
//! let (mut primary, mut backup) = (Kv::default(), Kv::default());
//! let set = request::encode(&["SET", "greeting", "hello", "EX", "10"]);
//! let now = Moment { unix_ms: 1_000 };
//! assert_eq!(primary.apply(&set, now), b"+OK\r\n");
//!
//! // The backup applies what the primary journalled, or begins with its snapshot. Either way it is the same.
//! backup.restore(&primary.snapshot())?;
//! let get = request::encode(&["GET", "greeting"]);
//! assert!(backup.is_read_only(&get));
//! assert_eq!(backup.query(&get, now), b"$5\r\nhello\r\n");
//! // Time is part of what is journalled: ten seconds later the key is gone, in every member.
//! assert_eq!(backup.query(&get, Moment { unix_ms: 11_000 }), b"$-1\r\n");
//! # Ok::<(), outlive_pair::RestoreError>(())
//! ```
//!
//! With a network (two such processes are a pair):
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use outlive::{Context, RegionSpec, Session};
//! use outlive_kv::{KvOptions, serve};
//! use outlive_pair::PairConfig;
//!
//! let session = Session::connect(&Context::discover(None)?)?;
//! let pair = PairConfig::new("orders", "", Some(RegionSpec::checkpoint(64 << 20)));
//! let options = KvOptions::new("127.0.0.1:6379".parse()?, pair);
//! serve(session, options, async { drop(tokio::signal::ctrl_c().await) }).await?;
//! # Ok(())
//! # }
//! ```
//!
//! # What clients may rely on
//!
//! - A reply means that the request is committed at the pair's level, and that this member was
//!   still primary after the request arrived. Reads are never stale.
//! - A transaction or a script takes effect as a whole or not at all, also across a takeover. Its
//!   messages, and the replies to clients that waited for its keys, leave only after its commit.
//! - A member that is not primary refuses data commands, including reads, with
//!   `READONLY … primary=HOST:PORT`. When it stops being primary, it ends its clients' connections,
//!   so that they look for the new one. It does answer `SENTINEL …`, so Sentinel-aware clients
//!   follow the primary by themselves. For clients that require a sentinel's `ROLE` to be
//!   `sentinel`, see [`KvOptions::sentinel`].
//! - The Redis protocol gives requests no identity. As with any Redis, a client whose connection
//!   breaks does not know whether its last command was executed. [`client::SessionClient`] solves
//!   this: its requests are numbered (`OUTLIVE SESSION`, `OUTLIVE REQ`) and executed only once,
//!   over any number of takeovers. `outlive proxy` does the same for unmodified clients.
//!
//! # What it is not
//!
//! It has no clusters, modules, functions, access lists or eviction. Replies are those of Redis 7,
//! and the tests compare them with a real server. Scores are written as by Redis 7.2 and later
//! (`3.1`). Random choices look random to a client but are the same in both members of the pair.
//! `docs/reference/kv.md` lists the commands, and what differs from Redis.
//!
//! # How it fails
//!
//! - A command fails with Redis's own error texts ([`CommandError`]) or with a refusal of the pair
//!   (`server/failure.rs` lists the first words).
//! - A connection fails with Redis's protocol errors ([`request::ProtocolError`]).
//! - The whole server fails with [`ServeError`].
//!
//! Every buffer and queue is bounded by a constant in the file that has it.

mod changes;
mod channels;
pub mod client;
mod commands;
mod cow;
mod credit;
mod databases;
mod deadline;
mod decimal;
mod error;
mod glob;
mod hyperloglog;
mod items;
mod journal_versions;
mod limits;
mod link;
mod memory;
mod number;
mod presence;
// Only the `outlive` command uses this, so its names may change in any release.
#[doc(hidden)]
pub mod proxy;
mod random;
mod reply;
pub mod request;
mod script;
mod series;
mod server;
mod service;
mod sessions;
mod snapshot;
mod stamps;
mod stats;
mod step;
mod store;
mod stream;
mod time_of_day;
mod transaction;
// Only the `outlive` command uses this, so its names may change in any release.
#[doc(hidden)]
pub mod transfer;
mod value;
mod waiters;
mod watches;
mod zset;

pub use error::CommandError;
pub use memory::Allocator;
pub use server::{KvOptions, Password, ServeError, Server, Tls, TlsError, serve};
pub use service::Kv;
