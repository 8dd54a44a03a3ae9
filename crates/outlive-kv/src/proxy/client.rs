//! The life of one client: it gets a link to each primary in turn, until it leaves or none appears.

use std::future::poll_fn;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;
use std::time::Duration;

use outlive_proto::events;
use ring::rand::{SystemRandom, generate};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::Shared;
use super::dial::dial;
use super::leader::{Finding, Leader};
use super::pump::{Client, Link, Stop};
use super::tape::Tape;
use crate::link::{EXPELLED, MOVED};
use crate::reply::Reply;
use crate::server::{Input, Output};

/// The pauses between failed attempts at the same primary double from the first to the longest.
/// News of another primary ends a pause.
const FIRST_PAUSE: Duration = Duration::from_millis(2);
const LONGEST_PAUSE: Duration = Duration::from_millis(200);
/// A link that has lasted this long was no failed attempt, even if the member had nothing to say.
const SOUND_AFTER: Duration = Duration::from_secs(1);
/// A former primary that sends a subscriber nothing for this long counts as silent.
const LAST_MESSAGES_WITHIN: Duration = Duration::from_millis(300);
/// Most errors of one kind for a client's pipeline. Its further commands see only the connection's
/// end.
const MAX_ERRORS: usize = 10_000;

/// Why the proxy gives up on a client's commands.
enum Failure {
    NoPrimary,
    /// It no longer has the beginning of the request in progress.
    Overlong,
    /// The client has gone, and so has the primary of that moment.
    Gone,
}

/// A client's search for the primary.
struct Search<'a> {
    shared: &'a Shared,
    findings: watch::Receiver<Finding>,
    /// Since when the client has waited for a primary.
    since: Option<Instant>,
    pause: Duration,
    /// Why the last attempt has failed.
    failure: String,
}

pub(super) async fn serve(shared: &Shared, input: Input, output: Output) {
    let Ok(session) = generate(&SystemRandom::new()) else {
        return tracing::error!("a client is disconnected, because the system gives no random numbers");
    };
    let mut client = Client::new(Tape::new(session.expose()), input, output);
    let mut search = Search {
        shared,
        findings: shared.finding.subscribe(),
        since: None,
        pause: Duration::ZERO,
        failure: String::new(),
    };
    if let Err(why) = search.follow(&mut client).await {
        search.give_up(&mut client, why);
    }
    poll_fn(|context| client.poll_close(context)).await;
}

