//! Commands about the connection or this member, which are answered without the pair.

use super::answer::Answer;
use super::peer::{Face, Peer};
use super::{Shared, auth, client, command, info, multi, numbered, role, sentinel, subscribe};
use crate::commands::{Args, DATABASES, check_arity, is_word, subcommand};
use crate::error::{CommandError, advice};
use crate::glob;
use crate::number::integer;
use crate::reply::Reply;

/// A command that the connection answers itself.
pub(super) struct LocalCommand {
    pub(super) name: &'static str,
    /// As [`Command::arity`](crate::commands::Command::arity).
    pub(super) arity: i8,
    /// Whether it is answered immediately inside of a transaction, too, and not queued.
    pub(super) is_immediate: bool,
    handler: Handler,
}

type Handler = fn(&Shared, &mut Peer, Args<'_>) -> Result<Answer, CommandError>;

pub(super) const LOCAL_COMMANDS: &[LocalCommand] = &[
    local("ping", -1, ping),
    local("echo", 2, |_, _, args| now(Reply::bulk(args[0]))),
    local("select", 2, select),
    immediate("quit", -1, |_, _, _| Ok(Answer::Close(Reply::OK))),
    immediate("reset", 1, reset),
    local("auth", -2, auth::auth),
    local("hello", -1, hello),
    immediate("multi", 1, multi::multi),
    immediate("exec", -1, multi::exec),
    immediate("discard", 1, multi::discard),
    immediate("watch", -2, multi::watch),
    local("unwatch", 1, multi::unwatch),
    local("subscribe", -2, subscribe::subscribe),
    local("psubscribe", -2, subscribe::psubscribe),
    local("unsubscribe", -1, subscribe::unsubscribe),
    local("punsubscribe", -1, subscribe::punsubscribe),
    local("ssubscribe", -2, subscribe::ssubscribe),
    local("sunsubscribe", -1, subscribe::sunsubscribe),
    local("client", -2, client::client),
    local("command", -1, list_commands),
    local("config", -2, config),
    local("info", -1, info::info),
    local("role", 1, role),
    local("sentinel", -2, sentinel::sentinel),
    local("outlive", -2, numbered::outlive),
];

const fn local(name: &'static str, arity: i8, handler: Handler) -> LocalCommand {
    LocalCommand {
        name,
        arity,
        is_immediate: false,
        handler,
    }
}

const fn immediate(name: &'static str, arity: i8, handler: Handler) -> LocalCommand {
    LocalCommand {
        is_immediate: true,
        ..local(name, arity, handler)
    }
}

/// Finds a local command, ignoring case.
pub(super) fn find(name: &[u8]) -> Option<&'static LocalCommand> {
    LOCAL_COMMANDS
        .iter()
        .find(|command| name.eq_ignore_ascii_case(command.name.as_bytes()))
}

/// Whether the command is about the connection or the member, even if a pair lacks it.
pub(crate) fn is_local_command(name: &[u8]) -> bool {
    find(name).is_some() || !advice(&String::from_utf8_lossy(name)).is_empty()
}

impl LocalCommand {
    pub(super) fn answer(
        &self,
        shared: &Shared,
        peer: &mut Peer,
        words: &[&[u8]],
    ) -> Result<Answer, CommandError> {
        if let Err(error) = check_arity(self.name, self.arity, words.len()) {
            peer.transaction.refuse(None);
            return Err(error);
        }
        shared
            .stats
            .run(self.name, 1, || (self.handler)(shared, peer, &words[1..]))
    }
}

fn now(reply: Reply) -> Result<Answer, CommandError> {
    Ok(Answer::Now(reply))
}

fn ping(_: &Shared, peer: &mut Peer, args: Args<'_>) -> Result<Answer, CommandError> {
    match args {
        [_, _, ..] => Err(CommandError::Arity("ping".into())),
        // Between messages, the reply looks like one.
        _ if !peer.resp3 && peer.subscriptions.is_some() => now(Reply::bulks([
            &b"pong"[..],
            args.first().copied().unwrap_or_default(),
        ])),
        [text] => now(Reply::bulk(text)),
        [] => now(Reply::Status("PONG")),
    }
}

fn select(_: &Shared, peer: &mut Peer, args: Args<'_>) -> Result<Answer, CommandError> {
    let database = usize::try_from(integer(args[0])?).ok();
    let existing = database.filter(|database| *database < DATABASES);
    peer.database = existing.ok_or(CommandError::DatabaseIndex)?;
    now(Reply::OK)
}

fn reset(shared: &Shared, peer: &mut Peer, _: Args<'_>) -> Result<Answer, CommandError> {
    peer.reset();
    shared.clients.set_name(peer.id, b"")?;
    now(Reply::Status("RESET"))
}

fn list_commands(_: &Shared, _: &mut Peer, args: Args<'_>) -> Result<Answer, CommandError> {
    let local: Vec<_> = LOCAL_COMMANDS
        .iter()
        .map(|command| (command.name, command.arity))
        .collect();
    now(command::command(args, &local)?)
}

