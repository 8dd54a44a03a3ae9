//! A pipelined connection to the primary on one side of a transfer.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::time::{Duration, Instant};

use redis::{Cmd, FromRedisValue, Parser, RedisError, Value, cmd};

use super::endpoint::{ClientTls, Endpoint, Socket};
use super::error::{Result, TransferError};
use crate::client::words;
use crate::request::encoded_bytes;

/// The keys, or items of one key, that one request asks for.
pub(super) const PAGE: usize = 256;
/// Bytes of requests after which their replies are read. A server need not buffer more.
const WINDOW_BYTES: usize = 1 << 20;
/// The longest reply: twice the largest item that Redis accepts by default.
const MAX_REPLY_BYTES: u64 = 1 << 30;

pub(super) type Words = Vec<Vec<u8>>;

pub(super) struct Link {
    socket: Box<dyn Socket>,
    parser: Parser,
    /// The side and its address, for messages.
    server: String,
    /// The reply to `INFO`.
    info: String,
    database: u32,
    /// Whether it stays in `database`, whichever number the other side uses.
    pub(super) is_confined: bool,
    unsent: Vec<Cmd>,
    unsent_bytes: usize,
    /// The first write that was refused since `finish_writes`.
    refusal: Option<TransferError>,
    /// Whether the fields of a hash can have expiry times on this server.
    pub(super) has_field_expiry: bool,
    /// The longest time that `ask_all` or a window of writes has taken.
    pub(super) slowest: Duration,
}

impl Link {
    /// Connects to `endpoint`, or to its primary if it is a pair's backup process.
    pub(super) fn to_primary(
        side: &str,
        endpoint: &Endpoint,
        tls: &ClientTls,
        timeout: Duration,
    ) -> Result<Self> {
        let mut link = Self::open(side, endpoint, tls, timeout)?;
        let mode = [link.info("redis_mode"), link.info("server_mode")].concat();
        if mode == "cluster" || link.info("cluster_enabled") == "1" {
            return Err(link.unsuitable("is part of a cluster, which is not supported".into()));
        } else if mode == "sentinel" {
            return Err(link.unsuitable("is a sentinel: name an address that serves data".into()));
        } else if link.info("role") == "slave" {
            let (host, port) = (link.info("master_host").to_owned(), link.info("master_port"));
            if !link.is_pair() {
                return Err(link.unsuitable(format!("is a replica: name its primary, {host}:{port}")));
            }
            let no_primary = || unreachable(&link.server, "it knows no current primary of its pair");
            let port = port.parse().map_err(|_| no_primary())?;
            let primary = Self::open(
                side,
                &Endpoint {
                    host,
                    port,
                    ..endpoint.clone()
                },
                tls,
                timeout,
            )?;
            // Seen from this host, the advertised address may belong to another server.
            if primary.info("pair") != link.info("pair") || primary.info("role") != "master" {
                return Err(no_primary());
            }
            link = primary;
        }
        link.has_field_expiry = match link.ask::<()>(cmd("HPTTL").arg(&["", "FIELDS", "1", ""])) {
            Err(error) if error.code().is_empty() => return Err(error),
            reply => !reply.is_err_and(|error| error.code() == "ERR"),
        };
        Ok(link)
    }

    fn open(side: &str, endpoint: &Endpoint, tls: &ClientTls, timeout: Duration) -> Result<Self> {
        let server = format!("the {side} {}:{}", endpoint.host, endpoint.port);
        let mut link = Self {
            socket: endpoint
                .open(tls, timeout)
                .map_err(|error| lost(&server, &error.into()))?,
            parser: Parser::new(),
            server,
            info: String::new(),
            database: 0,
            is_confined: false,
            unsent: Vec::new(),
            unsent_bytes: 0,
            refusal: None,
            has_field_expiry: false,
            slowest: Duration::ZERO,
        };
        link.introduce(endpoint).map_err(|mut error| {
            match &mut error {
                // A server that does not know a command repeats its arguments.
                TransferError::Refused { command, details, .. } if command == "AUTH" => {
                    *details = "(check the user and the password, and that the server needs one)".into();
                }
                TransferError::Unreachable { why, .. } => {
                    *why += "; check whether it uses TLS (rediss://), and which certificates that needs";
                }
                _ => {}
            }
            error
        })?;
        Ok(link)
    }

