//! A client whose requests are executed only once, over any number of takeovers.
//!
//! The Redis protocol has no request identity: a client whose connection breaks cannot know whether
//! its last command was executed. [`SessionClient`] is a thin layer over the `redis` crate that
//! adds this identity. It finds the primary among the members, opens a session there and numbers
//! its requests. After a lost connection or a takeover it repeats a request until it has the reply.
//! Applications that do not need this guarantee can use the `redis` crate, or any other client,
//! directly.
//!
//! ```no_run
//! # fn main() -> Result<(), outlive_kv::client::ClientError> {
//! use outlive_kv::client::{SessionClient, SessionOptions};
//!
//! let mut client = SessionClient::connect(["127.0.0.1:6379", "127.0.0.1:6380"], SessionOptions::default())?;
//! let visits: i64 = client.request(redis::cmd("INCR").arg("visits"))?;
//! println!("visit {visits}, counted once whichever process crashed meanwhile");
//! # Ok(())
//! # }
//! ```

mod link;
mod search;

use std::time::{Duration, Instant};

use redis::{Arg, Cmd, FromRedisValue, Pipeline, RedisError, Value, cmd};

use self::link::Link;
pub(crate) use self::link::connect;
use self::search::Search;

/// Time limits of a session client.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct SessionOptions {
    /// Time limit of a request, over all attempts.
    pub retry_for: Duration,
    /// Time limit of a connection attempt to one member.
    pub connect_timeout: Duration,
    /// Time limit for the reply to one attempt. After it, the connection counts as lost. The client
    /// does not wait this long for a silent member once another one says that it is primary.
    pub reply_timeout: Duration,
}

impl Default for SessionOptions {
    /// 30 s per request, 500 ms to connect, 2 s for a reply.
    fn default() -> Self {
        Self {
            retry_for: Duration::from_secs(30),
            connect_timeout: Duration::from_millis(500),
            reply_timeout: Duration::from_secs(2),
        }
    }
}

/// The first and the longest pause between two attempts. A takeover takes milliseconds, the start
/// of a new process takes seconds.
const PAUSES: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(100));

/// After this time without a reply, the client checks whether another member has taken over. It is
/// half of the time after which a backup does so by default.
const LATE: Duration = Duration::from_millis(100);
/// The next check comes after this share of the time waited so far, so that a slow disk causes few
/// checks.
const LOOKS_AGAIN_AFTER: f64 = 0.2;

