//! Clients: threads that send a mixed load through a Redis client and record every reply.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use outlive_harness::Silence;
use outlive_kv::client::{ClientError, SessionClient, SessionOptions};
use redis::{Cmd, Connection, ErrorKind, ServerErrorKind, Value, cmd};

use super::gate::Gate;
use super::ledger::{Held, Ledger, Operation, Reply, SHARED_COUNTER, SharedCounter, Tally};
use crate::Failure;

/// The error of a member that is not the primary.
const NOT_PRIMARY: ErrorKind = ErrorKind::Server(ServerErrorKind::ReadOnly);
/// Timeout for one answer during a check.
const ANSWER: Duration = Duration::from_secs(30);
/// Keys in one request.
const KEYS_AT_ONCE: usize = 256;
/// List elements in one request.
const ELEMENTS_AT_ONCE: usize = 4096;

/// State shared by all clients.
pub(crate) struct Crew {
    pub(crate) gate: Gate,
    addresses: Vec<String>,
    /// One for each client.
    ledgers: Vec<Mutex<Ledger>>,
    shared: Mutex<SharedCounter>,
    tally: Mutex<Tally>,
    silence: Mutex<Silence>,
    /// The error that ended a client, if any.
    trouble: Mutex<Option<String>>,
}

impl Crew {
    pub(crate) fn new(addresses: Vec<String>, clients: u64, seed: u64) -> Arc<Self> {
        Arc::new(Self {
            gate: Gate::new(),
            addresses,
            ledgers: (0..clients)
                .map(|client| Mutex::new(Ledger::new(client, seed)))
                .collect(),
            shared: Mutex::default(),
            tally: Mutex::default(),
            silence: Mutex::default(),
            trouble: Mutex::default(),
        })
    }

    /// Starts a thread for each client. The threads stop when the gate is ended.
    pub(crate) fn start(self: &Arc<Self>) -> std::io::Result<Vec<std::thread::JoinHandle<()>>> {
        (0..self.ledgers.len())
            .map(|client| {
                let crew = self.clone();
                std::thread::Builder::new().spawn(move || {
                    if let Err(error) = crew.work(client) {
                        let message = format!("client {client}: {}", Failure::from_error(&error));
                        lock(&crew.trouble).get_or_insert(message);
                    }
                })
            })
            .collect()
    }

    /// Number of acknowledged writes.
    pub(crate) fn acknowledged(&self) -> u64 {
        self.ledgers
            .iter()
            .map(|ledger| lock(ledger).acknowledged())
            .sum()
    }

    /// The errors found so far.
    pub(crate) fn tally(&self) -> Tally {
        lock(&self.tally).clone()
    }

