//! What operators ask of a pair. Its members learn it with the answers to their reports, and their
//! next reports show that they have obeyed.

use std::sync::Arc;
use std::time::Duration;

use outlive_proto::ControlError;
use outlive_proto::v1::{
    Condition, DirectResponse, ErrorCode, MemberKind, MemberState, MemberStatus, PairOrder, RehomeResponse,
    ReportMemberResponse, RestartOrder, Role, SwitchoverResponse,
};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::member::PRESENT;
use super::rest::REST_MS;
use super::{Member, Pair, Pairs, age, forget_ended, invalid};
use crate::limits;

/// Interval between two looks at a pair that is waited for: silence notifies nobody.
pub(super) const POLL_OWNER: Duration = Duration::from_millis(250);
/// A program must serve for so long before a switchover has arrived. Its host gives it back if it
/// fails within the first 2 s.
const PROGRAM_SETTLES: Duration = Duration::from_millis(2500);
/// Members whose problems a failed switchover names. An error has to fit into a header.
const NAMED_CAUSES: usize = 2;

/// A request in progress. Members are named by their ids.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Asking {
    /// That the primary hands this generation over. One that has had to take the region back, since
    /// its backup is dead, is not asked again. Backups other than `to` stay back, until that has
    /// had its turn.
    HandOver {
        from: Vec<u8>,
        generation: u64,
        to: Option<Vec<u8>>,
    },
    /// That this member writes its state to the region that the unit has now.
    Rehome(Vec<u8>),
    /// That this member restarts its program.
    Restart { by: Vec<u8>, order: RestartOrder },
    /// That all members end.
    Stop,
}

/// How a kind of member ends a switchover.
struct Manner {
    /// The successor must have served for so long.
    settles: Duration,
    /// The old primary becomes no backup. It stays only while it would take the region back.
    old_leaves: bool,
}

impl Manner {
    fn of(kind: MemberKind) -> Self {
        let (settles, old_leaves) = match kind {
            MemberKind::Unspecified | MemberKind::Service | MemberKind::KeyValue => (Duration::ZERO, false),
            MemberKind::Program => (PROGRAM_SETTLES, false),
            MemberKind::Heap => (PROGRAM_SETTLES, true),
        };
        Self { settles, old_leaves }
    }
}

/// Withdraws a request when it is dropped, however the call ends.
pub(super) struct Asked<'a> {
    pairs: &'a Pairs,
    name: &'a str,
    pub(super) asking: Asking,
    changed: Arc<Notify>,
}

impl Drop for Asked<'_> {
    fn drop(&mut self) {
        let mut pairs = self.pairs.lock();
        if let Some(pair) = pairs
            .get_mut(self.name)
            .filter(|pair| Arc::ptr_eq(&pair.changed, &self.changed))
        {
            pair.asked.take_if(|asked| *asked == self.asking);
        }
    }
}

impl Pairs {
    /// Makes the member with the newest state write it to the pair's region, and waits until that
    /// member serves.
    pub(crate) async fn rehome(&self, name: &str, timeout: Duration) -> Result<RehomeResponse, ControlError> {
        let begun = Instant::now();
        let (_asked, member) = self.ask(name, |pair| {
            let member = pair.holder(name)?;
            Ok((Asking::Rehome(member.id.clone()), member))
        })?;
        let mut lacks = String::new();
        let serves = self.until(name, timeout, |pair| {
            let now = pair.and_then(|pair| pair.member(&member.id))?;
            lacks.clone_from(&now.status.missing);
            now.is(Role::Primary).then_some(())
        });
        if serves.await.is_none() {
            let why = if lacks.is_empty() {
                lacks
            } else {
                format!(": {lacks}")
            };
            return Err(timed_out(format!(
                "pair {name:?}: {} was asked to write its state to the region and does not serve after {} ms{why}",
                member.address,
                timeout.as_millis(),
            )));
        }
        Ok(RehomeResponse {
            primary: member.address,
            took_us: micros(begun.elapsed()),
        })
    }

