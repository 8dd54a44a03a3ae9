//! Clients of the pair: threads that send requests and record the replies.
//!
//! Half of the clients have sessions: each of their requests is carried out exactly once, and they
//! retry until they get a reply. The others are ordinary Redis clients: they connect to any member,
//! and when the connection breaks, the outcome of the request is unknown.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use fastrand::Rng;
use outlive_harness::Silence;
use outlive_kv::client::{ClientError, SessionClient, SessionOptions};
use redis::{Cmd, Connection, ErrorKind, FromRedisValue, RedisError, Value, cmd};
use serde::Serialize;

use crate::history::{Entry, History, Operation, Reply};
use crate::lab::Host;
use crate::lock;
use crate::random::{permille, seeded};
use crate::sets::Adds;

/// Operations on one key of registers and counters, after which the next key is used. Enough for
/// several faults to happen during them, and few enough for a fast linearizability check.
const OPERATIONS_PER_KEY: u64 = 250;
/// Elements in one set, after which the next set is used.
const ELEMENTS_PER_SET: u64 = 2000;
/// Timeouts are far shorter than the faults, so that clients give up during some faults and not
/// during others.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(300);
const REPLY_TIMEOUT: Duration = Duration::from_millis(800);
/// How long a session client tries in one attempt. It then continues with the same request.
const RETRY_FOR: Duration = Duration::from_secs(2);
/// Longest pause between two operations of a client, in microseconds. Operations should overlap
/// without using all of the processor.
const PAUSE_US: u64 = 6000;
/// Shortest time without any reply that the timeline shows.
const NOTED_SILENCE: Duration = Duration::from_secs(1);
/// Most unexpected replies that are kept for the report.
const ODD_SHOWN: usize = 20;

/// What clients do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Workload {
    /// Reads, writes and swaps (`SET` with `GET`) of single values.
    Registers,
    /// Counters that are incremented and read.
    Counters,
    /// Elements added to sets.
    Sets,
    /// Checkpoints saved and appended with the command line, in a region of their own.
    Checkpoints,
}

impl Workload {
    /// All workloads.
    pub const ALL: [Self; 4] = [Self::Registers, Self::Counters, Self::Sets, Self::Checkpoints];

    /// The name that `--workload` takes.
    pub fn name(self) -> &'static str {
        match self {
            Self::Registers => "registers",
            Self::Counters => "counters",
            Self::Sets => "sets",
            Self::Checkpoints => "checkpoints",
        }
    }
}

impl std::str::FromStr for Workload {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::ALL
            .into_iter()
            .find(|workload| workload.name() == text)
            .ok_or_else(|| {
                format!(
                    "no such workload; there are: {}",
                    Self::ALL.map(Self::name).join(", ")
                )
            })
    }
}

/// A fault of a broken service, which the clients fake. The checks must notice it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lie {
    /// A read returns the value from before all writes.
    StaleRead,
    /// An increment is carried out twice.
    DoubledIncrement,
    /// An addition is acknowledged and never carried out.
    LostAddition,
}

/// How many of a thousand operations are falsified.
const LIES_PERMILLE: u32 = 200;

/// Numbers of operations by outcome.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Outcomes {
    /// Acknowledged.
    pub ok: u64,
    /// Refused, so not carried out.
    pub refused: u64,
    /// No reply: the operation may have been carried out or not.
    pub unknown: u64,
}

/// State that all clients share.
pub(crate) struct Crew {
    pub(crate) history: History,
    pub(crate) adds: Adds,
    addresses: Vec<String>,
    workloads: Vec<Workload>,
    seed: u64,
    lie: Option<Lie>,
    begun: AtomicU64,
    ended: AtomicBool,
    outcomes: [AtomicU64; 3],
    odd: Mutex<Vec<String>>,
    silence: Mutex<Silence>,
    /// The same since [`begin_gap`](Self::begin_gap).
    gap: Mutex<Silence>,
    /// The long ones: start and end.
    silences: Mutex<Vec<(Instant, Instant)>>,
}

/// How an attempt ended.
enum Ended<T> {
    Replied(T),
    Refused,
    Unknown,
}

