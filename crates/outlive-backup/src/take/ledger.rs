//! The group commit. Each region's thread *publishes* its head here, and one commit stores them
//! all. No region waits for a commit, and a commit waits only briefly for a region.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use tokio::sync::Semaphore;

use super::admission::Origin;
use super::clock::Clock;
use super::report::Report;
use super::sweep::{Drafts, Sweep, Swept};
use super::{Event, Plan, Summary, common_time, millis};
use crate::format::commit::{Heads, SITE, State};
use crate::format::pauses::Pauses;
use crate::format::{Head, Id};
use crate::store::heads;
use crate::store::log::{Log, Occasion};
use crate::store::outbox::Outbox;
use crate::store::uploads::Uploads;
use crate::{Error, Result, Store, lock, now_ms};

/// While nothing changes, a commit records just that: in a folder, and where requests cost money.
const IDLE_EVERY: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(25));
/// How long a commit waits for the regions that have announced news.
const GATHER: Duration = Duration::from_millis(250);
/// Heads without news go into a commit after this time for each region, which bounds their share
/// of the traffic.
const QUIET_HEAD: Duration = Duration::from_millis(30);
/// Regions that copy a large snapshot at one time. Each holds two stripes in memory.
const LARGE_COPIES: usize = 4;

/// The right to write to a store, until a commit fails.
pub(super) struct Ledger<'a> {
    pub(super) plan: &'a Plan<'a>,
    pub(super) report: &'a Report,
    /// When the store was claimed.
    pub(super) began_ms: u64,
    /// It is abandoned at a [failure](Self::fail).
    pub(super) store: Store,
    pub(super) outbox: Arc<Outbox>,
    pub(super) large_copies: Semaphore,
    /// The thread that calls [`tend`](Self::tend).
    pub(super) committer: Thread,
    /// With the next object's id at its last commit. Locked before the book.
    log: Mutex<(Log, Id)>,
    book: Mutex<Book>,
    failure: Mutex<Option<Error>>,
}

struct Book {
    accounts: BTreeMap<String, Account>,
    /// The names that have a region.
    present: usize,
    /// When the last commit was called for, and when the last one with all heads began.
    committed: Instant,
    refreshed: Instant,
    /// When regions are called on to publish for the next commit. Counting the interval from then
    /// keeps the time of their uploads from lengthening it.
    called: Option<Instant>,
    /// When the first news since the last commit were published.
    news_since: Option<Instant>,
    /// Whether a region has been read since.
    is_alive: bool,
    /// The time up to which a single run tries to read all regions.
    aim_ms: u64,
}

/// What was last published under one name.
#[derive(Default)]
struct Account {
    head: Arc<Head>,
    drafts: Arc<Drafts>,
    has_news: bool,
    is_awaited: bool,
    stage: Stage,
    /// A damaged object that further commits would build on.
    damage: Option<(Id, String)>,
}

/// How far the thread of a name has come.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Stage {
    #[default]
    Absent,
    Behind,
    /// It has caught up once, or has failed to.
    Read,
}