    /// Asks the primary to hand over, and waits until another member reports that it is primary.
    /// `to` names that member, unless it is empty.
    pub(crate) async fn switchover(
        &self,
        name: &str,
        to: &str,
        timeout: Duration,
    ) -> Result<SwitchoverResponse, ControlError> {
        let begun = Instant::now();
        let is_ready = |pair: Option<&Pair>| pair.is_none_or(|it| !it.awaits_replay(to)).then_some(());
        if self.until(name, timeout, is_ready).await.is_none() {
            return Err(timed_out(format!(
                "pair {name:?}: its backup has not caught up within {} ms, so nothing was handed over",
                timeout.as_millis()
            )));
        }
        let left = timeout.saturating_sub(begun.elapsed());
        let is_settled = |pair: Option<&Pair>| pair.is_none_or(|it| !it.awaits_backup(to)).then_some(());
        self.until(name, left.min(PRESENT), is_settled).await;
        let mut ended = Vec::new();
        let (_asked, old) = self.ask(name, |pair| {
            let earlier = pair
                .in_state(MemberState::Gone)
                .chain(pair.in_state(MemberState::Stopped));
            ended.extend(earlier.map(|member| member.status.id.clone()));
            pair.hand_over(name, to)
        })?;
        let manner = Manner::of(old.kind());
        // The member that serves, and since when.
        let mut serving: Option<(String, Instant)> = None;
        let arrives = self.until(name, left, |pair| {
            let may_return = manner.old_leaves
                && pair.is_some_and(|it| it.living().any(|member| member.status.id == old.id));
            if serving.is_some()
                && !may_return
                && pair.is_some_and(|it| it.last_primary.known_conditions().contains(&Condition::Finished))
            {
                return Some(Ok(()));
            }
            let before = serving.take();
            let new = match successor(name, pair, &old, &ended)? {
                Ok(new) => new,
                Err(error) => return Some(Err(error)),
            };
            let since = before
                .filter(|(it, _)| *it == new)
                .map_or_else(Instant::now, |(_, since)| since);
            serving = Some((new, since));
            (since.elapsed() >= manner.settles && !may_return).then_some(Ok(()))
        });
        arrives.await.transpose()?;
        let Some((new_primary, since)) = serving else {
            let starts = |pair: &Pair| {
                pair.in_state(MemberState::Starting)
                    .find(|member| !member.status.why.is_empty())
                    .map(|member| format!("; {}: {}", member.status.address, member.status.why))
            };
            let starting = self.lock().get(name).and_then(starts).unwrap_or_default();
            return Err(timed_out(format!(
                "pair {name:?}: no other member became primary within {} ms after {} was asked to hand over{starting}: see `outlive status {name}`",
                timeout.as_millis(),
                old.address
            )));
        };
        Ok(SwitchoverResponse {
            new_primary,
            old_primary: old.address,
            took_us: micros(since - begun),
        })
    }

    /// Gives an order to all members, and waits until those that report have obeyed it.
    pub(crate) async fn direct(
        &self,
        name: &str,
        order: PairOrder,
        timeout: Duration,
    ) -> Result<DirectResponse, ControlError> {
        self.await_first_reports().await;
        let (_asked, obeyed) = match order {
            PairOrder::Unspecified => {
                return Err(invalid("the request has no order that this manager knows"));
            }
            // Members learn it from their region's purpose.
            PairOrder::Activate => return Ok(DirectResponse::default()),
            PairOrder::Stop => {
                let (asked, living) = self.ask(name, |pair| Ok((Asking::Stop, addresses(pair.living()))))?;
                (Some(asked), living)
            }
            PairOrder::Pause | PairOrder::Resume | PairOrder::ForgetMissing => {
                (None, self.set_pause(name, order)?)
            }
        };
        let mut late = Vec::new();
        let done = self.until(name, timeout, |pair| {
            let Some(pair) = pair else { return Some(Vec::new()) };
            late = addresses(
                pair.living()
                    .filter(|member| order == PairOrder::Stop || member.status.pause != pair.pause),
            );
            let silent = pair
                .silent()
                .filter(|it| order != PairOrder::Stop || !it.has_exited());
            late.is_empty().then(|| addresses(silent))
        });
        let Some(silent) = done.await else {
            return Err(timed_out(format!(
                "pair {name:?}: {} did not obey within {} ms, and may still: see `outlive status {name}`",
                late.join(", "),
                timeout.as_millis()
            )));
        };
        if order == PairOrder::Stop
            && let Some(pair) = self.lock().get_mut(name)
        {
            // The members may have ended before the order.
            pair.is_stopped |= obeyed.is_empty();
        }
        let obeyed = obeyed
            .into_iter()
            .filter(|address| !silent.contains(address))
            .collect();
        Ok(DirectResponse { obeyed, silent })
    }

    /// A manager that has just begun has not heard of all members yet.
    pub(super) async fn await_first_reports(&self) {
        tokio::time::sleep_until(self.since + limits::MEMBERS_REPORT).await;
    }