impl Search<'_> {
    /// Leads the client to each primary in turn, until its connection is to end.
    async fn follow(&mut self, client: &mut Client) -> Result<(), Failure> {
        loop {
            let Some((mut link, leader)) = self.link(client).await? else {
                let leader = self.findings.borrow().clone().ok();
                return self.finish(client, leader).await;
            };
            let began = Instant::now();
            let stop = self.carry(client, &mut link, &leader).await;
            if link.has_served || link.is_accepted && began.elapsed() >= SOUND_AFTER {
                (self.since, self.pause) = (None, Duration::ZERO);
            } else {
                self.fail(format!("{} has closed the connection", leader.address));
            }
            drop(link);
            match stop {
                Some(Stop::Ended) => return Ok(()),
                Some(Stop::Refused(error)) if error.starts_with(EXPELLED) => return Ok(()),
                // The member has too many clients, for example, and would have told this one.
                Some(Stop::Refused(error)) if !error.starts_with(MOVED) && client.tape.is_new() => {
                    client
                        .replies
                        .bytes
                        .extend_from_slice(&Reply::Error(error).to_vec());
                    return Ok(());
                }
                Some(Stop::Refused(error)) => self.failure = format!("{} answers: {error}", leader.address),
                None if !client.tape.is_idle() => return Err(Failure::NoPrimary),
                Some(Stop::Lost) | None => {}
            }
            if client.tape.has_gone {
                return self.finish(client, Some(leader)).await;
            }
        }
    }

    /// Gets the last replies for a client that has gone, from the member that was primary then.
    ///
    /// No later primary gets its commands. The client may have timed out, and its application may
    /// have sent the same command or a newer value over another connection since.
    async fn finish(&mut self, client: &mut Client, leader: Option<Leader>) -> Result<(), Failure> {
        if client.tape.is_answered() {
            return Ok(());
        }
        let leader = leader.filter(|_| client.tape.can_resume()).ok_or(Failure::Gone)?;
        let mut link = tokio::select! {
            biased;
            _ = self.findings.wait_for(|finding| finding.as_ref() != Ok(&leader)) => return Err(Failure::Gone),
            stream = dial(&leader.address, &self.shared.options) => Link::new(stream.or(Err(Failure::Gone))?),
        };
        match self.carry(client, &mut link, &leader).await {
            Some(Stop::Ended) => Ok(()),
            _ => Err(Failure::Gone),
        }
    }

    /// Connects to the primary as soon as there is one. `None` if the client goes first.
    async fn link(&mut self, client: &mut Client) -> Result<Option<(Link, Leader)>, Failure> {
        let shared = self.shared;
        if !client.tape.can_resume() {
            return Err(Failure::Overlong);
        }
        if client.tape.is_idle() {
            self.since = None;
            let in_turn = async {
                let _turn = shared.idle_dials.acquire().await;
                self.dial().await
            };
            tokio::select! {
                biased;
                () = poll_fn(|context| client.poll_alone(context, |tape| tape.has_gone || !tape.is_idle())) => {}
                dialled = in_turn => return Ok(Some(dialled)),
            }
        }
        let waited = self.since.get_or_insert_with(Instant::now).elapsed();
        let left = shared
            .options
            .patience
            .checked_sub(waited)
            .ok_or(Failure::NoPrimary)?;
        tokio::select! {
            biased;
            () = poll_fn(|context| client.poll_alone(context, |tape| tape.has_gone)) => Ok(None),
            dialled = timeout(left, self.dial()) => dialled.map(Some).or(Err(Failure::NoPrimary)),
        }
    }

    /// Tries until a primary accepts a connection.
    async fn dial(&mut self) -> (Link, Leader) {
        loop {
            if !self.pause.is_zero() {
                drop(timeout(self.pause, self.findings.changed()).await);
            }
            let finding = self.findings.borrow_and_update().clone();
            let Ok(leader) = finding else {
                drop(self.findings.changed().await);
                self.pause = Duration::ZERO;
                continue;
            };
            tokio::select! {
                dialled = dial(&leader.address, &self.shared.options) => match dialled {
                    Ok(stream) => return (Link::new(stream), leader),
                    Err(error) => self.fail(format!("{}: {error}", leader.address)),
                },
                _ = self.findings.changed() => self.pause = Duration::ZERO,
            }
        }
    }

    fn fail(&mut self, why: String) {
        (self.failure, self.pause) = (why, (2 * self.pause).clamp(FIRST_PAUSE, LONGEST_PAUSE));
    }

    /// Uses a link until it ends or another member is primary. `None` if no member has been primary
    /// for too long. Until then the link stays, because its member may only be slow.
    async fn carry(&mut self, client: &mut Client, link: &mut Link, leader: &Leader) -> Option<Stop> {
        let (shared, mut findings) = (self.shared, self.findings.clone());
        let (pair, now) = (&shared.options.pair, Instant::now().into_std());
        client
            .tape
            .attach(pair, leader.generation, now, &mut link.chunks.bytes);
        let moved = async {
            loop {
                drop(findings.wait_for(|finding| finding.as_ref() != Ok(leader)).await);
                let found = timeout(shared.options.patience, findings.wait_for(Result::is_ok)).await;
                if found.ok()?.ok()?.as_ref() != Ok(leader) {
                    return Some(Stop::Lost);
                }
            }
        };
        let pump = poll_fn(|context| -> Poll<Stop> {
            let stop = client.poll_linked(context, link);
            if link.repeated > 0 {
                shared
                    .repeated_commands
                    .fetch_add(std::mem::take(&mut link.repeated) as u64, Relaxed);
            }
            stop
        });
        let stop = tokio::select! {
            biased;
            stop = pump => Some(stop),
            stop = moved => stop,
        };
        match stop {
            Some(Stop::Lost) => Some(drain(client, link).await),
            stop => stop,
        }
    }

    /// Answers each waiting command with an error that says whether it may have run.
    fn give_up(&self, client: &mut Client, failure: Failure) {
        let why = match failure {
            Failure::NoPrimary => format!(
                "The proxy has reached no primary for {:?} ({}; see `outlive status`)",
                self.shared.options.patience,
                (self.findings.borrow().as_ref().err()).map_or(&self.failure[..], |why| why)
            ),
            Failure::Overlong => "The primary changed during a request that is too long".to_owned(),
            Failure::Gone if self.shared.is_stopping.load(Relaxed) => {
                "The proxy was stopped before a primary had answered".to_owned()
            }
            Failure::Gone => "The client closed its connection before a primary had answered".to_owned(),
        };
        let unanswered = client.tape.unanswered();
        let failed = unanswered.sent + unanswered.unsent;
        self.shared.failed_commands.fetch_add(failed as u64, Relaxed);
        for (commands, error) in [
            (
                unanswered.sent,
                format!("OUTCOMEUNKNOWN {why}. The command may have been carried out."),
            ),
            (
                unanswered.unsent,
                format!("MASTERDOWN {why}. The command was not carried out."),
            ),
        ] {
            let errors = Reply::Error(error).to_vec().repeat(commands.min(MAX_ERRORS));
            client.replies.bytes.extend_from_slice(&errors);
            if commands > MAX_ERRORS {
                break;
            }
        }
        tracing::warn!(target: events::TARGET, commands = failed, why, "the proxy gave up on a client");
    }
}

/// Takes the messages that a subscriber's last link still has. If its backlog is lost, its
/// connection ends, as it would without a proxy.
async fn drain(client: &mut Client, link: &mut Link) -> Stop {
    while client.tape.awaits_messages() {
        match timeout(
            LAST_MESSAGES_WITHIN,
            poll_fn(|context| client.poll_drain(context, link)),
        )
        .await
        {
            Ok(Ok(())) => {}
            Ok(Err(Stop::Lost)) | Err(_) => break,
            Ok(Err(stop)) => return stop,
        }
    }
    if !(client.tape.awaits_messages() && link.has_backlog) {
        return Stop::Lost;
    }
    tracing::warn!(
        target: events::TARGET,
        "a subscriber is disconnected, because the messages that it had not read yet were lost with the primary"
    );
    Stop::Ended
}