impl<'a> Ledger<'a> {
    /// Fences the store's last writer, and goes on where that one was.
    pub(super) fn claim(plan: &'a Plan<'a>, report: &'a Report) -> Result<Self> {
        let origin = Origin::of(plan)?;
        Clock::checked(plan)?;
        report.learn_settings(plan);
        let is_first = !report.facts().has_claimed;
        let admit = |state: &mut State| {
            plan.admit(state, &origin, is_first)?;
            if plan.is_site() && is_first {
                state.schedule.declared_ms = plan.max_age.map(millis).or(state.schedule.declared_ms);
                if !report.follows {
                    state.schedule.note_run(now_ms());
                }
            }
            Ok(())
        };
        let log = Log::claim(plan.store, admit, |has_written| plan.may_begin(has_written))?;
        let state = log.state();
        report.facts().max_age = state.schedule.max_age().filter(|_| !report.follows);
        report.committed(&state.heads);
        let store = plan.store.branch().with_loose(state.loose.clone());
        let outbox = Outbox::new(&store, state.format, log.number());
        let accounts = state.heads.iter().map(|(name, head)| {
            let stage = if name == plan.name() {
                Stage::Behind
            } else {
                Stage::Absent
            };
            (
                name.clone(),
                Account {
                    head: Arc::clone(head),
                    stage,
                    ..Account::default()
                },
            )
        });
        let book = Book {
            accounts: accounts.collect(),
            present: 1,
            committed: store.now(),
            refreshed: store.now(),
            called: None,
            news_since: None,
            is_alive: false,
            aim_ms: 0,
        };
        Ok(Self {
            plan,
            report,
            began_ms: now_ms(),
            store,
            log: (log, outbox.next_id()).into(),
            outbox,
            large_copies: Semaphore::new(LARGE_COPIES),
            committer: thread::current(),
            book: book.into(),
            failure: None.into(),
        })
    }

    /// Ends all work. Returns the error with which threads leave.
    pub(super) fn fail(&self, error: Error) -> Error {
        if !matches!(error, Error::Interrupted) {
            lock(&self.failure).get_or_insert(error);
        }
        self.store.abandon();
        Error::Interrupted
    }

    /// The first failure, or else the `result` of the work.
    pub(super) fn explain<T>(&self, result: Result<T>) -> Result<T> {
        lock(&self.failure).take().map_or(result, Err)
    }

    /// The published heads.
    pub(super) fn heads(&self) -> Heads {
        let book = lock(&self.book);
        book.accounts
            .iter()
            .map(|(name, it)| (name.clone(), Arc::clone(&it.head)))
            .collect()
    }

    /// The long pauses until now.
    pub(super) fn pauses(&self) -> Pauses {
        let mut state = lock(&self.log).0.state().clone();
        state.note_pause(now_ms());
        state.pauses
    }

    pub(super) fn head(&self, name: &str) -> Arc<Head> {
        lock(&self.book).account(name).head.clone()
    }

    /// What is committed. The user is told of each region that lacks the summary's time.
    pub(super) fn summary(&self) -> Option<Summary> {
        let state = lock(&self.log).0.state().clone();
        let mut summary = Summary::of(&state.heads)?;
        summary.until_ms = summary.until_ms.max(lock(&self.book).aim_ms);
        let store = self.store.with_loose(state.loose);
        for (name, nearest_ms) in common_time::lacking(&store, &state.heads, summary.until_ms) {
            (self.plan.tell)(name, Event::Lacks(summary.until_ms, nearest_ms));
        }
        Some(summary)
    }

    /// Keeps the summary from naming an earlier time, which may restore the run before.
    pub(super) fn aim_at(&self, at_ms: u64) {
        lock(&self.book).aim_ms = at_ms;
    }

    /// How many names share this process's memory and time.
    pub(super) fn names(&self) -> usize {
        lock(&self.book).present
    }

    pub(super) fn has_caught_up(&self) -> bool {
        lock(&self.book)
            .accounts
            .values()
            .all(|it| it.stage != Stage::Behind)
    }

    pub(super) fn stage(&self, name: &str) -> Stage {
        lock(&self.book)
            .accounts
            .get(name)
            .map_or(Stage::Absent, |it| it.stage)
    }

    pub(super) fn set_stage(&self, name: &str, stage: Stage) {
        let mut book = lock(&self.book);
        let account = book.account(name);
        account.stage = stage;
        if stage == Stage::Absent {
            (account.drafts, account.is_awaited) = Default::default();
        }
        self.committer.unpark();
    }