    fn introduce(&mut self, Endpoint { user, password, .. }: &Endpoint) -> Result<()> {
        if user.is_some() || password.is_some() {
            self.ask::<()>(cmd("AUTH").arg(user).arg(password.as_deref().unwrap_or_default()))?;
        }
        self.info = String::from_utf8_lossy(&self.ask::<Vec<u8>>(&cmd("INFO"))?).into_owned();
        Ok(())
    }

    /// A field of `INFO`. It is empty if the server does not have it.
    pub(super) fn info(&self, name: &str) -> &str {
        let value = self
            .info
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        value.unwrap_or_default()
    }

    pub(super) fn is_pair(&self) -> bool {
        !self.info("outlive_version").is_empty()
    }

    /// Uses only this database from now on.
    pub(super) fn confine(&mut self, database: u32) -> Result<()> {
        if !self.select_if_present(database)? {
            return Err(self.unsuitable(format!("has no database {database}")));
        }
        self.is_confined = true;
        Ok(())
    }

    /// The number of keys in each database that has some, according to `INFO`.
    pub(super) fn keyspace(&mut self) -> Result<BTreeMap<u32, u64>> {
        let keyspace: String = self.ask(cmd("INFO").arg("keyspace"))?;
        let counted = |line: &str| {
            let (database, fields) = line.strip_prefix("db")?.split_once(':')?;
            let keys = fields
                .split(',')
                .find_map(|it| it.strip_prefix("keys=")?.parse().ok());
            Some((database.parse().ok()?, keys.unwrap_or(0)))
        };
        Ok(keyspace.lines().filter_map(counted).collect())
    }

    /// The databases to use. Unless it is confined, they include database 0, so that a server that
    /// hides its keys from `INFO` does not pass as empty.
    pub(super) fn databases(&mut self) -> Result<BTreeSet<u32>> {
        Ok(match self.is_confined {
            true => [self.database].into(),
            false => self.keyspace()?.into_keys().chain([0]).collect(),
        })
    }

    /// The number of keys in those databases.
    pub(super) fn count_keys(&mut self) -> Result<u64> {
        self.databases()?.into_iter().try_fold(0, |count: u64, database| {
            self.select(database)?;
            Ok(count.saturating_add(self.ask(&cmd("DBSIZE"))?))
        })
    }

    pub(super) fn select(&mut self, database: u32) -> Result<()> {
        // A service with only one database may not have the command.
        if database != self.database && !self.is_confined {
            self.ask::<()>(cmd("SELECT").arg(database))?;
            self.database = database;
        }
        Ok(())
    }

    /// Returns whether the server has this database.
    pub(super) fn select_if_present(&mut self, database: u32) -> Result<bool> {
        match self.select(database) {
            Err(error) if error.code() == "ERR" => Ok(false),
            selected => selected.map(|()| true),
        }
    }

    /// The next names of keys. `cursor` begins as `Some(0)`.
    pub(super) fn scan(&mut self, cursor: &mut Option<u64>) -> Result<Option<Words>> {
        let Some(at) = *cursor else { return Ok(None) };
        let (next, mut names): (u64, Words) = self.ask(cmd("SCAN").arg(at).arg("COUNT").arg(PAGE))?;
        *cursor = (next != 0).then_some(next);
        names.sort_unstable();
        names.dedup();
        Ok(Some(names))
    }

    pub(super) fn ask<T: FromRedisValue>(&mut self, request: &Cmd) -> Result<T> {
        self.ask_all(std::slice::from_ref(request))?
            .pop()
            .ok_or(TransferError::Reply)
    }