    /// Begins or ends a pause, if the order says so. Returns the addresses of the living members.
    fn set_pause(&self, name: &str, order: PairOrder) -> Result<Vec<String>, ControlError> {
        let mut pairs = self.lock();
        forget_ended(&mut pairs);
        let pair = pairs.get_mut(name).ok_or_else(|| unknown(name))?;
        if let (PairOrder::Pause, false) | (PairOrder::Resume, true) = (order, pair.is_paused()) {
            pair.pause = pair.pause.wrapping_add(1);
            pair.changed.notify_waiters();
        }
        Ok(addresses(pair.living()))
    }

    /// Begins the request that `choose` makes of the pair as it is.
    pub(super) fn ask<'a, T>(
        &'a self,
        name: &'a str,
        choose: impl FnOnce(&Pair) -> Result<(Asking, T), ControlError>,
    ) -> Result<(Asked<'a>, T), ControlError> {
        let mut pairs = self.lock();
        forget_ended(&mut pairs);
        let pair = pairs.get_mut(name).ok_or_else(|| unknown(name))?;
        let choice = choose(pair);
        // After a switchover or a restart, the program may never get ready.
        let yields = |asked: &Asking| {
            matches!(
                (asked, &choice),
                (
                    Asking::HandOver { .. } | Asking::Restart { .. },
                    Ok((Asking::Stop, _))
                ) | (Asking::Restart { .. }, Ok((Asking::HandOver { .. }, _)))
            )
        };
        if let Some(asked) = pair.asked.as_ref().filter(|asked| !yields(asked)) {
            let what = match asked {
                Asking::HandOver { .. } => "a switchover of",
                Asking::Restart { .. } => "a restart of",
                Asking::Rehome(_) | Asking::Stop => "another request to",
            };
            return Err(invalid(format!(
                "{what} pair {name:?} is in progress: await its end"
            )));
        }
        let (asking, chosen) = choice?;
        pair.asked = Some(asking.clone());
        pair.changed.notify_waiters();
        let changed = Arc::clone(&pair.changed);
        Ok((
            Asked {
                pairs: self,
                name,
                asking,
                changed,
            },
            chosen,
        ))
    }

    /// Waits until `decide` has a result for the pair, which may be gone. `None` after `timeout`.
    pub(super) async fn until<T>(
        &self,
        name: &str,
        timeout: Duration,
        mut decide: impl FnMut(Option<&Pair>) -> Option<T>,
    ) -> Option<T> {
        let end = Instant::now() + timeout.min(limits::SWITCHOVER);
        let changed = self
            .lock()
            .get(name)
            .map(|pair| Arc::clone(&pair.changed))
            .unwrap_or_default();
        loop {
            let notified = changed.notified();
            tokio::pin!(notified);
            notified.as_mut().enable();
            let decided = decide(self.lock().get(name));
            if decided.is_some() || Instant::now() >= end {
                return decided;
            }
            drop(tokio::time::timeout_at(end.min(Instant::now() + POLL_OWNER), notified).await);
        }
    }
}

impl Pair {
    pub(super) fn is_paused(&self) -> bool {
        self.pause % 2 == 1
    }

    /// What a member is to do now.
    pub(super) fn orders_for(&self, me: &Member) -> ReportMemberResponse {
        let mut orders = ReportMemberResponse {
            stay_back: self.must_stay_back(me),
            takeover_delay_ms: self.takeover_delay_ms(me),
            ..ReportMemberResponse::default()
        };
        let mut others = self.living().filter(|other| other.status.id != me.status.id);
        match &self.asked {
            Some(Asking::HandOver { from, generation, to }) => {
                let owns = me.is(Role::Primary) || me.is_unready_owner();
                let is_meant = *from == me.status.id && owns && me.status.generation == *generation;
                let knows = |other: &Member| {
                    !other.is(Role::Backup) || other.status.stays_back == self.must_stay_back(other)
                };
                orders.switchover = is_meant && (to.is_none() || others.all(knows));
            }
            Some(Asking::Rehome(id)) => orders.rehome = *id == me.status.id && !me.status.missing.is_empty(),
            Some(Asking::Restart { by, order }) => {
                let is_done = me.status.restarted.as_ref().is_some_and(|it| it.id == order.id);
                orders.restart = (*by == me.status.id && !is_done).then(|| order.clone());
            }
            // Otherwise a backup would take over.
            Some(Asking::Stop) => {
                orders.stop = !me.is(Role::Primary) || others.all(|other| other.is(Role::Primary))
            }
            // A delay ends when a fitter backup falls silent, which notifies nobody.
            None if orders.takeover_delay_ms > 0 => {}
            None => orders.rest_ms = REST_MS,
        }
        orders
    }

