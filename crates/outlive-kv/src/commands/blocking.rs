//! Blocking commands. Each is a plain command that is carried out once one of its keys is ready.
//!
//! The commands in the table never wait, as transactions, scripts and numbered requests require. A
//! connection that may wait enters its command among the [`Waiters`](crate::waiters::Waiters), and
//! sends `outlive.wait CLIENT` instead.

use std::time::Duration;

use super::streams::Read;
use super::{Args, Call, Command, Handler, Manner, NO_KEYS, Outcome, step};
use crate::cow::Blob;
use crate::error::CommandError;
use crate::number::{count, float};
use crate::reply::Reply;
use crate::sessions::Tag;
use crate::step::Step;
use crate::store::{Store, View};
use crate::value::List;
use crate::zset::ZSet;

/// The request for a client's first attempt.
pub(crate) const WAIT: &str = "outlive.wait";
/// Its reply if no key was ready.
pub(crate) const NOT_READY: Reply = Reply::Status("NOTREADY");

pub(super) const COMMANDS: &[Command] = &[
    pop("blpop", -3, (1, -2, 1)).not_for_scripts(),
    pop("brpop", -3, (1, -2, 1)).not_for_scripts(),
    pop("blmove", 6, (1, 2, 1)).not_for_scripts(),
    pop("brpoplpush", 4, (1, 2, 1)).not_for_scripts(),
    pop("blmpop", -5, NO_KEYS),
    pop("bzpopmin", -3, (1, -2, 1)).not_for_scripts(),
    pop("bzpopmax", -3, (1, -2, 1)).not_for_scripts(),
    pop("bzmpop", -5, NO_KEYS),
    step(WAIT, 2, NO_KEYS, |step, call| {
        let (local, client) = (step.local, count(call.args()[0])? as u64);
        local.waiters.attempt(step, client).unwrap_or(Ok(NOT_READY))
    })
    .internal(),
];

const fn pop(name: &'static str, arity: i8, keys: (i8, i8, i8)) -> Command {
    step(name, arity, keys, at_once).that(Manner::Blocks)
}

/// A command that may wait.
#[derive(Debug)]
pub(crate) struct Blocking {
    pub family: Family,
    pub keys: Vec<Box<[u8]>>,
    /// `None` is for ever.
    pub timeout: Option<Duration>,
    /// Names the session that keeps the reply, if the client came through a proxy.
    pub tag: Option<Tag>,
    /// The words of the plain command, for the first key unless it reads streams.
    words: Vec<Vec<u8>>,
    form: Form,
}

/// What a command waits for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Family {
    List,
    SortedSet,
    /// Entries for this consumer group, or else those after an id of the client's own.
    Stream(Option<Blob>),
}

#[derive(Debug)]
enum Form {
    /// `KEY… TIMEOUT`.
    Pop,
    /// `SOURCE DESTINATION … TIMEOUT`.
    Move,
    /// `TIMEOUT NUMKEYS KEY… …`.
    Counted,
    Read(Read),
}

/// The plain command that serves a client.
pub(crate) struct Plain {
    words: Vec<Vec<u8>>,
    /// Whether the client's reply begins with the key, which the plain command's lacks.
    adds_key: bool,
}

fn at_once(step: &mut Step<'_>, call: Call<'_>) -> Outcome {
    let mut command = Blocking::parse(&call)?.ok_or(CommandError::NotACommand)?;
    match (command.attempt(step.view(call.database))?, command.form) {
        (Some(plain), _) => plain.run(step, call.database, None),
        (None, Form::Move) => Ok(Reply::Nil),
        (None, _) => Ok(Reply::NilArray),
    }
}

impl Blocking {
    /// Checks the arguments of a command that may wait. Returns `None` for any other command.
    #[inline]
    pub(crate) fn parse(call: &Call<'_>) -> Result<Option<Box<Self>>, CommandError> {
        let (family, form) = match call.command.name {
            "blpop" | "brpop" => (Family::List, Form::Pop),
            "blmove" | "brpoplpush" => (Family::List, Form::Move),
            "blmpop" => (Family::List, Form::Counted),
            "bzpopmin" | "bzpopmax" => (Family::SortedSet, Form::Pop),
            "bzmpop" => (Family::SortedSet, Form::Counted),
            "xread" | "xreadgroup" => {
                let read = Read::parse(call.words)?;
                (Family::Stream(read.group_name().cloned()), Form::Read(read))
            }
            _ => return Ok(None),
        };
        Self::in_form(call, family, form)
    }