/// Why the client has no reply from the service.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// The command was executed. Its reply is this error, or cannot be converted into the requested
    /// type.
    #[error("the reply is an error")]
    Reply(#[source] RedisError),
    /// The service has forgotten the session, because too many newer ones were opened. The request
    /// may have been executed, and will not be executed again.
    #[error("the session is not known any more; what its last request did is unknown")]
    UnknownSession(#[source] RedisError),
    /// The request was executed, but the service has forgotten its reply.
    #[error("the request was carried out, but its reply is not remembered any more")]
    ReplyForgotten(#[source] RedisError),
    /// The request number is out of order: another client uses the same session.
    #[error("the session is used by another client, too")]
    OutOfOrder(#[source] RedisError),
    /// The request exceeds the pair's size limit. It was not executed.
    #[error("the request is too large")]
    TooLarge(#[source] RedisError),
    /// No member answered in time. The request may have been executed: call
    /// [`resume`](SessionClient::resume) to keep trying, or give up the session.
    #[error("no answer in {tried_for:?}; the request stays unfinished")]
    Unanswered {
        /// The total time of all attempts.
        tried_for: Duration,
        /// The error of the last attempt.
        #[source]
        last: RedisError,
    },
    /// The previous request is unfinished, so this one was not sent.
    #[error("the request before is unfinished: call `resume` first")]
    Unfinished,
}

/// A client session. It has one request in progress at a time, and each is executed only once.
pub struct SessionClient {
    search: Search,
    options: SessionOptions,
    /// The connection to the primary, and whether it is bound to the session.
    connection: Option<(Link, bool)>,
    /// Empty until the session is open.
    session: String,
    /// The last request's number.
    number: u64,
    /// The request that may have been sent and has no reply yet.
    unfinished: Option<Vec<Vec<u8>>>,
}

impl SessionClient {
    /// Finds the primary among these members (`host:port`) and opens a session.
    ///
    /// # Errors
    /// [`ClientError::Unanswered`] if no primary was found in time.
    pub fn connect<A: Into<String>>(
        addresses: impl IntoIterator<Item = A>,
        options: SessionOptions,
    ) -> Result<Self, ClientError> {
        let addresses = addresses.into_iter().map(Into::into).collect();
        let mut client = Self {
            search: Search::new(addresses, options),
            options,
            connection: None,
            session: String::new(),
            number: 0,
            unfinished: None,
        };
        // If a retry opens a second session, the unused one is forgotten.
        let opened = client.until_answered(cmd("OUTLIVE").arg("SESSION"))?;
        client.session = redis::from_redis_value(opened).map_err(|error| ClientError::Reply(error.into()))?;
        if let Some((_, is_bound)) = &mut client.connection {
            *is_bound = false;
            let mut patience = LATE;
            if client.reach(&mut patience).is_err() {
                // The first request connects again.
                client.connection = None;
            }
        }
        Ok(client)
    }

    /// The session's id, as an argument of `OUTLIVE SESSION`.
    pub fn session(&self) -> &str {
        &self.session
    }

    /// Replaces the addresses where the client looks for the primary. The session and an unfinished
    /// request continue.
    #[must_use]
    pub fn with_addresses<A: Into<String>>(mut self, addresses: impl IntoIterator<Item = A>) -> Self {
        self.search.addresses = addresses.into_iter().map(Into::into).collect();
        self
    }

    /// Sends a command until it is answered, and returns the reply.
    ///
    /// # Errors
    /// [`ClientError`]. [`ClientError::Reply`] is an error from the service itself.
    pub fn request<T: FromRedisValue>(&mut self, command: &Cmd) -> Result<T, ClientError> {
        self.begin(words(command).map(Vec::from).collect())
    }

    /// As [`request`](Self::request) with all commands of a pipeline, which are carried out in one
    /// step. Returns their replies.
    ///
    /// # Errors
    /// [`ClientError`]. [`ClientError::Reply`] also if the reply to one of the commands is an
    /// error.
    pub fn transaction<T: FromRedisValue>(&mut self, commands: &Pipeline) -> Result<T, ClientError> {
        // No watched keys; then each command after the number of its words.
        let mut all = vec![b"outlive.exec".to_vec(), b"0".to_vec()];
        for command in commands.cmd_iter() {
            all.push(words(command).count().to_string().into_bytes());
            all.extend(words(command).map(Vec::from));
        }
        self.begin(all)
    }

    fn begin<T: FromRedisValue>(&mut self, words: Vec<Vec<u8>>) -> Result<T, ClientError> {
        if self.unfinished.is_some() {
            return Err(ClientError::Unfinished);
        }
        self.unfinished = Some(words);
        self.number += 1;
        self.finish()
    }

    /// Continues the request that [`ClientError::Unanswered`] left unfinished. Returns `None` if
    /// there is none.
    ///
    /// # Errors
    /// As [`request`](Self::request).
    pub fn resume<T: FromRedisValue>(&mut self) -> Result<Option<T>, ClientError> {
        match self.unfinished {
            Some(_) => self.finish().map(Some),
            None => Ok(None),
        }
    }

    fn finish<T: FromRedisValue>(&mut self) -> Result<T, ClientError> {
        let mut numbered = cmd("OUTLIVE");
        numbered
            .arg("REQ")
            .arg(self.number)
            .arg(self.unfinished.as_deref().unwrap_or_default());
        let outcome = self.until_answered(&numbered);
        match &outcome {
            Err(ClientError::Unanswered { .. }) => {}
            Err(ClientError::TooLarge(_)) => {
                self.number -= 1;
                self.unfinished = None;
            }
            _ => self.unfinished = None,
        }
        redis::from_redis_value(outcome?).map_err(|error| ClientError::Reply(error.into()))
    }

    /// Sends `command` to the current primary until it is answered.
    fn until_answered(&mut self, command: &Cmd) -> Result<Value, ClientError> {
        let started = Instant::now();
        let (mut pause, mut patience) = (PAUSES.0, LATE);
        loop {
            // An error before the command was sent is never its reply, even if it looks like one: a
            // member with too many clients, for example, answers a new connection with an ordinary
            // error.
            let (error, verdict) = match self.reach(&mut patience) {
                Err(error) => (error, Verdict::Elsewhere),
                Ok(()) => match self.query(command, &mut patience) {
                    Ok(value) => return Ok(value),
                    Err(error) => {
                        let verdict = Verdict::of(&error);
                        (error, verdict)
                    }
                },
            };
            match verdict {
                Verdict::Final(name) => return Err(name(error)),
                Verdict::Again => {}
                // A connection that is not bound yet leads to the successor.
                Verdict::Elsewhere => drop(self.connection.take_if(|(_, is_bound)| *is_bound)),
            }
            let tried_for = started.elapsed();
            if tried_for + pause >= self.options.retry_for {
                return Err(ClientError::Unanswered {
                    tried_for,
                    last: error,
                });
            }
            std::thread::sleep(pause);
            pause = (pause * 2).min(PAUSES.1);
        }
    }

    /// Connects to the primary if there is no connection, and binds that to the session.
    fn reach(&mut self, patience: &mut Duration) -> Result<(), RedisError> {
        let (link, is_bound) = match self.connection.take() {
            Some(connection) => connection,
            None => (self.search.primary()?, false),
        };
        self.connection = Some((link, true));
        if !is_bound && !self.session.is_empty() {
            let mut bind = cmd("OUTLIVE");
            bind.arg("SESSION").arg(&self.session);
            self.query(&bind, patience)?;
        }
        Ok(())
    }

    /// Sends `command` over the connection. A host dies without closing its connections, so after
    /// `patience` the client asks the other members. If one is primary, this attempt fails, and the
    /// next one goes there.
    fn query(&mut self, command: &Cmd, patience: &mut Duration) -> Result<Value, RedisError> {
        let (link, _) = self.connection.as_mut().expect("`reach` has connected");
        let (silent, mut successor) = (link.peer(), None);
        let reply = link.query_with(command, *patience, |waited| {
            successor = self.search.successor_of(silent);
            successor.is_none().then(|| waited.mul_f64(LOOKS_AGAIN_AFTER))
        });
        if let Some(successor) = successor {
            self.connection = Some((successor, false));
            // Two addresses may claim to be primary. In the end one gets enough time to reply.
            *patience = patience.saturating_mul(2);
        }
        reply
    }
}

pub(crate) fn words(command: &Cmd) -> impl Iterator<Item = &[u8]> {
    command.args_iter().map(|arg| match arg {
        Arg::Simple(word) => word,
        // A cursor argument. An iteration begins with cursor 0.
        _ => b"0",
    })
}

/// Whether and where to retry after an error.
enum Verdict {
    /// The same member may succeed later.
    Again,
    /// Another member may succeed.
    Elsewhere,
    /// The error is the final answer.
    Final(fn(RedisError) -> ClientError),
}

impl Verdict {
    fn of(error: &RedisError) -> Self {
        match error.code() {
            // `None` means that there was no reply: the connection broke or timed out, or no
            // primary was found.
            None | Some("READONLY" | "OUTCOMEUNKNOWN" | "STOPPED" | "MASTERDOWN") => Self::Elsewhere,
            Some("OOM") => Self::Again,
            Some("UNKNOWNSESSION") => Self::Final(ClientError::UnknownSession),
            Some("REPLYFORGOTTEN") => Self::Final(ClientError::ReplyForgotten),
            Some("OUTOFORDER") => Self::Final(ClientError::OutOfOrder),
            Some("TOOLARGE") => Self::Final(ClientError::TooLarge),
            Some(_) => Self::Final(ClientError::Reply),
        }
    }
}