    fn must_stay_back(&self, member: &Member) -> bool {
        match &self.asked {
            Some(Asking::HandOver {
                from, to: Some(to), ..
            }) if self.awaits_chosen() || self.is_paused() => ![from, to].contains(&&member.status.id),
            Some(Asking::Stop) => true,
            _ => self.is_paused(),
        }
    }

    /// Whether a switchover has chosen a backup that lives, and has not lost the region again.
    pub(super) fn awaits_chosen(&self) -> bool {
        let Some(Asking::HandOver {
            generation,
            to: Some(to),
            ..
        }) = &self.asked
        else {
            return false;
        };
        let is_later = |it: &Member| it.status.generation > generation.saturating_add(1);
        self.living().any(|it| it.status.id == *to) && !self.living().any(is_later)
    }

    pub(super) fn living(&self) -> impl Iterator<Item = &Member> {
        let lives = |member: &&Member| !matches!(member.state(), MemberState::Gone | MemberState::Stopped);
        self.members.iter().filter(lives)
    }

    /// The members that may still run, although they do not report.
    fn silent(&self) -> impl Iterator<Item = &Member> {
        let has_successor = |old: &Member| self.members.iter().any(|new| new.succeeds(old));
        self.in_state(MemberState::Gone)
            .filter(move |old| !has_successor(old))
    }

    pub(super) fn member(&self, id: &[u8]) -> Option<&Member> {
        self.members.iter().find(|member| member.status.id == id)
    }

    /// Whether the backup that a switchover needs is still applying the primary's journal.
    fn awaits_replay(&self, to: &str) -> bool {
        let is_meant = |member: &Member| to.is_empty() || member.is_called(to);
        let follows = |member: &Member| {
            let mut primaries = self.in_state(MemberState::Primary);
            primaries.any(|primary| primary.status.generation == member.status.generation)
        };
        !self.in_state(MemberState::Backup).any(is_meant)
            && self
                .in_state(MemberState::Starting)
                .any(|it| is_meant(it) && follows(it))
    }

    /// Whether the backup that a switchover needs is about to be back. After a partition it reports
    /// over its old connections once more, and then makes new ones.
    fn awaits_backup(&self, to: &str) -> bool {
        let is_meant = |member: &&Member| member.is(Role::Backup) && (to.is_empty() || member.is_called(to));
        let meant = || self.members.iter().filter(is_meant);
        meant().any(|it| it.is_present() && !it.is_unready_owner())
            && meant().all(|it| it.state() != MemberState::Backup)
    }

    /// The member that owns the region, also if its program is not ready.
    pub(super) fn owner(&self) -> Option<&Member> {
        let unready = self.members.iter().filter(|member| member.is_unready_owner());
        let owners = self.in_state(MemberState::Primary).chain(unready);
        owners.max_by_key(|member| member.status.generation)
    }

    /// The request for a switchover, and the primary.
    fn hand_over(&self, name: &str, to: &str) -> Result<(Asking, MemberStatus), ControlError> {
        let Some(primary) = self.owner() else {
            let advice = if self.is_paused() {
                "; it is paused, and a backup takes over after `outlive resume`"
            } else {
                ""
            };
            return Err(no_pair(format!(
                "pair {name:?} has no primary that reports: there is nobody to ask{advice}"
            )));
        };
        let backups = || self.in_state(MemberState::Backup);
        let Some(fittest) = backups().min_by_key(|backup| self.doubt(backup)) else {
            return Err(no_pair(format!(
                "pair {name:?} has no backup that reports: start one first"
            )));
        };
        let to = match backups().find(|backup| backup.is_called(to)) {
            _ if to.is_empty() => self.is_paused().then_some(fittest),
            Some(named) => Some(named),
            None if primary.is_called(to) => {
                return Err(invalid(format!(
                    "{} is the primary of pair {name:?} already",
                    primary.status.address
                )));
            }
            None => {
                let all = addresses(backups()).join(", ");
                return Err(invalid(format!(
                    "pair {name:?} has no backup {:?}: it has {all}",
                    crate::names::clipped(to)
                )));
            }
        };
        let asking = Asking::HandOver {
            from: primary.status.id.clone(),
            generation: primary.status.generation,
            to: to.map(|to| to.status.id.clone()),
        };
        Ok((asking, primary.status.clone()))
    }

