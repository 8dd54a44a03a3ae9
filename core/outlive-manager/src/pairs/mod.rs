//! Reports of the members of process pairs about themselves. They are kept in memory only: after a
//! restart of the manager, the members report again.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use outlive_layout::UnitId;
use outlive_layout::view::MAX_MEMBERS;
use outlive_proto::v1::{
    Condition, ErrorCode, HeldState, Ledger, MemberState, MemberStatus, PairStatus, ReportMemberRequest,
    ReportMemberResponse, Role, Takeover,
};
use outlive_proto::{ControlError, LEDGER_ENTRIES, LEDGER_TEXT_BYTES};
use tokio::sync::Notify;
use tokio::time::Instant;

use self::lines::{Line, Lines};
use self::member::Member;
use self::orders::Asking;
use self::starters::Starters;
use crate::error::invalid;
use crate::limits;
use crate::locks::lock;

mod jobs;
pub(crate) mod lines;
mod member;
mod orders;
mod rest;
mod restart;
pub(crate) mod starters;
mod succession;

/// Concurrent long polls of one member: the one that waits, one that a lost connection left behind,
/// and some reserve.
const POLLS_PER_MEMBER: u32 = 4;
/// Most conditions in one report, with room for those of later releases.
const CONDITIONS: usize = 64;
/// Members that are remembered after they have left. A late report follows within minutes.
const LEFT_MEMBERS: usize = 1024;

/// All pairs whose members report.
#[derive(Debug)]
pub(crate) struct Pairs {
    pairs: Mutex<BTreeMap<String, Pair>>,
    /// The ids of the last members that have left. Locked after `pairs`.
    left: Mutex<VecDeque<Vec<u8>>>,
    /// The connections over which members report.
    pub(crate) lines: Lines,
    /// The hosts that wait for the order to start a program.
    pub(crate) starters: Starters,
    /// When this manager began to accept reports.
    since: Instant,
}

impl Default for Pairs {
    fn default() -> Self {
        Self {
            pairs: Mutex::default(),
            left: Mutex::default(),
            lines: Lines::default(),
            starters: Starters::default(),
            since: Instant::now(),
        }
    }
}

#[derive(Debug, Default)]
struct Pair {
    members: Vec<Member>,
    last_takeover: Option<Takeover>,
    /// The last report of a primary. Backups are compared with it.
    last_primary: MemberStatus,
    /// An operator's request that is being carried out.
    asked: Option<Asking>,
    /// See `ReportMemberResponse.pause`.
    pause: u64,
    /// See `PairStatus.stopped`.
    is_stopped: bool,
    changed: Arc<Notify>,
}

/// What the reports say about a pair now.
#[derive(Default)]
pub(crate) struct Attendance {
    /// The members that serve or follow, if one serves.
    pub(crate) serving: u64,
    /// The members that live, also those that start.
    pub(crate) living: u64,
    pub(crate) is_stopped: bool,
    pub(crate) pause: u64,
}

/// A member whose report was accepted, and the notifier for changes of its pair.
struct Reporter {
    id: Vec<u8>,
    changed: Arc<Notify>,
}

impl Pairs {
    /// Accepts a report. Answers when there is a request to the member or its wait is over.
    /// `source` is the remote address of the member's connection.
    pub(crate) async fn report(
        &self,
        request: ReportMemberRequest,
        source: Option<SocketAddr>,
    ) -> Result<ReportMemberResponse, ControlError> {
        let wait = Duration::from_millis(request.wait_ms).min(limits::MEMBER_WAIT);
        let name = request.pair.clone();
        if request.asks {
            let member = request.member.unwrap_or_default();
            self.watch_orders(&name, &member, wait).await;
            return Ok(self.answer(&name, &member.id));
        }
        let until = Instant::now() + wait;
        let Some(Reporter { id, changed }) = self.record(request, self.lines.of(source))? else {
            return Ok(ReportMemberResponse::default());
        };
        let Some(_poll) = Poll::begin(self, &name, &id) else {
            return Ok(self.answer(&name, &id));
        };
        loop {
            let notified = changed.notified();
            tokio::pin!(notified);
            notified.as_mut().enable();
            let answer = self.answer(&name, &id);
            if answer.switchover
                || answer.rehome
                || answer.stop
                || answer.restart.is_some()
                || tokio::time::timeout_at(until, notified).await.is_err()
            {
                return Ok(answer);
            }
        }
    }