    /// Takes the names that a site's regions have now, with their times of creation.
    pub(super) fn enlist(&self, names: &BTreeMap<&str, u64>) {
        let mut book = lock(&self.book);
        book.present = names.len();
        let described_ms = book.account(SITE).head.presence.seen_ms;
        for (name, created_ms) in names {
            let Account { head, stage, .. } = book.account(name);
            if *stage == Stage::Absent {
                *stage = Stage::Behind;
            }
            if head.known_ms() == 0 || head.presence.removed_ms.is_some() {
                let presence = &mut Arc::make_mut(head).presence;
                (presence.seen_ms, presence.removed_ms) = (now_ms().min(*created_ms), None);
            }
        }
        for (name, Account { head, has_news, .. }) in &mut book.accounts {
            if name != SITE && !names.contains_key(name.as_str()) && head.presence.removed_ms.is_none() {
                (Arc::make_mut(head).presence.removed_ms, *has_news) = (Some(described_ms), true);
            }
        }
    }

    /// Says that a region has news, and returns when it should publish them. `None` if it has
    /// `answered` that call, and the commit has not begun.
    pub(super) fn announce(&self, name: &str, answered: Option<Instant>) -> Option<Instant> {
        let mut book = lock(&self.book);
        let due = Some(book.committed + self.plan.interval).filter(|due| Some(*due) != answered);
        book.account(name).is_awaited = due.is_some();
        book.called = book.called.or(due.map(|due| due.max(self.store.now())));
        due
    }

    /// Hands a head in for the next commits, and tells it what sweeps have decided meanwhile.
    pub(super) fn publish(&self, head: &mut Head, drafts: Drafts, uploads: &mut Uploads) -> Result<()> {
        uploads.finish()?;
        let mut book = lock(&self.book);
        let account = book.account(&head.name);
        head.expire_before(account.head.kept_from_ms);
        head.checked.clone_from(&account.head.checked);
        head.presence.removed_ms = account.head.presence.removed_ms;
        let has_news = uploads.has_unpublished() || head.has_times() != account.head.has_times();
        (account.head, account.drafts) = (Arc::new(head.clone()), Arc::new(drafts));
        (account.has_news, account.is_awaited) = (account.has_news || has_news, false);
        uploads.release();
        book.is_alive |= head.name != SITE || book.present == 0;
        if has_news {
            book.news_since.get_or_insert(self.store.now());
            self.committer.unpark();
        }
        Ok(())
    }

    /// Stores the packs and makes the commit that are due.
    pub(super) fn tend(&self) -> Result<()> {
        self.outbox.tend()?;
        if self.is_due() {
            self.commit_heads(Occasion::Routine, false)?;
        }
        Ok(())
    }

    fn is_due(&self) -> bool {
        let (book, now) = (lock(&self.book), self.store.now());
        let interval = if self.store.must_stop() {
            Duration::ZERO
        } else {
            self.plan.interval
        };
        let Some(news_since) = book.news_since else {
            // A writer that reads nothing falls silent, so that one which stands by gets its turn.
            return book.is_alive && now >= book.refreshed + self.idle_every().max(interval);
        };
        let due = news_since.max(book.committed + interval);
        now >= due + GATHER || now >= due && book.accounts.values().all(|it| !it.is_awaited)
    }

    fn idle_every(&self) -> Duration {
        self.store.folder().map_or(IDLE_EVERY.1, |_| IDLE_EVERY.0)
    }

    /// Commits all published heads. Returns the work of removing what they do not need.
    pub(super) fn commit(&self, occasion: Occasion) -> Result<Sweep> {
        self.commit_heads(occasion, true)
    }