impl Crew {
    pub(crate) fn new(addresses: &[String], workloads: &[Workload], seed: u64, lie: Option<Lie>) -> Self {
        let of_pair = |workload: &Workload| *workload != Workload::Checkpoints;
        Self {
            history: History::new(),
            adds: Adds::default(),
            addresses: addresses.to_vec(),
            workloads: workloads.iter().copied().filter(of_pair).collect(),
            seed,
            lie,
            begun: AtomicU64::new(0),
            ended: AtomicBool::new(false),
            outcomes: Default::default(),
            odd: Mutex::default(),
            silence: Mutex::default(),
            gap: Mutex::default(),
            silences: Mutex::default(),
        }
    }

    /// Whether the pair has clients.
    pub(crate) fn asks(&self) -> bool {
        !self.workloads.is_empty()
    }

    /// Tells every client to end. A client that waits for a reply stops waiting.
    pub(crate) fn end(&self) {
        self.ended.store(true, Ordering::Release);
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.ended.load(Ordering::Acquire)
    }

    pub(crate) fn outcomes(&self) -> Outcomes {
        let [ok, refused, unknown] = [0, 1, 2].map(|place| self.outcomes[place].load(Ordering::Relaxed));
        Outcomes { ok, refused, unknown }
    }

    /// Replies that do not fit the request, or that a client must never get.
    pub(crate) fn odd(&self) -> Vec<String> {
        lock(&self.odd).clone()
    }

    /// The longest time in which no client got any reply.
    pub(crate) fn longest_silence(&self) -> Duration {
        lock(&self.silence).longest()
    }

    /// Begins a measurement of [`gap`](Self::gap).
    pub(crate) fn begin_gap(&self) {
        *lock(&self.gap) = Silence::default();
    }

    /// The longest time without any reply since the measurement began, up to now.
    pub(crate) fn gap(&self) -> Duration {
        let mut gap = *lock(&self.gap);
        gap.end();
        gap.longest()
    }

    /// Stores a value that no client uses.
    pub(crate) fn store(&self, host: Option<&Host>, key: &str, value: &str) -> Result<(), ClientError> {
        let store = || {
            let mut client = SessionClient::connect(self.addresses.clone(), SessionOptions::default())?;
            client.request(cmd("SET").arg(key).arg(value))
        };
        match host {
            Some(host) => host.run(store),
            None => store(),
        }
    }

    /// Long times without a reply to any client, since the last call of this method.
    pub(crate) fn new_silences(&self) -> Vec<(Instant, Instant)> {
        std::mem::take(&mut lock(&self.silences))
    }

    /// Runs client `number` on the calling thread, from this host, until [`end`](Self::end) is
    /// called.
    pub(crate) fn work(&self, number: usize, host: Option<&Host>) {
        if let Some(Err(error)) = host.map(Host::enter) {
            self.note_odd(format!("client {number} could not enter its host: {error}"));
            return;
        }
        if self.workloads.is_empty() {
            return;
        }
        let client = u32::try_from(number).unwrap_or(u32::MAX);
        let mut random = seeded(self.seed, 1000 + number as u64);
        let mut asker = match number % 2 {
            0 => Asker::Session(None),
            _ => Asker::Plain(None),
        };
        while !self.has_ended() {
            std::thread::sleep(Duration::from_micros(random.u64(..PAUSE_US)));
            // An operation starts only with a connection: without one, no request would be sent.
            if !asker.connect(&self.addresses, &mut random) {
                continue;
            }
            match self.workloads[random.usize(..self.workloads.len())] {
                Workload::Sets => self.add_or_look(&mut asker, &mut random),
                workload => self.use_key(&mut asker, client, workload, &mut random),
            }
        }
    }

    fn use_key(&self, asker: &mut Asker, client: u32, workload: Workload, random: &mut Rng) {
        let number = self.begun.fetch_add(1, Ordering::Relaxed);
        let place = number / OPERATIONS_PER_KEY;
        // Each number is used once, so each written value is unique.
        let operation = match (workload, random.u64(..10)) {
            (Workload::Counters, 0..=6) => Operation::Increment,
            (Workload::Counters, _) | (_, 0..=3) => Operation::Get,
            (_, 4..=6) => Operation::Set(number),
            _ => Operation::Swap(number),
        };
        let key = format!("{}:{place}", workload.name());
        let lie = self.lie.filter(|_| permille(random, LIES_PERMILLE));
        self.operate(asker, client, &key, operation, lie);
    }