    fn in_form(call: &Call<'_>, family: Family, form: Form) -> Result<Option<Box<Self>>, CommandError> {
        // The plain command's name lacks the `b`.
        let name = &call.command.name.as_bytes()[1..];
        let (words, keys, timeout) = match (&form, call.args()) {
            (Form::Pop, [keys @ .., timeout]) => (vec![name, keys[0]], keys.to_vec(), seconds(timeout)?),
            (Form::Move, [args @ .., timeout]) => {
                check_syntax(name, args)?;
                ([&[name], args].concat(), vec![args[0]], seconds(timeout)?)
            }
            (Form::Counted, [timeout, args @ ..]) => {
                check_syntax(name, args)?;
                let (keys, options) = args[1..].split_at(count(args[0])?);
                (
                    [&[name, b"1", keys[0]], options].concat(),
                    keys.to_vec(),
                    seconds(timeout)?,
                )
            }
            (Form::Read(read), _) => match read.block_ms() {
                Some(ms) => (
                    call.words.to_vec(),
                    read.keys().collect(),
                    Duration::from_millis(ms),
                ),
                None => return Ok(None),
            },
            (_, []) => return Err(CommandError::Syntax),
        };
        Ok(Some(Box::new(Self {
            family,
            keys: keys.into_iter().map(Box::from).collect(),
            timeout: Some(timeout).filter(|timeout| !timeout.is_zero()),
            tag: None,
            words: words.into_iter().map(Vec::from).collect(),
            form,
        })))
    }

    /// The ids after which a waiting command reads its streams.
    pub(crate) fn stream_ids(&self) -> Vec<Vec<u8>> {
        match &self.form {
            Form::Read(read) => read.ids().map(Vec::from).collect(),
            _ => Vec::new(),
        }
    }

    /// Continues a wait that began at another primary, with the [`stream_ids`](Self::stream_ids)
    /// that it had there.
    pub(crate) fn resume(&mut self, waited: Duration, ids: &[Vec<u8>]) {
        self.timeout = self.timeout.map(|timeout| timeout.saturating_sub(waited));
        if let Form::Read(read) = &mut self.form
            && ids.len() == self.keys.len()
        {
            let first = self.words.len() - ids.len();
            self.words[first..].clone_from_slice(ids);
            read.set_ids(ids);
        }
    }

    /// The first attempt: what serves the client now, if anything. An error is the client's reply.
    pub(crate) fn attempt(&mut self, view: View<'_>) -> Result<Option<Plain>, CommandError> {
        if let Form::Read(read) = &mut self.form {
            let is_ready = read.is_ready(view)?;
            read.pin(view);
            return Ok(is_ready.then(|| self.plain(self.words.clone())));
        }
        let found = self.keys.iter().find_map(|key| self.pop(view, key).transpose());
        found.transpose()
    }

    /// As [`attempt`](Self::attempt), for a waiting client one of whose keys was written.
    pub(crate) fn wake(&self, view: View<'_>, key: &[u8]) -> Result<Option<Plain>, CommandError> {
        Ok(match &self.form {
            Form::Read(read) => read.wake(view, key)?.map(|words| self.plain(words)),
            // A value of another type does not end the wait.
            _ => self.pop(view, key).unwrap_or(None),
        })
    }

    fn pop(&self, view: View<'_>, key: &[u8]) -> Result<Option<Plain>, CommandError> {
        let exists = match self.family {
            Family::List => view.read::<List>(key)?.is_some(),
            _ => view.read::<ZSet>(key)?.is_some(),
        };
        Ok(exists.then(|| {
            let mut words = self.words.clone();
            words[if matches!(self.form, Form::Counted) { 2 } else { 1 }] = key.to_vec();
            self.plain(words)
        }))
    }

    fn plain(&self, words: Vec<Vec<u8>>) -> Plain {
        let adds_key = matches!(self.form, Form::Pop);
        Plain { words, adds_key }
    }
}

impl Plain {
    /// Carries the command out, and returns the reply of the blocking one. With a `tag`, a session
    /// keeps that reply.
    pub(crate) fn run(self, step: &mut Step<'_>, database: usize, tag: Option<Tag>) -> Outcome {
        let words: Vec<&[u8]> = self.words.iter().map(Vec::as_slice).collect();
        let (call, adds_key) = (Call::resolve_in(database, &words)?, self.adds_key);
        let reply = step.run_for(tag.map(|tag| Tag { adds_key, ..tag }), call)?;
        Ok(if adds_key { with_key(&call, reply) } else { reply })
    }
}

/// Turns the reply of a plain pop into that of the blocking one.
pub(crate) fn with_key(pop: &Call<'_>, reply: Reply) -> Reply {
    let mut items = match reply {
        Reply::Array(member_and_score) => member_and_score,
        element => vec![element],
    };
    items.splice(..0, pop.keys().take(1).map(Reply::bulk));
    Reply::Array(items)
}

/// Lets a plain command check its own arguments, on an empty store.
fn check_syntax(name: &[u8], args: Args<'_>) -> Result<(), CommandError> {
    match Command::find(name).map(|command| command.handler) {
        Some(Handler::Write(run) | Handler::Shrink(run)) => run(&mut Store::default(), args).map(drop),
        _ => Err(CommandError::NotACommand),
    }
}

/// Parses a timeout, which is rounded up to milliseconds.
fn seconds(text: &[u8]) -> Result<Duration, CommandError> {
    let seconds =
        float(text).map_err(|_| CommandError::text("ERR timeout is not a float or out of range"))?;
    let ms = (seconds * 1000.0).ceil();
    // Redis also calls a number negative that overflows its integer.
    match (0.0..i64::MAX as f64).contains(&ms) {
        true => Ok(Duration::from_secs_f64(ms.abs() / 1000.0)),
        false => Err(CommandError::text("ERR timeout is negative")),
    }
}