    fn commit_heads(&self, occasion: Occasion, wants_all: bool) -> Result<Sweep> {
        let (log, stored_below) = &mut *lock(&self.log);
        if self.store.is_abandoned() {
            return Err(Error::Interrupted);
        }
        let (mut book, now) = (lock(&self.book), self.store.now());
        let names = u32::try_from(book.accounts.len()).unwrap_or(u32::MAX);
        let takes_all = wants_all || now >= book.refreshed + (QUIET_HEAD * names).min(IDLE_EVERY.0);
        let (mut heads, mut drafts) = (Heads::new(), Vec::new());
        for (name, account) in &mut book.accounts {
            let unchanged = log
                .state()
                .heads
                .get(name)
                .filter(|_| !takes_all && !account.has_news);
            heads.insert(name.clone(), Arc::clone(unchanged.unwrap_or(&account.head)));
            drafts.push(Arc::clone(&account.drafts));
            (account.has_news, account.is_awaited) = (false, false);
        }
        book.refreshed = if takes_all { now } else { book.refreshed };
        book.committed = book.called.take().map_or(now, |called| called.min(now));
        (book.news_since, book.is_alive) = (None, false);
        let ((unpublished, below), loose) = (self.outbox.unpublished(), self.store.view().loose());
        drop(book);

        let settings = self.report.facts().settings.clone();
        if let Err(error) = log.commit(heads, loose, settings, occasion) {
            let is_emptied =
                matches!(error, Error::Damaged(_)) && heads::are_gone(&self.store).unwrap_or(false);
            let interrupted = self.fail(error);
            if is_emptied {
                self.remove_from(*stored_below)?;
            }
            return Err(interrupted);
        }
        if let Some(error) = log.take_pruning_failure() {
            self.report.undeleted(self.plan, &error);
        }
        *stored_below = below;
        self.report.committed(&log.state().heads);
        Ok(Sweep {
            state: log.state().clone(),
            drafts,
            unpublished,
            below,
        })
    }

    /// In a store that was emptied, the latest objects would pass for half of another backup.
    fn remove_from(&self, first: Id) -> Result<()> {
        let (store, numbers) = (self.plan.store, first.number..self.outbox.next_id().number);
        let objects: Vec<_> = numbers.map(|number| Id { number, ..first }).collect();
        store.wait(store.objects().delete(&objects))
    }

    /// Lets each name's times expire that precede its limit, and all of a name that was removed
    /// before `removed_before_ms`. Returns whether anything has expired.
    pub(super) fn expire(&self, limits: &BTreeMap<String, u64>, removed_before_ms: u64) -> bool {
        let (mut book, mut has_expired) = (lock(&self.book), false);
        book.accounts.retain(|name, Account { head, stage, .. }| {
            let limit = limits.get(name).filter(|limit| **limit > head.kept_from_ms);
            if let Some(limit) = limit {
                Arc::make_mut(head).expire_before(*limit);
            }
            let is_gone =
                *stage == Stage::Absent && head.presence.removed_ms.is_some_and(|ms| ms < removed_before_ms);
            has_expired |= is_gone || limit.is_some();
            !is_gone
        });
        has_expired
    }

    /// Takes a sweep's findings for the next commit.
    pub(super) fn heed(&self, swept: &Swept) {
        let mut book = lock(&self.book);
        for (name, found) in &swept.findings {
            let account = book.account(name);
            let is_news = account.head.checked.damaged != found.checked.damaged;
            Arc::make_mut(&mut account.head)
                .checked
                .clone_from(&found.checked);
            account.damage.clone_from(&found.present);
            account.has_news |= is_news;
            book.news_since = book.news_since.or(is_news.then(|| self.store.now()));
        }
    }

    /// The damage that a sweep has found in a name's present state since the last call.
    pub(super) fn take_damage(&self, name: &str) -> Option<(Id, String)> {
        lock(&self.book).account(name).damage.take()
    }

    /// Stops reporting the commits that regions have lost. No region may publish afterwards.
    pub(super) fn accept_loss(&self) {
        for account in lock(&self.book).accounts.values_mut() {
            Arc::make_mut(&mut account.head)
                .history
                .forget_loss_before(u64::MAX);
        }
    }
}

impl Book {
    fn account(&mut self, name: &str) -> &mut Account {
        self.accounts.entry(name.to_owned()).or_insert_with(|| Account {
            head: Arc::new(Head::named(name)),
            ..Account::default()
        })
    }
}