    fn operate(&self, asker: &mut Asker, client: u32, key: &str, operation: Operation, lie: Option<Lie>) {
        let called_ns = self.history.now_ns();
        let mut ended = asker.ask::<Value>(&command(key, operation), self);
        match (lie, operation) {
            (Some(Lie::DoubledIncrement), Operation::Increment) if asker.is_connected() => {
                ended = asker.ask(&command(key, operation), self);
            }
            (Some(Lie::StaleRead), Operation::Get) => ended = Ended::Replied(Value::Nil),
            _ => {}
        }
        let replied_ns = self.history.now_ns();
        let replied = match ended {
            Ended::Refused => {
                self.history.add_refused();
                return;
            }
            Ended::Unknown => None,
            Ended::Replied(value) => match reply(operation, &value) {
                Some(reply) => Some((replied_ns, reply)),
                None => return self.note_odd(format!("{key} {operation:?}: {value:?}")),
            },
        };
        let entry = Entry {
            client,
            operation,
            called_ns,
            replied,
        };
        self.history.add(key, entry);
    }

    fn add_or_look(&self, asker: &mut Asker, random: &mut Rng) {
        if permille(random, 300)
            && let Some(element) = self.adds.pick(random)
        {
            let look = cmd("SISMEMBER").arg(set_of(element)).arg(element).to_owned();
            if let Ended::Replied(there) = asker.ask::<bool>(&look, self) {
                self.adds.note(element, there);
            }
            return;
        }
        let element = self.adds.send();
        if self.lie == Some(Lie::LostAddition) && permille(random, LIES_PERMILLE) {
            return self.adds.acknowledge(element, true);
        }
        let add = cmd("SADD").arg(set_of(element)).arg(element).to_owned();
        match asker.ask::<u64>(&add, self) {
            Ended::Replied(added) => self.adds.acknowledge(element, added == 1),
            Ended::Refused => self.adds.refuse(element),
            Ended::Unknown => {}
        }
    }

    /// Reads everything after all faults have ended. Adds a read of each key to the history, and
    /// returns the elements of all sets.
    pub(crate) fn read_everything(&self, host: Option<&Host>) -> Result<BTreeSet<u64>, ClientError> {
        let read = || {
            let mut client = SessionClient::connect(self.addresses.clone(), SessionOptions::default())?;
            for key in self.history.keys() {
                let called_ns = self.history.now_ns();
                let value: Option<u64> = client.request(&command(&key, Operation::Get))?;
                let replied = Some((self.history.now_ns(), Reply::Value(value)));
                let entry = Entry {
                    client: u32::MAX,
                    operation: Operation::Get,
                    called_ns,
                    replied,
                };
                self.history.add(&key, entry);
            }
            let mut elements = BTreeSet::new();
            for first in (0..self.adds.sent()).step_by(usize::try_from(ELEMENTS_PER_SET).unwrap_or(1)) {
                let members: Vec<u64> = client.request(cmd("SMEMBERS").arg(set_of(first)))?;
                elements.extend(members);
            }
            Ok(elements)
        };
        match host {
            Some(host) => host.run(read),
            None => read(),
        }
    }

    fn count<T>(&self, ended: Ended<T>) -> Ended<T> {
        let place = match ended {
            Ended::Replied(_) => 0,
            Ended::Refused => 1,
            Ended::Unknown => 2,
        };
        self.outcomes[place].fetch_add(1, Ordering::Relaxed);
        if place == 0 {
            lock(&self.gap).end();
            let (from, to) = lock(&self.silence).end();
            if to - from >= NOTED_SILENCE {
                lock(&self.silences).push((from, to));
            }
        }
        ended
    }

    fn note_odd(&self, what: String) {
        let mut odd = lock(&self.odd);
        if odd.len() < ODD_SHOWN {
            odd.push(what);
        }
    }
}

/// A client's connection, if it is open.
enum Asker {
    Session(Option<SessionClient>),
    Plain(Option<Connection>),
}

impl Asker {
    /// Connects if there is no connection. Returns whether there is one.
    fn connect(&mut self, addresses: &[String], random: &mut Rng) -> bool {
        match self {
            Self::Session(session) => {
                if session.is_none() {
                    let mut options = SessionOptions::default();
                    options.retry_for = RETRY_FOR;
                    options.connect_timeout = CONNECT_TIMEOUT;
                    options.reply_timeout = REPLY_TIMEOUT;
                    *session = SessionClient::connect(addresses.iter().cloned(), options).ok();
                }
                session.is_some()
            }
            Self::Plain(connection) => {
                if connection.is_none() {
                    *connection = connect(&addresses[random.usize(..addresses.len())]).ok();
                }
                connection.is_some()
            }
        }
    }

