//! The handle to a member with a typed state.

use std::borrow::Borrow;
use std::marker::PhantomData;

use outlive::status::TimerView;
use outlive::{Context, RegionSpec, Session};
use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;
use tokio::task::spawn_blocking;

use super::State;
use super::events::IN_CONSUMER;
use super::format::{self, FormatError, Part};
use super::service::Typed;
use crate::ledger::{Handle, Retention};
use crate::{CallError, MemberMetrics, PairConfig, Request, Role, RoleView, SessionId, StartError};

/// Size of the region that [`Pair::join`] creates.
const REGION_BYTES: u64 = 64 << 20;

/// One member of a pair that replicates an `S`. Cheap to clone.
///
/// If the last handle is dropped without [`leave`](Self::leave), the member ends as in a crash, and
/// its backup takes over. For SIGTERM, see [`Member`](crate::Member).
pub struct Pair<S> {
    pub(super) handle: Handle,
    state: PhantomData<fn() -> S>,
}

impl<S: State> Pair<S> {
    /// Joins the pair with this name at the unit whose context file [`Context::discover`] finds.
    /// `advertise` is the address at which clients reach this process.
    ///
    /// The first member creates the pair's region with 64 MiB, of which the state may take a
    /// quarter. For another size use [`join_with`](Self::join_with).
    ///
    /// # Errors
    /// As for [`join_with`](Self::join_with), and [`JoinError::Unit`] if there is no context.
    pub async fn join(pair: impl Into<String>, advertise: impl Into<String>) -> Result<Self, JoinError> {
        let connect = || Session::connect(&Context::discover(None)?);
        let session = spawn_blocking(connect).await.map_err(not_run)??;
        let region = RegionSpec::checkpoint(REGION_BYTES);
        Self::join_with(session, PairConfig::new(pair, advertise, Some(region))).await
    }

    /// Joins a pair over this session. Returns when this member is primary, or a backup that has
    /// applied the journal.
    ///
    /// ```no_run
    /// # use outlive_pair::{JoinError, Pair, PairConfig, State};
    /// use outlive::{Context, Level, RegionSpec, Session};
    ///
    /// # async fn example<Book: State>() -> Result<(), JoinError> {
    /// let session = Session::connect(&Context::discover(None)?)?;
    /// let region = RegionSpec::checkpoint(4 << 30).max_snapshot(1 << 30);
    /// let mut config = PairConfig::new("book", "10.0.0.1:7000", Some(region));
    /// config.level = Some(Level::Persistent);
    /// let book = Pair::<Book>::join_with(session, config).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`JoinError`] if this member can be neither, for example because the region holds other
    /// data.
    pub async fn join_with(session: Session, config: PairConfig) -> Result<Self, JoinError> {
        let pair = config.pair.clone();
        let refuse = |why: String| JoinError::CannotServe { pair, why };
        let retention = Retention {
            keys_kept_for: S::KEYS_KEPT_FOR,
            key_bytes: S::KEY_BYTES,
            event_bytes: S::EVENT_BYTES,
        };
        let joined = Self {
            handle: Handle::start(session, config, Typed::<S>::default(), retention)?,
            state: PhantomData,
        };
        let is_settled = |view: &RoleView| !matches!(view.role, Role::Starting | Role::TakingOver);
        let view = joined.wait_until(is_settled).await;
        match view.role {
            Role::Stopped => Err(refuse(view.stopped.unwrap_or_else(|| "it left".into()))),
            Role::Holding => Err(refuse(joined.handle.member().missing().unwrap_or_default())),
            _ => Ok(joined),
        }
    }

    /// Carries out a command, given by value or by reference. It is committed when this returns.
    /// Any number of tasks may call this at the same time. If the future is dropped, the command is
    /// carried out either whole or not at all.
    ///
    /// # Errors
    /// [`PairError`]. After [`CallError::OutcomeUnknown`], the command may have been carried out.
    /// Use [`submit_once`](Self::submit_once) if callers try again.
    pub async fn submit(&self, command: impl Borrow<S::Command>) -> Result<S::Reply, PairError> {
        let body = encode::<S, S::Command>(Part::Command, command.borrow())?;
        self.send(None, body).await
    }

