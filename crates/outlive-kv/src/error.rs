//! Redis's error texts as one enum.

use std::borrow::Cow;

use crate::limits::{MAX_PADDED_BYTES, MAX_REPLY_BYTES};

mod advice;

pub(crate) use advice::advice;

/// The end of each error for a request that is too large.
pub(crate) const SMALLER: &str = "; nothing of it was applied: send smaller batches or values";

/// Why a command was refused or has failed. The client receives its `Display` text after the `-`.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum CommandError {
    /// The request is not an array of bulk strings.
    #[error("ERR Protocol error: request is not a command")]
    NotACommand,
    /// The command does not exist.
    #[error("ERR unknown command '{name}', with args beginning with: {args}{}", advice(.name).trim_start())]
    Unknown {
        /// As the client wrote it.
        name: String,
        /// The first of its arguments, quoted.
        args: String,
    },
    /// The subcommand does not exist.
    #[error("ERR unknown subcommand '{subcommand}'. Try {command} HELP.{}", advice(&[*.command, .subcommand].join(" ")))]
    UnknownSubcommand {
        /// The command's name in capitals.
        command: &'static str,
        /// As the client wrote it.
        subcommand: String,
    },
    /// Too many or too few arguments.
    #[error("ERR wrong number of arguments for '{0}' command")]
    Arity(String),
    /// The key holds a value of another type.
    #[error("WRONGTYPE Operation against a key holding the wrong kind of value")]
    WrongType,
    /// An argument or stored value is not a 64-bit integer.
    #[error("ERR value is not an integer or out of range")]
    NotAnInteger,
    /// A count is negative.
    #[error("ERR value is out of range, must be positive")]
    NotPositive,
    /// An argument is not a number.
    #[error("ERR value is not a valid float")]
    NotAFloat,
    /// A value in a hash is not an integer.
    #[error("ERR hash value is not an integer")]
    HashNotAnInteger,
    /// Unknown options, or options that exclude each other.
    #[error("ERR syntax error")]
    Syntax,
    /// The sum would exceed 64 bits.
    #[error("ERR increment or decrement would overflow")]
    Overflow,
    /// A decrement by the smallest integer.
    #[error("ERR decrement would overflow")]
    DecrementOverflow,
    /// The sum of two infinities is not a number.
    #[error("ERR resulting score is not a number (NaN)")]
    NotANumber,
    /// A time-out that is not in the future, or exceeds 64 bits.
    #[error("ERR invalid expire time in '{0}' command")]
    ExpireTime(&'static str),
    /// `EXPIRE` with options that exclude each other.
    #[error("ERR NX and XX, GT or LT options at the same time are not compatible")]
    ExpireOptions,
    /// `EXPIRE … GT LT`.
    #[error("ERR GT and LT options at the same time are not compatible")]
    ExpireGtLt,
    /// An option that `EXPIRE` does not have.
    #[error("ERR Unsupported option {0}")]
    UnsupportedOption(String),
    /// `ZADD NX XX`.
    #[error("ERR XX and NX options at the same time are not compatible")]
    ZaddNxXx,
    /// `ZADD` with two of GT, LT, NX.
    #[error("ERR GT, LT, and/or NX options at the same time are not compatible")]
    ZaddGtLtNx,
    /// `ZADD INCR` with more than one pair.
    #[error("ERR INCR option supports a single increment-element pair")]
    ZaddIncrPairs,
    /// A bound of a score range is not a number.
    #[error("ERR min or max is not a float")]
    RangeNotAFloat,
    /// A bound of a lexical range does not begin with `(`, `[`, `-` or `+`.
    #[error("ERR min or max not valid string range item")]
    RangeNotAString,
    /// `LIMIT` with a range by index.
    #[error("ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX")]
    LimitByIndex,
    /// `WITHSCORES` with a lexical range.
    #[error("ERR syntax error, WITHSCORES not supported in combination with BYLEX")]
    ScoresByLex,
    /// The key does not exist, but the command needs it.
    #[error("ERR no such key")]
    NoSuchKey,
    /// The index is outside the list.
    #[error("ERR index out of range")]
    IndexOutOfRange,
    /// The cursor of `SCAN` is not a number.
    #[error("ERR invalid cursor")]
    InvalidCursor,
    /// The string would exceed the size limit.
    #[error("ERR string exceeds maximum allowed size (512MB)")]
    TooLong,
    /// `AUTH`: this server does not authenticate clients.
    #[error(
        "ERR AUTH <password> called without any password configured for the default user. Are you sure your configuration is correct?"
    )]
    NoPassword,
    /// A database that does not exist.
    #[error("ERR DB index is out of range")]
    DatabaseIndex,
    /// `HELLO` with a version other than 2 and 3.
    #[error("NOPROTO unsupported protocol version")]
    NoProtocol,
    /// `HELLO` with a version that is not a number.
    #[error("ERR Protocol version is not an integer or out of range")]
    ProtocolVersion,
    /// An option that `HELLO` does not have.
    #[error("ERR Syntax error in HELLO option '{0}'")]
    HelloOption(String),
    /// `CONFIG SET`: nothing can be configured at run time.
    #[error("ERR Unknown option or number of arguments for CONFIG SET - '{0}'{advice}", advice = advice("config set"))]
    ConfigSet(String),
    /// A client name with spaces or line breaks.
    #[error("ERR Client names cannot contain spaces, newlines or special characters.")]
    ClientName,
    /// A client library's name with spaces or line breaks.
    #[error("ERR {0} cannot contain spaces, newlines or special characters.")]
    ClientAttribute(String),
    /// `CLIENT SETINFO` with an unknown attribute.
    #[error("ERR Unrecognized option '{0}'")]
    UnknownClientAttribute(String),
    /// A Sentinel command that names another pair.
    #[error("ERR No such master with that name")]
    NoSuchMaster,
    /// `SENTINEL CKQUORUM` for a pair that would not survive its primary.
    #[error("NOQUORUM No backup is known to be ready to take over: see `outlive status`")]
    NoQuorum,
    /// `OUTLIVE SESSION` with an invalid id.
    #[error("ERR invalid session id: 32 hexadecimal digits are expected")]
    SessionId,
    /// A numbered request on a connection that is not bound to a session.
    #[error("ERR no session: send OUTLIVE SESSION first")]
    NoSession,
    /// `MULTI` inside of a transaction.
    #[error("ERR MULTI calls can not be nested")]
    NestedMulti,
    /// `WATCH` inside of a transaction.
    #[error("ERR WATCH inside MULTI is not allowed")]
    WatchInMulti,
    /// `EXEC` or `DISCARD` without a transaction.
    #[error("ERR {0} without MULTI")]
    NoMulti(&'static str),
    /// A command that cannot be part of a transaction.
    #[error("ERR Command not allowed inside a transaction")]
    NotInTransaction,
    /// A command of the transaction was refused, so none is carried out.
    #[error("EXECABORT Transaction discarded because of previous errors.")]
    ExecAbort,
    /// `EXEC` with arguments. The transaction is discarded.
    #[error("EXECABORT Transaction discarded because of: wrong number of arguments for 'exec' command")]
    ExecArity,
    /// The commands of a transaction, or its watched keys, exceed the size limit of a request.
    #[error("TOOLARGE the transaction and its watched keys have more than {limit_bytes} bytes{SMALLER}")]
    TransactionTooLarge {
        /// The limit.
        limit_bytes: usize,
    },
    /// `AUTH` with a wrong user or password.
    #[error("WRONGPASS invalid username-password pair or user is disabled.")]
    WrongPassword,
    /// A command before `AUTH`.
    #[error("NOAUTH Authentication required.")]
    NoAuthentication,
    /// Not sent any more: `HELLO` needs no password.
    #[error(
        "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the same time"
    )]
    HelloAuthentication,
    /// Another command on a RESP2 connection that has subscriptions.
    #[error(
        "ERR Can't execute '{0}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context"
    )]
    Subscribed(String),
    /// More subscriptions than a sentinel has events.
    #[error("ERR too many subscriptions on this connection")]
    TooManySubscriptions,
    /// The name of a subscription is longer than that of any event.
    #[error("ERR the name of a subscription is too long")]
    SubscriptionName,
    /// The reply, together with those before it in the same transaction, has too many bytes.
    #[error(
        "TOOLARGE the reply would exceed {MAX_REPLY_BYTES} bytes; a write in a transaction was carried out without it"
    )]
    ReplyTooLarge,
    /// The request would exceed a limit on the primary's memory.
    #[error(
        "OOM this member has too little memory for the request, which has changed nothing: delete \
         something, work in smaller parts, or give both members more memory"
    )]
    NoMemory,
    /// A value in a hash is not a number.
    #[error("ERR hash value is not a float")]
    HashNotAFloat,
    /// A decimal sum with more than 21 digits before the point.
    #[error("ERR increment would produce NaN or Infinity")]
    FloatTooLarge,
    /// A negative offset.
    #[error("ERR offset is out of range")]
    Offset,
    /// `SETRANGE` or `SETBIT` far behind the end of a string.
    #[error("ERR string exceeds maximum allowed size ({MAX_PADDED_BYTES} bytes)")]
    PaddedTooLong,
    /// The position of a bit is not a number, or is too large.
    #[error("ERR bit offset is not an integer or out of range")]
    BitOffset,
    /// A bit is neither 0 nor 1.
    #[error("ERR bit is not an integer or out of range")]
    NotABit,
    /// `COPY` of a key to itself.
    #[error("ERR source and destination objects are the same")]
    SameKey,
    /// `COPY … DB`.
    #[error("ERR COPY works within one database only")]
    CopyToDatabase,
    /// A number that the command does not accept.
    #[error("ERR value is out of range")]
    OutOfRange,
    /// `SINTERCARD` with a number of keys below 1.
    #[error("ERR numkeys should be greater than 0")]
    NumKeys,
    /// `SINTERCARD` with fewer keys than it says.
    #[error("ERR Number of keys can't be greater than number of args")]
    TooManyKeys,
    /// `SINTERCARD` with a negative limit.
    #[error("ERR LIMIT can't be negative")]
    NegativeLimit,
    /// An error that only one family of commands has. The text begins with its code, such as `ERR`.
    #[error("{0}")]
    Other(Cow<'static, str>),
}

impl CommandError {
    /// An error with this text, which begins with its code.
    pub(crate) const fn text(text: &'static str) -> Self {
        Self::Other(Cow::Borrowed(text))
    }

    /// As [`text`](Self::text), for a text that names a command or an argument.
    pub(crate) fn formatted(text: String) -> Self {
        Self::Other(Cow::Owned(text))
    }
}