    /// The member with the newest state in a pair without a primary.
    fn holder(&self, name: &str) -> Result<MemberStatus, ControlError> {
        if let Some(primary) = self.in_state(MemberState::Primary).next() {
            return Err(invalid(format!(
                "pair {name:?} is served by {}: there is nothing to write again",
                primary.status.address
            )));
        }
        let is_waiting = self.in_state(MemberState::Holding).next().is_some();
        // Any present member counts: the one with the newest state may not have looked for the
        // region yet.
        let holders = self.members.iter().filter(|member| member.is_present());
        let newest = holders.max_by_key(|member| member.status.held.as_ref().map(age));
        let newest = newest.filter(|member| is_waiting && member.status.held.is_some());
        newest.map(|member| member.status.clone()).ok_or_else(|| {
            no_pair(format!(
                "no member of pair {name:?} waits with a state: start one with --discard-state to go on from what the unit has"
            ))
        })
    }
}

/// The address of the member that became primary after `old`, or `None` while there is none.
fn successor(
    name: &str,
    pair: Option<&Pair>,
    old: &MemberStatus,
    ended: &[Vec<u8>],
) -> Option<Result<String, ControlError>> {
    let manner = Manner::of(old.kind());
    let may_serve = |it: &Member| !it.has_stopped && (!manner.old_leaves || it.is_present());
    let Some(pair) = pair.filter(|pair| pair.members.iter().any(may_serve)) else {
        let causes = pair.map(|pair| causes(pair, old, ended)).unwrap_or_default();
        let message = format!("every member of pair {name:?} left during the switchover{causes}");
        // Clients show no message with `NoSuchPair`, which is the released code for the others.
        return Some(Err(match old.kind() {
            MemberKind::Heap => timed_out(message),
            _ => no_pair(message),
        }));
    };
    let primaries = pair.in_state(MemberState::Primary).map(|member| &member.status);
    let new = primaries
        .filter(|it| it.generation > old.generation)
        .max_by_key(|it| it.generation)?;
    let address = &new.address;
    let outcome = if new.id == old.id {
        format!("no backup took over and served, so {address} is primary again")
    } else if matches!(&pair.asked, Some(Asking::HandOver { to: Some(to), .. }) if *to != new.id) {
        format!("the chosen backup did not serve, so {address} is primary")
    } else if new.known_conditions().contains(&Condition::HookFailed) {
        format!("{address} is primary, but clients may not find it")
    } else {
        return Some(Ok(address.clone()));
    };
    let causes = causes(pair, old, ended);
    Some(Err(timed_out(format!(
        "pair {name:?}: {outcome}{causes}: see `outlive status {name}`"
    ))))
}

/// The members' problems, without those of members that had `ended` before the switchover.
fn causes(pair: &Pair, old: &MemberStatus, ended: &[Vec<u8>]) -> String {
    let cause = |member: &Member| {
        let MemberStatus {
            id,
            address,
            why,
            warning,
            ..
        } = &member.status;
        let cause = match member.state() {
            _ if ended.contains(id) => return None,
            MemberState::Stopped => why.clone(),
            _ if *id == old.id => return None,
            MemberState::Gone if why.is_empty() => "it has crashed or is cut off".to_owned(),
            MemberState::Gone => format!("it has crashed or is cut off, and {why}"),
            _ if warning.is_empty() => why.clone(),
            _ => warning.clone(),
        };
        (!cause.is_empty()).then(|| format!("; {address}: {cause}"))
    };
    pair.members.iter().filter_map(cause).take(NAMED_CAUSES).collect()
}

fn addresses<'a>(members: impl Iterator<Item = &'a Member>) -> Vec<String> {
    members.map(|member| member.status.address.clone()).collect()
}

/// Random, because a member remembers the id of an order across managers.
pub(super) fn order_id() -> Result<u64, ControlError> {
    getrandom::u64().map(|id| id.max(1)).map_err(|error| {
        let message = format!("the operating system has no randomness for an order: {error}");
        ControlError::new(ErrorCode::Limit, message)
    })
}

pub(super) fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

fn unknown(name: &str) -> ControlError {
    no_pair(format!("no member of a pair {name:?} reports"))
}

pub(super) fn no_pair(message: String) -> ControlError {
    ControlError::new(ErrorCode::NoSuchPair, message)
}

pub(super) fn timed_out(message: String) -> ControlError {
    ControlError::new(ErrorCode::TimedOut, message)
}