    /// As [`submit`](Self::submit), but at most once for the caller's `key`, such as the
    /// `Idempotency-Key` of an HTTP request. For [`State::KEYS_KEPT_FOR`], every primary answers
    /// the same key and command with the first reply. A key has 1 to 255 bytes.
    ///
    /// # Errors
    /// [`PairError`]. After a [retryable](PairError::is_retryable) one, send the same key and
    /// command again. [`CallError::KeyReused`] means that the key belongs to another command.
    pub async fn submit_once(
        &self,
        key: &str,
        command: impl Borrow<S::Command>,
    ) -> Result<S::Reply, PairError> {
        let body = encode::<S, S::Command>(Part::Command, command.borrow())?;
        self.send(Some(key), body).await
    }

    /// Opens a client session, for a protocol whose commands have numbers instead of keys.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn open_session(&self) -> Result<SessionId, CallError> {
        self.handle.member().open_session().await
    }

    /// Carries out a numbered command. It is committed when this returns.
    ///
    /// `number` is the command's place in its session, counted from 1 without gaps. After a
    /// [retryable](PairError::is_retryable) error, send the same command with the same number
    /// again, to whichever member is primary: it is carried out at most once.
    ///
    /// # Errors
    /// [`PairError`]; [`PairError::primary`] names the member to ask instead.
    pub async fn call(
        &self,
        session: SessionId,
        number: u64,
        command: impl Borrow<S::Command>,
    ) -> Result<S::Reply, PairError> {
        let body = encode::<S, S::Command>(Part::Command, command.borrow())?;
        self.ask(Request::numbered(session, number, body)).await
    }

    /// Answers a query, given by value or by reference, from everything committed so far.
    ///
    /// # Errors
    /// As for [`call`](Self::call).
    pub async fn query(&self, query: impl Borrow<S::Query>) -> Result<S::Reply, PairError> {
        let body = encode::<S, S::Query>(Part::Query, query.borrow())?;
        self.ask(Request::plain(body)).await
    }

    /// All timers that are set. Those that have failed come first, and then the next ones to fire.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn timers(&self) -> Result<Vec<TimerView>, CallError> {
        self.handle.timers().await
    }

    /// Starts `task` each time that this member becomes primary, and drops it when that role ends.
    /// Returns when the member has stopped.
    ///
    /// A primary learns only afterwards that it was replaced, so the tasks of two members can
    /// overlap for a while. The former primary cannot commit anything then.
    ///
    /// # Errors
    /// [`CallError::Stopped`] if the member has failed, but not if it has left.
    pub async fn while_primary<F>(&self, mut task: impl FnMut() -> F) -> Result<(), CallError>
    where
        F: Future<Output = ()>,
    {
        while let Some(generation) = self.handle.member().tenure().await {
            self.handle.member().during(generation, task()).await;
        }
        self.ending()
    }

    /// This member's role, and the address of the primary.
    pub fn role(&self) -> RoleView {
        self.handle.member().role()
    }

    /// Waits until `wanted` accepts the role, or the member has stopped.
    pub async fn wait_until(&self, wanted: impl Fn(&RoleView) -> bool) -> RoleView {
        self.handle.member().wait_until(wanted).await
    }

    /// Counters since the member started.
    pub fn metrics(&self) -> MemberMetrics {
        self.handle.member().metrics()
    }

    /// Hands over from this primary to the backup. See [`switchover`](crate::Member::switchover).
    ///
    /// # Errors
    /// As for [`Member::switchover`](crate::Member::switchover).
    pub async fn switchover(&self) -> Result<RoleView, CallError> {
        self.handle.member().switchover().await
    }

    /// Ends the member in an orderly way: its backup takes over immediately. Returns when the
    /// member has stopped.
    pub async fn leave(&self) -> RoleView {
        self.handle.member().leave().await
    }

    /// For `outlive-testing`.
    #[doc(hidden)]
    pub fn handle(&self) -> &Handle {
        &self.handle
    }

    /// The result of a task that has ended with the member.
    pub(super) fn ending(&self) -> Result<(), CallError> {
        self.role()
            .stopped
            .map_or(Ok(()), |why| Err(CallError::Stopped { why }))
    }

    async fn send(&self, key: Option<&str>, command: Vec<u8>) -> Result<S::Reply, PairError> {
        let is_from_consumer = IN_CONSUMER.try_with(|()| ()).is_ok();
        decode::<S>(&self.handle.submit(command, key, is_from_consumer).await?)
    }

    async fn ask(&self, request: Request) -> Result<S::Reply, PairError> {
        decode::<S>(&self.handle.member().call(request).await?)
    }
}

