//! Starts a program on its hosts after a stop.
//!
//! No member runs then. So each host has a *starter*, which waits here for the order and passes it
//! on to systemd. A starter is no member: no status shows it, and no health depends on it.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use outlive_proto::ControlError;
use outlive_proto::v1::{AwaitStartRequest, ErrorCode, HostStart, StartOutcome};
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

use super::invalid;
use super::member::PRESENT;
use super::orders::{POLL_OWNER, order_id};
use crate::locks::lock;
use crate::{label, limits};

/// A starter without a right to its region asks again after this time. A restore may be under way.
pub(crate) const ASK_AGAIN: Duration = Duration::from_secs(1);
/// An order stays open for at least so long, for starters that this manager has not recorded yet.
const OPEN_FOR: Duration = limits::MEMBERS_REPORT;

const _: () = assert!(ASK_AGAIN.as_millis() < OPEN_FOR.as_millis());

/// The starters of all programs, by the programs' names.
#[derive(Debug, Default)]
pub(crate) struct Starters(Mutex<BTreeMap<String, watch::Sender<Program>>>);

#[derive(Debug, Default)]
struct Program {
    /// The id of the order in progress.
    order: Option<u64>,
    /// By the names of their hosts.
    starters: BTreeMap<String, Starter>,
}

/// The last call of a starter.
#[derive(Debug)]
struct Starter {
    heard: Instant,
    done_id: u64,
    failure: String,
}

/// Withdraws the order when it is dropped, however the call ends.
struct Ordered(watch::Sender<Program>);

impl Drop for Ordered {
    fn drop(&mut self) {
        self.0.send_modify(|program| program.order = None);
    }
}

impl Starters {
    /// Gives the order, and waits until each starter has carried it out or has stayed silent.
    pub(crate) async fn start(&self, name: &str, within: Duration) -> Result<Vec<HostStart>, ControlError> {
        let (program, id, begun) = (self.program(name)?, order_id()?, Instant::now());
        if !program.send_if_modified(|it| *it.order.get_or_insert(id) == id) {
            return Err(invalid(format!(
                "a start of {name} is in progress: await its end"
            )));
        }
        let mut changes = program.subscribe();
        let _ordered = Ordered(program);
        let end = begun + within.min(limits::SWITCHOVER);
        loop {
            let hosts = changes.borrow_and_update().outcomes(id, begun);
            let is_pending = hosts.iter().any(|it| it.outcome() == StartOutcome::Pending);
            if !is_pending && begun.elapsed() >= OPEN_FOR || Instant::now() >= end {
                return Ok(hosts);
            }
            drop(timeout_at(end.min(Instant::now() + POLL_OWNER), changes.changed()).await);
        }
    }

    /// Records a starter's call. Returns the id of an order that it has not carried out, or `None`
    /// at the end of the long poll.
    pub(crate) async fn await_order(&self, call: &AwaitStartRequest) -> Result<Option<u64>, ControlError> {
        label::check_within(limits::HOST_NAME_BYTES, "a host name", &call.host_name)?;
        label::check_within(limits::MISSING_BYTES, "why a start failed", &call.failure)?;
        let program = self.program(&call.pair)?;
        program.send_modify(|it| it.record(call));
        let mut changes = program.subscribe();
        let is_new = |it: &Program| it.order.is_some_and(|id| id != call.done_id);
        let ordered = timeout(limits::MEMBER_WAIT, changes.wait_for(is_new)).await;
        Ok(ordered.ok().and_then(|program| program.ok()?.order))
    }

    fn program(&self, name: &str) -> Result<watch::Sender<Program>, ControlError> {
        let mut programs = lock(&self.0);
        if programs.len() >= limits::PAIRS && !programs.contains_key(name) {
            programs.retain(|_, it| it.sender_count() > 1);
            if programs.len() >= limits::PAIRS {
                let message = format!("{} programs wait for a start, which is the limit", limits::PAIRS);
                return Err(ControlError::new(ErrorCode::Limit, message));
            }
        }
        Ok(programs.entry(name.to_owned()).or_default().clone())
    }
}

impl Program {
    fn record(&mut self, call: &AwaitStartRequest) {
        let starter = Starter {
            heard: Instant::now(),
            done_id: call.done_id,
            failure: call.failure.clone(),
        };
        self.starters.insert(call.host_name.clone(), starter);
        if self.starters.len() > limits::MEMBERS_PER_PAIR
            && let Some((quietest, _)) = self.starters.iter().min_by_key(|(_, it)| it.heard)
        {
            self.starters.remove(&quietest.clone());
        }
    }

    /// A starter calls every second while it carries an order out, so a longer silence counts.
    fn outcomes(&self, id: u64, begun: Instant) -> Vec<HostStart> {
        let known = self.starters.iter();
        let known = known.filter(|(_, it)| it.heard.elapsed() < limits::MEMBER_ENDED);
        let outcome = |(host_name, starter): (&String, &Starter)| {
            let (outcome, failure) = match starter.failure.as_str() {
                "" if starter.done_id == id => (StartOutcome::Started, ""),
                failure if starter.done_id == id => (StartOutcome::Failed, failure),
                _ if starter.heard.max(begun).elapsed() < PRESENT => (StartOutcome::Pending, ""),
                _ => (StartOutcome::Silent, ""),
            };
            HostStart {
                host_name: host_name.clone(),
                outcome: outcome.into(),
                failure: failure.to_owned(),
            }
        };
        known.map(outcome).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    async fn call(starters: &Starters, host: &str, done_id: u64, failure: &str) -> Option<u64> {
        let call = AwaitStartRequest {
            pair: "p".to_owned(),
            host_name: host.to_owned(),
            done_id,
            failure: failure.to_owned(),
        };
        starters.await_order(&call).await.unwrap()
    }

    fn outcomes(hosts: Result<Vec<HostStart>, ControlError>) -> Vec<(StartOutcome, String)> {
        let hosts = hosts.unwrap().into_iter();
        hosts.map(|it| (it.outcome(), it.failure)).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn each_host_gets_the_order_once_and_a_silent_one_is_named_in_seconds() {
        let starters = Starters::default();
        assert_eq!(call(&starters, "c", 0, "").await, None);
        let obey = async |host, failure| {
            let id = call(&starters, host, 0, "").await.unwrap();
            assert_eq!(call(&starters, host, id, failure).await, None);
        };
        let start = async {
            let begun = Instant::now();
            (starters.start("p", LONG).await, begun.elapsed())
        };
        let ((), (hosts, took), ()) = tokio::join!(obey("a", ""), start, obey("b", "no room"));
        let expected = [
            (StartOutcome::Started, String::new()),
            (StartOutcome::Failed, "no room".to_owned()),
            (StartOutcome::Silent, String::new()),
        ];
        assert_eq!((outcomes(hosts), took), (expected.into(), PRESENT));
        assert_eq!(
            call(&starters, "c", 0, "").await,
            None,
            "a late host starts nothing"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_start_is_awaited_until_the_timeout_and_excludes_another_order() {
        let starters = Starters::default();
        let slow = async {
            while call(&starters, "a", 0, "").await.is_some() {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        };
        let (first, second, ()) = tokio::join!(starters.start("p", LONG), starters.start("p", LONG), slow);
        assert_eq!(outcomes(first), [(StartOutcome::Pending, String::new())]);
        assert!(second.unwrap_err().message.contains("in progress"));
    }
}