fn role(shared: &Shared, peer: &mut Peer, _: Args<'_>) -> Result<Answer, CommandError> {
    now(match peer.face {
        Face::Member => info::role(&shared.role()),
        Face::Sentinel => Reply::Array(vec![Reply::bulk("sentinel"), Reply::bulks([&shared.pair])]),
    })
}

fn hello(shared: &Shared, peer: &mut Peer, mut args: Args<'_>) -> Result<Answer, CommandError> {
    let mut version_asked = None;
    if let Some((version, options)) = args.split_first() {
        match integer(version).map_err(|_| CommandError::ProtocolVersion)? {
            asked @ (2 | 3) => (args, version_asked) = (options, Some(asked)),
            _ => return Err(CommandError::NoProtocol),
        }
    }
    let (mut name, mut credentials) = (None, None);
    while let Some((word, rest)) = args.split_first() {
        (name, credentials, args) = match rest {
            [text, rest @ ..] if word.eq_ignore_ascii_case(b"SETNAME") => (Some(text), credentials, rest),
            [user, password, rest @ ..] if word.eq_ignore_ascii_case(b"AUTH") => {
                (name, Some((user, password)), rest)
            }
            _ => {
                return Err(CommandError::HelloOption(
                    String::from_utf8_lossy(word).into_owned(),
                ));
            }
        }
    }
    if let Some((user, password)) = credentials {
        auth::authenticate(shared, peer, user, password)?;
    }
    // Unlike Redis, this needs no password: the client may want only a sentinel.
    if let Some(name) = name {
        shared.clients.set_name(peer.id, name)?;
    }
    // Change the protocol only if no option was refused.
    if let Some(version) = version_asked {
        peer.resp3 = version == 3;
    }
    let mut fields = vec![
        ("server", Reply::bulk("redis")),
        ("version", Reply::bulk(info::REDIS_VERSION)),
        ("proto", Reply::Int(if peer.resp3 { 3 } else { 2 })),
        ("id", Reply::Int(i64::try_from(peer.id).unwrap_or(i64::MAX))),
    ];
    match peer.face {
        Face::Sentinel => fields.push(("mode", Reply::bulk("sentinel"))),
        Face::Member => {
            let is_primary = role::is_primary(&shared.role());
            fields.push(("mode", Reply::bulk("standalone")));
            fields.push(("role", Reply::bulk(if is_primary { "master" } else { "replica" })));
        }
    }
    fields.push(("modules", Reply::Array(vec![])));
    now(Reply::Array(
        fields
            .into_iter()
            .flat_map(|(name, value)| [Reply::bulk(name), value])
            .collect(),
    ))
}

/// The parameters of `CONFIG GET` that common clients ask for. The sizes are added separately.
const CONFIGURATION: &[(&str, &str)] = &[
    ("appendonly", "yes"),
    ("databases", "16"),
    ("maxmemory-policy", "noeviction"),
    ("save", ""),
    ("timeout", "0"),
];

fn config(shared: &Shared, _: &mut Peer, args: Args<'_>) -> Result<Answer, CommandError> {
    match args {
        [word, patterns @ ..] if word.eq_ignore_ascii_case(b"GET") => {
            check_arity("config|get", -3, args.len() + 1)?;
            let asked = |name: &str| {
                patterns
                    .iter()
                    .any(|pattern| glob::matches(&pattern.to_ascii_lowercase(), name.as_bytes()))
            };
            let max_memory = shared.member.metrics().max_state_bytes.to_string();
            let max_request = shared.member.max_request_bytes().to_string();
            let known = CONFIGURATION.iter().copied().chain([
                ("maxmemory", &max_memory[..]),
                ("proto-max-bulk-len", &max_request[..]),
            ]);
            let known = known.filter(|(name, _)| asked(name));
            now(Reply::bulks(known.flat_map(|(name, value)| [name, value])))
        }
        [word, rest @ ..] if word.eq_ignore_ascii_case(b"SET") => {
            check_arity("config|set", -4, args.len() + 1)?;
            let is_so = |asked: &Args<'_>| {
                let mut fixed = CONFIGURATION.iter();
                asked.len() == 2
                    && fixed.any(|(name, value)| is_word(asked[0], name) && is_word(asked[1], value))
            };
            match rest.chunks(2).find(|asked| !is_so(asked)) {
                Some(asked) => Err(CommandError::ConfigSet(String::from_utf8_lossy(asked[0]).into())),
                None => now(Reply::OK),
            }
        }
        [word] if word.eq_ignore_ascii_case(b"RESETSTAT") => {
            shared.stats.reset();
            now(Reply::OK)
        }
        [word, ..] => Err(subcommand::unknown("CONFIG", word)),
        [] => Err(CommandError::Syntax),
    }
}
