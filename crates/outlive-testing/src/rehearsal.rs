//! Plays kills, deploys and the passing of time on a real pair.

use std::time::Duration;

use outlive::RegionSpec;
use outlive_pair::{Emits, Event, Pair, PairConfig, Role, SessionId, State};

use crate::Server;

/// A pair that serves an `S`, with a server and a client of its own. The state may take 8 MiB.
///
/// [`kill`](Self::kill) replaces its primary, and [`advance`](Self::advance) fires its timers.
///
/// Keep the released types of your service in a module of the test, or depend on that release under
/// another name. [`deploy`](Self::deploy) then shows what becomes of its state.
///
/// ```
/// # use outlive_pair::State;
/// # use outlive_testing::Rehearsal;
/// # async fn example<Old: State, New: State>(command: Old::Command, query: New::Query) {
/// let mut old = Rehearsal::<Old>::start().await;
/// old.call(command).await;
/// let new = old.deploy::<New>().await;
/// let reply = new.query(query).await;
/// let rolled_back = new.deploy::<Old>().await;
/// # }
/// ```
pub struct Rehearsal<S> {
    primary: Pair<S>,
    client: SessionId,
    commands: u64,
    server: Server,
}

impl<S: State> Rehearsal<S> {
    /// Starts a pair with the default state.
    pub async fn start() -> Self {
        let server = Server::in_memory("64MiB");
        let primary = join::<S>(&server, 0).await;
        let client = primary.open_session().await.expect("a new pair serves");
        Self {
            primary,
            client,
            commands: 0,
            server,
        }
    }

    /// Carries out a command.
    pub async fn call(&mut self, command: S::Command) -> S::Reply {
        self.commands += 1;
        let reply = self.primary.call(self.client, self.commands, command).await;
        reply.unwrap_or_else(|error| panic!("the command has failed: {error}"))
    }

    /// Answers a query.
    pub async fn query(&self, query: S::Query) -> S::Reply {
        let reply = self.primary.query(query).await;
        reply.unwrap_or_else(|error| panic!("the query has failed: {error}"))
    }

    /// The present primary, for all other calls.
    pub fn pair(&self) -> &Pair<S> {
        &self.primary
    }

    /// The events behind this id that have been committed so far.
    pub async fn events(&self, after: u64) -> Vec<Event<S::Event>>
    where
        S: Emits,
    {
        let events = self.primary.events_so_far(after).await;
        events.unwrap_or_else(|error| panic!("the events cannot be read: {error}"))
    }

    /// Moves the pair's time forward without waiting. Each timer on the way fires at its own time.
    /// The clock also keeps running by itself.
    pub async fn advance(&self, by: Duration) {
        let advanced = self.primary.handle().advance(by).await;
        advanced.unwrap_or_else(|error| panic!("a timer cannot fire: {error}"));
    }

    /// Starts a backup, and ends the primary as a crash would. The backup takes over with the state
    /// that it has from the journal.
    ///
    /// # Panics
    /// With the member's reason if it does not serve, as when it has diverged.
    pub async fn kill(&mut self) {
        let backup = join::<S>(&self.server, self.primary.role().generation).await;
        self.primary.handle().member().crash().await;
        self.primary = serving(backup, "takeover").await;
    }

    /// Starts `Next` as backup, and stops the primary cleanly. A rollback is a deploy, too.
    ///
    /// # Panics
    /// With the member's reason if it does not serve, as when it cannot read the snapshot.
    pub async fn deploy<Next: State>(self) -> Rehearsal<Next> {
        let backup = join::<Next>(&self.server, self.primary.role().generation).await;
        self.primary.leave().await;
        Rehearsal {
            primary: serving(backup, "deploy").await,
            client: self.client,
            commands: self.commands,
            server: self.server,
        }
    }
}

async fn serving<S: State>(member: Pair<S>, step: &str) -> Pair<S> {
    match member.wait_until(|view| view.role == Role::Primary).await.stopped {
        Some(why) => panic!("the {step} has failed: {why}"),
        None => member,
    }
}

async fn join<S: State>(server: &Server, number: u64) -> Pair<S> {
    let region = RegionSpec::checkpoint(32 << 20);
    let mut config = PairConfig::new("rehearsal", format!("member-{number}"), Some(region));
    // A busy machine must not turn the deploy into a takeover.
    config.suspect_after *= 100;
    // A test may kill as often as it likes.
    config.crash_loop.window = Duration::ZERO;
    let joined = Pair::join_with(server.session(), config).await;
    joined.unwrap_or_else(|error| panic!("the deploy has failed: {error}"))
}