    /// The replies to all requests, or the first refusal. The connection stays usable after that.
    pub(super) fn ask_all<T: FromRedisValue>(&mut self, requests: &[Cmd]) -> Result<Vec<T>> {
        let (began, mut replies) = (Instant::now(), Vec::new());
        self.pipeline(requests, |_, reply| {
            replies.push(reply.and_then(parse));
            Ok(())
        })?;
        self.slowest = self.slowest.max(began.elapsed());
        replies.into_iter().collect()
    }

    /// Passes each reply to `take` as it arrives, with the index of its request.
    pub(super) fn pipeline(
        &mut self,
        requests: &[Cmd],
        mut take: impl FnMut(usize, Result<Value>) -> Result<()>,
    ) -> Result<()> {
        let (mut window, mut answered) = (Vec::new(), 0);
        for (index, request) in requests.iter().enumerate() {
            window.extend_from_slice(&request.get_packed_command());
            if window.len() < WINDOW_BYTES && index + 1 < requests.len() {
                continue;
            }
            let sent = self.socket.write_all(&window).and_then(|()| self.socket.flush());
            sent.map_err(|error| lost(&self.server, &error.into()))?;
            window.clear();
            while answered <= index {
                take(answered, self.receive(&requests[answered])?)?;
                answered += 1;
            }
        }
        Ok(())
    }

    /// The outer error is the connection's, and the inner one the server's.
    fn receive(&mut self, request: &Cmd) -> Result<Result<Value>> {
        let mut input = (&mut self.socket).take(MAX_REPLY_BYTES);
        match self.parser.parse_value(&mut input) {
            Ok(Value::ServerError(error)) => Ok(Err(TransferError::Refused {
                server: self.server.clone(),
                command: words(request).take(1).map(String::from_utf8_lossy).collect(),
                code: error.code().to_owned(),
                details: error.details().unwrap_or_default().to_owned(),
            })),
            Ok(value) => Ok(Ok(value)),
            Err(_) if input.limit() == 0 => {
                let key = words(request).nth(1).unwrap_or_default().escape_ascii();
                Err(self.unsuitable(format!(
                    "sent over {MAX_REPLY_BYTES} bytes for one page of \"{key}\""
                )))
            }
            Err(error) => Err(lost(&self.server, &error)),
        }
    }

    /// Queues a request whose reply matters only if it is an error. `finish_writes` returns that,
    /// so that the caller is not interrupted while the other server's replies arrive.
    pub(super) fn write(&mut self, request: &Cmd) -> Result<()> {
        self.unsent_bytes += encoded_bytes(words(request));
        self.unsent.push(request.clone());
        if self.unsent_bytes >= WINDOW_BYTES {
            match self.finish_writes() {
                Err(error) if error.code().is_empty() => return Err(error),
                written => self.refusal = written.err(),
            }
        }
        Ok(())
    }

    /// Waits until all queued writes are acknowledged.
    pub(super) fn finish_writes(&mut self) -> Result<()> {
        let requests = std::mem::take(&mut self.unsent);
        self.unsent_bytes = 0;
        match self.refusal.take() {
            Some(refusal) => Err(refusal),
            None => self.ask_all::<()>(&requests).map(drop),
        }
    }

    fn unsuitable(&self, why: String) -> TransferError {
        let server = self.server.clone();
        TransferError::Unsuitable { server, why }
    }
}

pub(super) fn parse<T: FromRedisValue>(reply: Value) -> Result<T> {
    redis::from_redis_value(reply).map_err(|_| TransferError::Reply)
}

fn lost(server: &str, error: &RedisError) -> TransferError {
    if error.is_timeout() {
        unreachable(server, "it did not answer in time")
    } else if error.is_io_error() {
        unreachable(server, &error.to_string())
    } else {
        unreachable(server, "it does not speak the Redis protocol")
    }
}

fn unreachable(server: &str, why: &str) -> TransferError {
    let (server, why) = (server.to_owned(), why.to_owned());
    TransferError::Unreachable { server, why }
}