    /// Fails once a client has failed.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        match &*lock(&self.trouble) {
            Some(message) => Err(Failure::new(message.clone())),
            None => Ok(()),
        }
    }

    /// Starts a new measurement of the longest time without any reply.
    pub(crate) fn begin_measuring(&self) {
        *lock(&self.silence) = Silence::default();
    }

    /// Lets the clients continue after a check. Their wait was no interruption of the service.
    pub(crate) fn resume(&self) {
        self.begin_measuring();
        self.gate.open();
    }

    /// The longest time without any reply since `begin_measuring`.
    pub(crate) fn longest_silence(&self) -> Duration {
        lock(&self.silence).longest()
    }

    /// Reads everything back and compares it with the acknowledged writes, while every client
    /// waits.
    pub(crate) fn audit(&self) -> Result<(), Failure> {
        let cannot_read =
            |error: redis::RedisError| Failure::from_error(&error).and("everything could not be read back");
        let mut connection = self.find_primary().map_err(cannot_read)?;
        let mut found = Tally::default();
        for ledger in &self.ledgers {
            let mut ledger = lock(ledger);
            let held = read_back(&mut connection, &ledger).map_err(cannot_read)?;
            found.add(ledger.audit(held));
        }
        let shared: Option<u64> = cmd("GET")
            .arg(SHARED_COUNTER)
            .query(&mut connection)
            .map_err(cannot_read)?;
        found.add(lock(&self.shared).audit(shared.unwrap_or(0)));
        lock(&self.tally).add(found);
        Ok(())
    }

    /// Stores a value that no client uses.
    pub(crate) fn store(&self, key: &str, value: &str) -> Result<(), Failure> {
        let stored = self.find_primary();
        let stored = stored.and_then(|mut primary| cmd("SET").arg(key).arg(value).query(&mut primary));
        stored.map_err(|error| Failure::from_error(&error))
    }

    /// Connects to the current primary. On a busy machine a backup may have taken over from a
    /// primary that was only slow.
    fn find_primary(&self) -> Result<Connection, redis::RedisError> {
        let mut refused = None;
        for address in &self.addresses {
            let mut connection = connect(address)?;
            match cmd("GET").arg(SHARED_COUNTER).query::<Value>(&mut connection) {
                Ok(_) => return Ok(connection),
                Err(error) if error.kind() == NOT_PRIMARY => refused = Some(error),
                Err(error) => return Err(error),
            }
        }
        Err(refused.expect("a pair has members"))
    }

    fn work(&self, client: usize) -> Result<(), ClientError> {
        let mut session = SessionClient::connect(self.addresses.clone(), SessionOptions::default())?;
        let pass = self.gate.enter();
        while pass.pass() {
            let operation = lock(&self.ledgers[client]).next();
            let command = command(&lock(&self.ledgers[client]), &operation);
            let reply = reply(session.request(&command)?);
            lock(&self.silence).end();
            let tally = lock(&self.ledgers[client]).record_reply(operation, &reply, &mut lock(&self.shared));
            if !tally.is_clean() {
                lock(&self.tally).add(tally);
            }
        }
        Ok(())
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Ignore poisoning: the data is consistent whenever the lock is released. A client's panic is
    // reported by its thread.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn command(ledger: &Ledger, operation: &Operation) -> Cmd {
    match operation {
        Operation::Set { key, value } => cmd("SET").arg(ledger.key(*key)).arg(value).arg("GET").to_owned(),
        Operation::Get { key } => cmd("GET").arg(ledger.key(*key)).to_owned(),
        Operation::Count => cmd("INCR").arg(ledger.counter()).to_owned(),
        Operation::CountShared => cmd("INCR").arg(SHARED_COUNTER).to_owned(),
        Operation::Push { element } => cmd("RPUSH").arg(ledger.list()).arg(element).to_owned(),
        Operation::SetField { field, value } => {
            cmd("HSET").arg(ledger.hash()).arg(*field).arg(value).to_owned()
        }
    }
}

fn reply(value: Value) -> Reply {
    match value {
        Value::Nil => Reply::Nothing,
        Value::Int(number) => Reply::Integer(number),
        Value::BulkString(bytes) => match String::from_utf8(bytes) {
            Ok(text) => Reply::Text(text),
            Err(error) => Reply::Unexpected(error.to_string()),
        },
        Value::SimpleString(text) => Reply::Text(text),
        other => Reply::Unexpected(format!("{other:?}")),
    }
}

fn connect(address: &str) -> Result<Connection, redis::RedisError> {
    let connection =
        redis::Client::open(format!("redis://{address}/"))?.get_connection_with_timeout(ANSWER)?;
    connection.set_read_timeout(Some(ANSWER))?;
    connection.set_write_timeout(Some(ANSWER))?;
    Ok(connection)
}

/// Reads one client's data from the service.
fn read_back(connection: &mut Connection, ledger: &Ledger) -> Result<Held, redis::RedisError> {
    let mut held = Held::default();
    let keys: Vec<u64> = ledger.keys().collect();
    for keys in keys.chunks(KEYS_AT_ONCE) {
        let names: Vec<String> = keys.iter().map(|key| ledger.key(*key)).collect();
        let values: Vec<Option<String>> = cmd("MGET").arg(names).query(connection)?;
        held.values.extend(
            keys.iter()
                .zip(values)
                .filter_map(|(key, value)| Some((*key, value?))),
        );
    }
    let fields: BTreeMap<u64, String> = cmd("HGETALL").arg(ledger.hash()).query(connection)?;
    held.fields = fields;
    held.count = cmd("GET")
        .arg(ledger.counter())
        .query::<Option<u64>>(connection)?
        .unwrap_or(0);
    loop {
        let from = held.elements.len();
        let elements: Vec<String> = cmd("LRANGE")
            .arg(ledger.list())
            .arg(from)
            .arg(from + ELEMENTS_AT_ONCE - 1)
            .query(connection)?;
        if elements.is_empty() {
            return Ok(held);
        }
        held.elements.extend(elements);
    }
}