    /// Forgets a pair whose region is gone, and wakes the calls that wait for its members.
    pub(crate) fn forget(&self, name: &str) {
        if let Some(pair) = self.lock().remove(name) {
            pair.changed.notify_waiters();
        }
    }

    /// For how long reports have been accepted.
    pub(crate) fn listening_ms(&self) -> u64 {
        u64::try_from(self.since.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Whether members have reported for this pair.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.lock().get(name).is_some_and(|pair| !pair.is_over())
    }

    pub(crate) fn attendance(&self, name: &str) -> Attendance {
        let pairs = self.lock();
        let Some(pair) = pairs.get(name) else {
            return Attendance::default();
        };
        let count = |state| pair.in_state(state).filter(|it| !it.is_job()).count() as u64;
        Attendance {
            serving: count(MemberState::Primary).min(1) * (1 + count(MemberState::Backup)),
            living: pair.living().count() as u64,
            is_stopped: pair.is_stopped || pair.has_finished(),
            pause: pair.pause,
        }
    }

    /// Continues from the pause count in the catalog, and corrects an answer that did not know it.
    pub(crate) fn recall_pause(&self, name: &str, count: u64, answer: &mut ReportMemberResponse) {
        if let Some(pair) = self.lock().get_mut(name).filter(|_| count > answer.pause) {
            pair.pause = pair.pause.max(count);
            (answer.pause, answer.stay_back) = (pair.pause, answer.stay_back || pair.is_paused());
        }
    }

    /// The status of each pair for which `is_shown` returns true, by name.
    pub(crate) fn status(&self, is_shown: impl Fn(&str) -> bool) -> Vec<PairStatus> {
        let mut pairs = self.lock();
        forget_ended(&mut pairs);
        let shown = pairs
            .iter()
            .filter(|(name, pair)| is_shown(name) && !pair.is_over());
        shown.map(|(name, pair)| pair.status(name)).collect()
    }

    /// Records a report. Returns what a long poll needs, or `None` for a member that leaves or has
    /// left.
    fn record(
        &self,
        request: ReportMemberRequest,
        line: Option<Line>,
    ) -> Result<Option<Reporter>, ControlError> {
        let mut status = request
            .member
            .ok_or_else(|| invalid("the report names no member"))?;
        check_report(&request.pair, &status)?;
        status.bound_transports();
        let (mut pairs, mut left) = (self.lock(), lock(&self.left));
        // After a partition, TCP still delivers a report on a connection that the member gave up.
        if left.contains(&status.id) {
            return Ok(None);
        }
        if request.leaving {
            left.truncate(LEFT_MEMBERS - 1);
            left.push_front(status.id.clone());
        }
        if !pairs.contains_key(&request.pair) {
            make_room(&mut pairs)?;
        }
        let pair = pairs.entry(request.pair.clone()).or_default();
        if pair.is_over() {
            // The next run of a job has nothing to do with the members of the last one.
            pair.members.retain(|member| member.status.id == status.id);
            (pair.last_takeover, pair.last_primary) = Default::default();
        }
        if let Some(takeover) = request.takeover {
            pair.last_takeover = Some(takeover);
        }
        if status.role() == Role::Primary {
            pair.last_primary.clone_from(&status);
        } else if status.id == pair.last_primary.id
            && status.known_conditions().contains(&Condition::Finished)
        {
            // The owner of a program knows that only after it has given the region up.
            pair.last_primary.conditions.clone_from(&status.conditions);
        }
        let id = status.id.clone();
        pair.pause = pair.pause.max(status.pause);
        let was_told = pair.is_stopped || pair.asked == Some(Asking::Stop);
        // A member that was cut off during the stop reports again before it ends. That undoes the
        // stop only if it serves, which one that has been replaced does not.
        let mut known = pair.members.iter().map(|member| &member.status);
        let serves = status.role() == Role::Primary && known.all(|it| it.generation <= status.generation);
        let was_missed = |member: &Member| member.status.id == id && !member.has_stopped;
        let is_late = pair.is_stopped && !serves && pair.members.iter().any(was_missed);
        pair.is_stopped = match request.leaving {
            true => was_told && status.why.is_empty(),
            false => is_late,
        };
        pair.put(Member {
            status,
            first_heard: Instant::now(),
            reported_at: Instant::now(),
            heard: Instant::now(),
            polls: 0,
            line,
            has_stopped: request.leaving,
        });
        pair.changed.notify_waiters();
        Ok((!request.leaving).then(|| Reporter {
            id,
            changed: Arc::clone(&pair.changed),
        }))
    }

    /// The current request to a member, and the newest state that another member has.
    fn answer(&self, name: &str, id: &[u8]) -> ReportMemberResponse {
        let listening_ms = Some(self.listening_ms());
        let pairs = self.lock();
        let Some(pair) = pairs.get(name) else {
            return ReportMemberResponse {
                backups: Some(0),
                listening_ms,
                ..ReportMemberResponse::default()
            };
        };
        let me = pair.members.iter().find(|member| member.status.id == id);
        let others = pair.members.iter().filter(|member| member.status.id != id);
        let newest = others
            .filter(|member| member.is_present())
            .filter_map(|member| Some((member.status.held.as_ref()?, &member.status.address)))
            .max_by_key(|(held, _)| age(held));
        let follows = |it: &&Member| it.status.id != id && it.status.why.is_empty();
        let backups = pair.in_state(MemberState::Backup).filter(follows).count();
        ReportMemberResponse {
            backups: backups.try_into().ok(),
            pause: pair.pause,
            newest: newest.map(|(held, _)| held.clone()),
            newest_address: newest.map(|(_, address)| address.clone()).unwrap_or_default(),
            listening_ms,
            ..me.map(|me| pair.orders_for(me)).unwrap_or_default()
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Pair>> {
        lock(&self.pairs)
    }
}

impl Pair {
    fn put(&mut self, new: Member) {
        let known = self
            .members
            .iter_mut()
            .find(|member| member.status.id == new.status.id);
        if let Some(member) = known {
            let (polls, first_heard) = (member.polls, member.first_heard);
            *member = Member {
                polls,
                first_heard,
                ..new
            };
            return;
        }
        if self.members.len() >= limits::MEMBERS_PER_PAIR {
            let quietest = (0..self.members.len()).min_by_key(|&at| self.members[at].heard);
            quietest.map(|at| self.members.swap_remove(at));
        }
        self.members.push(new);
    }

    /// What a member of this pair does, or how it ended.
    fn state(&self, member: &Member) -> MemberState {
        match member.state() {
            MemberState::Primary if self.members.iter().any(|other| other.has_replaced(member)) => {
                MemberState::Fenced
            }
            state => state,
        }
    }

    fn in_state(&self, state: MemberState) -> impl Iterator<Item = &Member> {
        let members = self.members.iter();
        members.filter(move |member| self.state(member) == state)
    }

    fn status(&self, name: &str) -> PairStatus {
        let members = self.members.iter().map(|member| (self.state(member), member));
        let mut members: Vec<_> = members.collect();
        members.sort_by_key(|(state, _)| *state);
        let shown = members
            .iter()
            .map(|(state, member)| member.shown(*state, &self.members));
        let has_part =
            |member: &MemberStatus| matches!(member.state(), MemberState::Primary | MemberState::Backup);
        let (members, others) = shown.partition(has_part);
        PairStatus {
            name: name.to_owned(),
            members,
            last_takeover: self.last_takeover.clone(),
            others,
            paused: self.is_paused(),
            stopped: self.is_stopped && self.living().next().is_none(),
        }
    }

    /// Drops members that ended long ago, and ended members whose address a newer member uses.
    fn forget_ended(&mut self) {
        let is_served = self.in_state(MemberState::Primary).next().is_some();
        let members = self.members.iter();
        let kept = members.map(|member| member.is_kept(is_served) && !self.was_started_again(member));
        let mut kept: Vec<_> = kept.collect();
        // A reboot ends members cleanly, too. Without its last member the pair would be forgotten,
        // and nothing would say that it is down.
        let last = (0..kept.len()).max_by_key(|&at| self.members[at].heard);
        if let Some(last) = last.filter(|_| !self.is_stopped && !kept.contains(&true)) {
            kept[last] = self.members[last].heard.elapsed() < limits::MEMBER_LOST;
        }
        let mut kept = kept.into_iter();
        self.members.retain(|_| kept.next().unwrap_or(true));
    }

    fn was_started_again(&self, member: &Member) -> bool {
        let has_ended = matches!(member.state(), MemberState::Gone | MemberState::Stopped);
        let is_its_successor =
            |other: &Member| other.status.address == member.status.address && other.heard > member.heard;
        has_ended && self.members.iter().any(is_its_successor)
    }

    /// Whether another pair may take its place.
    fn has_ended(&self) -> bool {
        let has_ended =
            |member: &Member| member.polls == 0 && member.heard.elapsed() >= limits::MEMBER_SILENT;
        self.members.iter().all(has_ended) && self.asked.is_none()
    }
}

/// A long poll in progress. Until it ends, its member counts as present. Its end counts as a sign
/// of life.
struct Poll<'a> {
    pairs: &'a Pairs,
    name: &'a str,
    id: &'a [u8],
}

impl<'a> Poll<'a> {
    /// `None` if the member has too many long polls already, or is gone.
    fn begin(pairs: &'a Pairs, name: &'a str, id: &'a [u8]) -> Option<Self> {
        let mut begun = false;
        let change = |member: &mut Member| {
            begun = member.polls < POLLS_PER_MEMBER;
            member.polls += u32::from(begun);
        };
        change_member(pairs, name, id, change);
        begun.then_some(Self { pairs, name, id })
    }
}

/// Changes a member, if it is known.
fn change_member(pairs: &Pairs, name: &str, id: &[u8], change: impl FnOnce(&mut Member)) {
    let mut pairs = pairs.lock();
    let pair = pairs.get_mut(name);
    if let Some(member) = pair.and_then(|pair| pair.members.iter_mut().find(|member| member.status.id == id))
    {
        change(member);
    }
}

impl Drop for Poll<'_> {
    fn drop(&mut self) {
        change_member(self.pairs, self.name, self.id, |member| {
            member.polls = member.polls.saturating_sub(1);
            member.heard = Instant::now();
        });
    }
}

/// Sorts states from the oldest to the newest. Within a generation, the primary's state is the
/// newest: it has everything that was acknowledged, whatever a backup has read.
fn age(held: &HeldState) -> (u64, bool, u64) {
    (held.generation, held.served, held.sequence)
}

/// Drops members that need not be shown any more, and pairs without members.
fn forget_ended(pairs: &mut BTreeMap<String, Pair>) {
    pairs.retain(|_, pair| {
        pair.forget_ended();
        !pair.members.is_empty() || pair.asked.is_some()
    });
}

/// Makes room for one more pair. If necessary, drops a pair whose members have all ended.
fn make_room(pairs: &mut BTreeMap<String, Pair>) -> Result<(), ControlError> {
    if pairs.len() < limits::PAIRS {
        return Ok(());
    }
    forget_ended(pairs);
    if pairs.len() < limits::PAIRS {
        return Ok(());
    }
    let last_heard = |pair: &Pair| pair.members.iter().map(|member| member.heard).max();
    let ended = pairs.iter().filter(|(_, pair)| pair.has_ended());
    let oldest = ended.min_by_key(|(_, pair)| last_heard(pair));
    let Some(name) = oldest.map(|(name, _)| name.clone()) else {
        let message = format!("{} pairs report already, which is the limit", limits::PAIRS);
        return Err(ControlError::new(ErrorCode::Limit, message));
    };
    pairs.remove(&name);
    Ok(())
}

fn check_report(pair: &str, status: &MemberStatus) -> Result<(), ControlError> {
    if pair.is_empty() || pair.len() > limits::NAME_BYTES {
        return Err(invalid(format!(
            "a pair's name has 1 to {} bytes, not {}",
            limits::NAME_BYTES,
            pair.len()
        )));
    }
    if status.id.len() != 16 {
        return Err(invalid(format!(
            "a member's id has 16 bytes, not {}",
            status.id.len()
        )));
    }
    crate::label::check_within(limits::MISSING_BYTES, "what a member lacks", &status.missing)?;
    crate::label::check_within(limits::MISSING_BYTES, "why a member stopped", &status.why)?;
    crate::label::check_within(limits::MISSING_BYTES, "a member's warning", &status.warning)?;
    crate::label::check_within(limits::BOOT_ID_BYTES, "a member's boot id", &status.boot_id)?;
    crate::label::check_within(limits::HOST_NAME_BYTES, "a member's host name", &status.host_name)?;
    if let Some(restarted) = &status.restarted {
        crate::label::check_within(limits::MISSING_BYTES, "why a restart failed", &restarted.failure)?;
    }
    let is_address = |it: &String| it.parse::<std::net::IpAddr>().is_ok();
    let addresses = &status.service_addresses;
    if addresses.len() > outlive_proto::MOST_SERVICE_ADDRESSES || !addresses.iter().all(is_address) {
        return Err(invalid(format!(
            "a service has at most {} addresses, and each is an IP address",
            outlive_proto::MOST_SERVICE_ADDRESSES
        )));
    }
    if let Some(build) = &status.build {
        crate::label::check_within(limits::VERSION_BYTES, "a member's version", &build.version)?;
    }
    if let Some(clients) = &status.clients {
        crate::label::check_within(limits::HOST_NAME_BYTES, "where a member listens", &clients.listen)?;
        crate::label::check("the address of a member's sentinel", &clients.sentinel)?;
        let digests = [&clients.password, &clients.arguments, &clients.issuer];
        if digests.iter().any(|digest| digest.len() > limits::DIGEST_BYTES) {
            return Err(invalid(format!(
                "a digest has at most {} bytes",
                limits::DIGEST_BYTES
            )));
        }
    }
    let reached = status.reached.as_ref().map_or(&[][..], |reached| &reached.units);
    if reached.len() > MAX_MEMBERS || reached.iter().any(|unit| unit.len() != size_of::<UnitId>()) {
        return Err(invalid(format!(
            "a member reaches at most {MAX_MEMBERS} units, whose ids have 16 bytes"
        )));
    }
    if status
        .conditions
        .as_ref()
        .is_some_and(|it| it.held.len() > CONDITIONS)
    {
        return Err(invalid(format!("a member has at most {CONDITIONS} conditions")));
    }
    let missed = &status.missed;
    let bytes: usize = missed.iter().map(String::len).sum();
    if missed.len() > outlive_proto::PROBED_ADDRESSES || bytes > limits::MISSED_BYTES {
        return Err(invalid(format!(
            "a member misses at most {} addresses, of {} bytes in all",
            outlive_proto::PROBED_ADDRESSES,
            limits::MISSED_BYTES
        )));
    }
    status.ledger.as_ref().map_or(Ok(()), check_ledger)?;
    crate::label::check("a member's address", &status.address)
}

fn check_ledger(ledger: &Ledger) -> Result<(), ControlError> {
    if ledger.timers.len().max(ledger.consumers.len()) > LEDGER_ENTRIES {
        return Err(invalid(format!(
            "a member lists at most {LEDGER_ENTRIES} timers, and as many consumers"
        )));
    }
    let timers = ledger.timers.iter().flat_map(|it| [&it.name, it.error()]);
    let consumers = ledger.consumers.iter().flat_map(|it| [&it.name, it.error()]);
    let check = |text| crate::label::check_within(LEDGER_TEXT_BYTES, "a name or error in a ledger", text);
    timers.chain(consumers).try_for_each(check)
}

#[cfg(test)]
mod tests;