impl<S> Clone for Pair<S> {
    fn clone(&self) -> Self {
        Self {
            handle: self.handle.clone(),
            state: PhantomData,
        }
    }
}

fn encode<S: State, T: PartialEq + Serialize + DeserializeOwned>(
    part: Part,
    value: &T,
) -> Result<Vec<u8>, PairError> {
    format::encode::<S, T>(part, value).map_err(PairError::Request)
}

fn decode<S: State>(reply: &[u8]) -> Result<S::Reply, PairError> {
    if !reply.is_empty() {
        return format::read_bare::<S, _>("reply", reply).map_err(PairError::Reply);
    }
    Err(PairError::Reply(FormatError::Encode {
        what: "reply",
        name: S::name(),
        reason: "the primary's log says why".into(),
    }))
}

fn not_run(error: tokio::task::JoinError) -> StartError {
    StartError::Thread(error.into())
}

/// Why a member cannot join its pair.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum JoinError {
    /// There is no context, or the manager cannot be reached.
    #[error(transparent)]
    Unit(#[from] outlive::Error),
    /// The member could not be started.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The member started, but can be neither primary nor backup.
    #[error("cannot join the pair `{pair}`: {why}")]
    CannotServe {
        /// The pair.
        pair: String,
        /// The reason.
        why: String,
    },
}

/// Why a command or a query has no reply.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum PairError {
    /// The member refused the request, or its outcome is unknown.
    #[error(transparent)]
    Call(#[from] CallError),
    /// The request would not be decoded as it is. It was not sent.
    #[error("not sent: {0}")]
    Request(FormatError),
    /// The request was carried out, but its reply would not be decoded as it is.
    #[error("carried out, without a reply: {0}")]
    Reply(FormatError),
    /// An event cannot be decoded, because another version of the program has emitted it.
    #[error("event {id}: {error}")]
    Event {
        /// The event's id.
        id: u64,
        /// Why it cannot be decoded.
        error: FormatError,
    },
}

impl PairError {
    /// Whether the same request may be sent again, to [`primary`](Self::primary) if that is known.
    pub fn is_retryable(&self) -> bool {
        matches!(self, Self::Call(error) if error.is_retryable())
    }

    /// The advertised address of the primary, if it is another member and known.
    pub fn primary(&self) -> Option<&str> {
        match self {
            Self::Call(CallError::NotPrimary { primary } | CallError::OutcomeUnknown { primary }) => {
                primary.as_deref()
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;
    use crate::Moment;

    #[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
    struct Empty;

    /// Serialised without a field that deserialisation needs.
    #[derive(PartialEq, Serialize, Deserialize)]
    struct Command {
        #[serde(skip_serializing_if = "Vec::is_empty")]
        lines: Vec<String>,
    }

    impl State for Empty {
        type Command = Command;
        type Query = ();
        type Reply = ();

        fn apply(&mut self, _: Command, _at: Moment) {}

        fn query(&self, (): (), _at: Moment) {}
    }

    #[test]
    fn a_command_that_no_member_could_read_is_not_sent() {
        let encoded = |lines| encode::<Empty, _>(Part::Command, &Command { lines });
        assert!(encoded(vec!["one".into()]).is_ok());
        let refused = encoded(vec![]).expect_err("it cannot be read");
        assert_eq!(
            refused.to_string(),
            "not sent: a command of `Empty` cannot be read: missing field `lines`; \
             give new fields #[serde(default)]"
        );
    }
}