    fn is_connected(&self) -> bool {
        match self {
            Self::Session(session) => session.is_some(),
            Self::Plain(connection) => connection.is_some(),
        }
    }

    fn ask<T: FromRedisValue>(&mut self, command: &Cmd, crew: &Crew) -> Ended<T> {
        let ended = match self {
            Self::Session(session) => match session.as_mut().map(|client| ask_session(client, command, crew))
            {
                Some(Ok(Ended::Unknown)) | None => {
                    *session = None;
                    Ended::Unknown
                }
                Some(Ok(ended)) => ended,
                Some(Err(odd)) => {
                    *session = None;
                    crew.note_odd(odd);
                    Ended::Unknown
                }
            },
            Self::Plain(connection) => {
                let Some(open) = connection.as_mut() else {
                    return Ended::Unknown;
                };
                match command.query(open) {
                    Ok(value) => Ended::Replied(value),
                    Err(error) => {
                        *connection = None;
                        ended_with(&error, crew)
                    }
                }
            }
        };
        crew.count(ended)
    }
}

/// Retries until there is a reply or the clients are told to end. An error is a reply that a
/// session must never get.
fn ask_session<T: FromRedisValue>(
    client: &mut SessionClient,
    command: &Cmd,
    crew: &Crew,
) -> Result<Ended<T>, String> {
    let mut reply = client.request::<T>(command).map(Some);
    loop {
        match reply {
            Ok(Some(value)) => return Ok(Ended::Replied(value)),
            Ok(None) => return Err("a request was forgotten by its client".to_owned()),
            Err(ClientError::Unanswered { .. }) if crew.has_ended() => return Ok(Ended::Unknown),
            Err(ClientError::Unanswered { .. }) => reply = client.resume(),
            Err(error) => {
                let why = std::error::Error::source(&error).map_or(String::new(), ToString::to_string);
                return Err(format!("{error}: {why}"));
            }
        }
    }
}

/// The outcome of a request that was sent once and failed with this error.
fn ended_with<T>(error: &RedisError, crew: &Crew) -> Ended<T> {
    match error.code() {
        Some("READONLY" | "OOM" | "STOPPED" | "MASTERDOWN") => Ended::Refused,
        Some("OUTCOMEUNKNOWN") => Ended::Unknown,
        None if error.kind() == ErrorKind::Io || error.is_io_error() => Ended::Unknown,
        _ => {
            crew.note_odd(format!("a reply that no client should get: {error}"));
            Ended::Unknown
        }
    }
}

fn connect(address: &str) -> Result<Connection, RedisError> {
    let client = redis::Client::open(format!("redis://{address}/"))?;
    let connection = client.get_connection_with_timeout(CONNECT_TIMEOUT)?;
    connection.set_read_timeout(Some(REPLY_TIMEOUT))?;
    connection.set_write_timeout(Some(REPLY_TIMEOUT))?;
    Ok(connection)
}

fn command(key: &str, operation: Operation) -> Cmd {
    match operation {
        Operation::Set(value) => cmd("SET").arg(key).arg(value).to_owned(),
        Operation::Swap(value) => cmd("SET").arg(key).arg(value).arg("GET").to_owned(),
        Operation::Get => cmd("GET").arg(key).to_owned(),
        Operation::Increment => cmd("INCR").arg(key).to_owned(),
    }
}

/// `None` if the value is no valid reply to this operation.
fn reply(operation: Operation, value: &Value) -> Option<Reply> {
    let number = |bytes: &[u8]| std::str::from_utf8(bytes).ok()?.parse().ok();
    match (operation, value) {
        (Operation::Set(_), Value::Okay) => Some(Reply::Done),
        (Operation::Increment, Value::Int(count)) => Some(Reply::Value(Some(u64::try_from(*count).ok()?))),
        (Operation::Get | Operation::Swap(_), Value::Nil) => Some(Reply::Value(None)),
        (Operation::Get | Operation::Swap(_), Value::BulkString(bytes)) => {
            Some(Reply::Value(Some(number(bytes)?)))
        }
        _ => None,
    }
}

fn set_of(element: u64) -> String {
    format!("set:{}", element / ELEMENTS_PER_SET)
}
