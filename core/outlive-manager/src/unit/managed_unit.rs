//! One of the manager's units: the connection to it, its catalog, and what is live there.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Duration;

use outlive_audit::Audit;
use outlive_fabric::RegionId;
use outlive_layout::UnitId;
use outlive_layout::catalog::{Record, UnitEntry};
use outlive_proto::v1::{Build, DataTls, ErrorCode, GrowResponse, Level};
use outlive_proto::{ControlError, UnitClient, formats};
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::Instant;

use crate::catalog::{Catalog, CatalogWriter, Change, CommitError};
use crate::limits;
use crate::locks::lock;
use crate::unit::link::{Loss, UnitLink};
use crate::unit::live::Live;
use crate::unit::probes::Probes;
use crate::unit::region_table::RegionTable;

/// A unit that this manager controls.
#[derive(Debug)]
pub(crate) struct ManagedUnit {
    /// Connects to the unit's admin service.
    pub(crate) client: UnitClient,
    /// Proves to the unit that this manager may program it.
    pub(crate) proof: Vec<u8>,
    /// Tells the unit this manager from others.
    pub(crate) instance: uuid::Uuid,
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) live: Live,
    /// Held while the catalog's list of other units' names is compared and corrected.
    pub(crate) name_list: tokio::sync::Mutex<()>,
    /// The regions of all units.
    pub(crate) regions: Arc<RegionTable>,
    pub(crate) audit: Audit,
    link: watch::Sender<Link>,
    /// What all units know about this one. Its id is zero until the manager has attached to it.
    entry: RwLock<UnitEntry>,
    /// The unit whose catalog this is: the last one that answered at the address.
    found: RwLock<UnitId>,
    /// The format level of that unit. During an attach, the catalog can be another unit's already.
    format_level: AtomicU32,
    /// Whether that unit grows by itself.
    grows: AtomicBool,
    /// The task that keeps the manager attached.
    task: Mutex<Option<AbortHandle>>,
}

/// The state of the connection to the unit.
#[derive(Clone, Debug)]
enum Link {
    /// The manager is trying to attach again.
    Unreachable {
        since: Instant,
        why: String,
        /// The unit answers, but its medium failed. Waiting does not help; restarting the unit
        /// does.
        medium_failed: bool,
    },
    /// Attached.
    Up(Arc<Attachment>),
    /// Final: another manager is active, or this one was stopped.
    Ended(ControlError),
}

/// One attachment to the unit. Everything in it is valid only for its manager generation.
#[derive(Debug)]
pub(crate) struct Attachment {
    pub(crate) unit: UnitLink,
    pub(crate) unit_id: Vec<u8>,
    pub(crate) build: Build,
    pub(crate) incarnation: u64,
    pub(crate) data_address: String,
    /// The zone with which the unit was started, if any.
    pub(crate) zone: Option<String>,
    /// Whether data connections are encrypted; the next field is the unit's certificate for that.
    pub(crate) data_tls: DataTls,
    pub(crate) data_certificate: Vec<u8>,
    pub(crate) strongest: Level,
    /// Whether RDMA clients may read pinned memory in front of the medium.
    pub(crate) has_rdma_memory: bool,
    /// Whether the medium had never had a manager when the unit's process opened it.
    pub(crate) has_new_medium: bool,
    pub(crate) catalog_region: RegionId,
    pub(crate) catalog_len: u64,
    pub(crate) since: Instant,
    /// The identities with standby tickets from before this attachment.
    pub(crate) ticket_holders: Vec<String>,
    pub(crate) writer: CatalogWriter,
    pub(crate) loss: Loss,
    pub(crate) probes: Probes,
    /// `None` if the unit does not grow by itself.
    pub(crate) growth: Option<UnitGrowth>,
}

impl Attachment {
    /// Returns the result of a call to the unit. If it shows that the attachment cannot be used any
    /// more, ends the attachment.
    pub(crate) fn checked<T>(&self, result: Result<T, ControlError>) -> Result<T, ControlError> {
        if let Err(error) = &result
            && matches!(error.code, ErrorCode::UnitUnreachable | ErrorCode::Superseded)
        {
            self.loss.report(error.clone());
        }
        result
    }

    pub(crate) fn manager_generation(&self) -> u64 {
        self.unit.manager_generation()
    }

    /// As [`ManagedUnit::commit`], for a change that other units can make up for: does not wait for
    /// a lost unit to come back.
    ///
    /// # Errors
    /// As there. After `UNIT_UNREACHABLE` the outcome is unknown.
    pub(crate) async fn try_commit(&self, change: impl Into<Change>) -> Result<(), ControlError> {
        self.write(change.into()).await?
    }

    /// Ends when the change is durable or refused, or when the attachment is lost. The outer error
    /// says why the outcome is unknown.
    async fn write(&self, change: Change) -> Result<Result<(), ControlError>, ControlError> {
        let why = tokio::select! {
            biased;
            outcome = self.writer.commit(change) => match outcome {
                Ok(()) => return Ok(Ok(())),
                Err(CommitError::Refused(error)) => return Ok(Err(error)),
                Err(CommitError::Unknown(why)) => why,
            },
            why = self.loss.wait() => why.message,
        };
        let error = ControlError::new(ErrorCode::UnitUnreachable, why);
        self.loss.report(error.clone());
        Err(error)
    }
}

impl ManagedUnit {
    /// A unit that the manager has not attached to yet.
    pub(crate) fn new(
        (client, proof): (UnitClient, Vec<u8>),
        entry: UnitEntry,
        catalog: Catalog,
        regions: Arc<RegionTable>,
        audit: Audit,
    ) -> Self {
        Self {
            client,
            proof,
            instance: uuid::Uuid::new_v4(),
            entry: RwLock::new(entry),
            found: RwLock::default(),
            format_level: AtomicU32::new(formats::OLDEST),
            grows: AtomicBool::new(false),
            task: Mutex::default(),
            catalog: Arc::new(catalog),
            live: Live::default(),
            name_list: tokio::sync::Mutex::default(),
            regions,
            audit,
            link: watch::Sender::new(Link::Unreachable {
                since: Instant::now(),
                why: "not attached yet".into(),
                medium_failed: false,
            }),
        }
    }

    /// What all units know about this one.
    pub(crate) fn entry(&self) -> UnitEntry {
        self.entry.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn set_entry(&self, entry: UnitEntry) {
        *self.entry.write().unwrap_or_else(PoisonError::into_inner) = entry;
    }

    /// The unit's identity, by which regions name their members.
    pub(crate) fn id(&self) -> UnitId {
        self.entry.read().unwrap_or_else(PoisonError::into_inner).unit
    }

    /// The unit that answers at this unit's address, or was the last one to do so, if it is another
    /// one. Its catalog says nothing about this manager's regions.
    pub(crate) fn foreign_unit(&self) -> Option<UnitId> {
        let found = *self.found.read().unwrap_or_else(PoisonError::into_inner);
        Some(found).filter(|found| *found != UnitId::default() && *found != self.id())
    }

    /// The format level that the unit has recorded; the oldest if it is unread or foreign.
    pub(crate) fn format_level(&self) -> u32 {
        let id = self.id();
        let found = self.found.read().unwrap_or_else(PoisonError::into_inner);
        if *found == id {
            self.format_level.load(Ordering::SeqCst)
        } else {
            formats::OLDEST
        }
    }

    /// Records a format level, unless the unit has it. The medium is marked first, so that an older
    /// build never reads the catalog's record, which it would take for damage.
    ///
    /// # Errors
    /// Errors of the unit. One that does not support the level loses its attachment.
    pub(crate) async fn raise_format(&self, level: u32) -> Result<(), ControlError> {
        let attachment = self.presence().await?;
        if self.format_level() >= level {
            return Ok(());
        }
        let supported = attachment.build.check_supports(level, "this unit");
        supported.inspect_err(|why| attachment.loss.report(why.clone()))?;
        attachment.checked(attachment.unit.raise_format(level).await)?;
        attachment.try_commit(Record::FormatRaised { level }).await?;
        self.format_level.fetch_max(level, Ordering::SeqCst);
        Ok(())
    }

    /// Whether this manager has read from the unit which regions it holds.
    pub(crate) fn has_been_read(&self) -> bool {
        self.catalog.is_known() && self.foreign_unit().is_none()
    }

    /// The current attachment to the unit itself, and not to a [foreign unit](Self::foreign_unit).
    pub(crate) fn present(&self) -> Option<Arc<Attachment>> {
        self.attached()
            .filter(|attachment| attachment.unit_id == self.id())
    }

    /// As [`present`](Self::present), unless the attachment has just been lost. While there is one,
    /// the catalog in memory is what the unit has.
    pub(crate) fn in_reach(&self) -> Option<Arc<Attachment>> {
        self.present().filter(|attachment| !attachment.loss.is_reported())
    }

    /// Remembers the task that keeps the manager attached, and ends the one before.
    pub(crate) fn set_task(&self, task: Option<AbortHandle>) {
        let mut kept = lock(&self.task);
        if let Some(before) = std::mem::replace(&mut *kept, task) {
            before.abort();
        }
    }

    /// Why the unit cannot be reached, and for how long; `None` while it can.
    pub(crate) fn outage(&self) -> Option<(String, Duration)> {
        match &*self.link.borrow() {
            Link::Up(_) => None,
            Link::Unreachable { since, why, .. } => Some((why.clone(), since.elapsed())),
            Link::Ended(why) => Some((why.message.clone(), Duration::ZERO)),
        }
    }

    /// Whether the unit refuses the manager because its medium has failed.
    pub(crate) fn has_failed(&self) -> bool {
        matches!(
            *self.link.borrow(),
            Link::Unreachable {
                medium_failed: true,
                ..
            }
        )
    }

    /// The current attachment. Waits, for a bounded time, for a unit that is unreachable.
    ///
    /// # Errors
    /// `UNIT_UNREACHABLE` after that time; `MEDIA_FAILED` as soon as an attempt to attach has
    /// reported it; `SUPERSEDED` once another manager is active.
    pub(crate) async fn attachment(&self) -> Result<Arc<Attachment>, ControlError> {
        let mut link = self.link.subscribe();
        let has_failed = matches!(
            *link.borrow_and_update(),
            Link::Unreachable {
                medium_failed: true,
                ..
            }
        );
        if has_failed {
            // The unit may have been restarted since, so wait for the next attempt to attach.
            drop(tokio::time::timeout(limits::UNIT_AWAY, link.changed()).await);
        }
        let settled = link.wait_for(|link| {
            !matches!(
                link,
                Link::Unreachable {
                    medium_failed: false,
                    ..
                }
            )
        });
        drop(tokio::time::timeout(limits::UNIT_AWAY, settled).await);
        match &*self.link.borrow() {
            Link::Up(attachment) => Ok(Arc::clone(attachment)),
            Link::Ended(error) => Err(error.clone()),
            Link::Unreachable {
                why,
                medium_failed: true,
                ..
            } => Err(ControlError::new(ErrorCode::MediaFailed, why.clone())),
            Link::Unreachable { since, why, .. } => {
                let message = format!("{why}; tried again for {} ms so far", since.elapsed().as_millis());
                Err(ControlError::new(ErrorCode::UnitUnreachable, message))
            }
        }
    }

    /// As [`attachment`](Self::attachment), but only to the unit itself.
    ///
    /// # Errors
    /// Also `UNIT_UNREACHABLE` while a [foreign unit](Self::foreign_unit) answers.
    pub(crate) async fn presence(&self) -> Result<Arc<Attachment>, ControlError> {
        let attachment = self.attachment().await?;
        if attachment.unit_id == self.id() {
            return Ok(attachment);
        }
        let message = "another unit answers at its address";
        Err(ControlError::new(ErrorCode::UnitUnreachable, message))
    }

    /// The current attachment, without waiting.
    pub(crate) fn attached(&self) -> Option<Arc<Attachment>> {
        match &*self.link.borrow() {
            Link::Up(attachment) => Some(Arc::clone(attachment)),
            Link::Unreachable { .. } | Link::Ended(_) => None,
        }
    }

    /// Whether the unit grows by itself, or did so before it became unreachable.
    pub(crate) fn grows(&self) -> bool {
        self.grows.load(Ordering::SeqCst)
    }

    /// The unit's incarnation; 0 while it is unreachable.
    pub(crate) fn incarnation(&self) -> u64 {
        self.attached().map_or(0, |attachment| attachment.incarnation)
    }

    pub(crate) fn set_unreachable(&self, why: &ControlError) {
        self.set_link(Link::Unreachable {
            since: Instant::now(),
            why: why.message.clone(),
            medium_failed: why.code == ErrorCode::MediaFailed,
        });
    }

    /// Records why the last attempt to attach failed.
    pub(crate) fn set_still_unreachable(&self, reason: String, failed: bool) {
        self.link.send_modify(|link| {
            if let Link::Unreachable {
                why, medium_failed, ..
            } = link
            {
                *why = reason;
                *medium_failed = failed;
            }
        });
    }

    pub(crate) fn set_up(&self, attachment: Arc<Attachment>) {
        let found = attachment.unit_id.as_slice().try_into().unwrap_or_default();
        let mut known = self.found.write().unwrap_or_else(PoisonError::into_inner);
        *known = found;
        self.format_level
            .store(self.catalog.format_level(), Ordering::SeqCst);
        self.grows.store(attachment.growth.is_some(), Ordering::SeqCst);
        drop(known);
        self.set_link(Link::Up(attachment));
    }

    pub(crate) fn set_ended(&self, why: ControlError) {
        self.set_link(Link::Ended(why));
    }

    /// Changes the link, unless it has ended, which is final.
    fn set_link(&self, new: Link) {
        self.link.send_if_modified(|link| {
            let is_open = !matches!(link, Link::Ended(_));
            if is_open {
                *link = new;
            }
            is_open
        });
    }

    /// Makes a change durable in the catalog, and only then visible. If the outcome is unknown,
    /// waits until the catalog has been recovered, and reports success only if the change is found
    /// there.
    ///
    /// # Errors
    /// `LIMIT` when the catalog has no room; `UNIT_UNREACHABLE` when the change was not made, or
    /// when the unit stayed unreachable and the outcome remains unknown.
    pub(crate) async fn commit(
        &self,
        attachment: &Attachment,
        change: impl Into<Change>,
    ) -> Result<(), ControlError> {
        let change = change.into();
        let error = match attachment.write(change.clone()).await {
            Ok(outcome) => return outcome,
            Err(unknown) => unknown,
        };
        let recovered = self
            .attachment_after(attachment.manager_generation())
            .await
            .map_err(|outage| {
                let message = format!(
                    "{}; whether the change was made is unknown: look again",
                    outage.message
                );
                ControlError { message, ..outage }
            })?;
        if self.catalog.reflects(&change) {
            tracing::info!(
                generation = recovered.manager_generation(),
                "a change whose outcome was unknown was found in the recovered catalog"
            );
            return Ok(());
        }
        let message = format!("{}; the change was not made: try again", error.message);
        Err(ControlError::new(ErrorCode::UnitUnreachable, message))
    }

    /// Waits for an attachment newer than `manager_generation`.
    async fn attachment_after(&self, manager_generation: u64) -> Result<Arc<Attachment>, ControlError> {
        let mut link = self.link.subscribe();
        let is_newer = |link: &Link| match link {
            Link::Up(attachment) => attachment.manager_generation() > manager_generation,
            Link::Ended(_) => true,
            Link::Unreachable { medium_failed, .. } => *medium_failed,
        };
        let bound: Duration = limits::UNIT_AWAY;
        drop(tokio::time::timeout(bound, link.wait_for(is_newer)).await);
        match &*self.link.borrow() {
            Link::Up(attachment) if attachment.manager_generation() > manager_generation => {
                Ok(Arc::clone(attachment))
            }
            Link::Ended(error) => Err(error.clone()),
            Link::Unreachable {
                why,
                medium_failed: true,
                ..
            } => Err(ControlError::new(ErrorCode::MediaFailed, why.clone())),
            Link::Up(_) | Link::Unreachable { .. } => {
                let message = format!("the unit did not come back within {} s", bound.as_secs());
                Err(ControlError::new(ErrorCode::UnitUnreachable, message))
            }
        }
    }
}

/// What the manager knows of a unit that grows by itself.
#[derive(Debug)]
pub(crate) struct UnitGrowth {
    /// As the unit said last. Other files on its disk change that.
    pub(super) growable_bytes: AtomicU64,
    /// Free bytes that the unit has given back and cannot get again, as it said last.
    pub(super) shortfall_bytes: AtomicU64,
    /// Held during a reservation, so that no other takes the space for which the unit has grown.
    /// Also held while the unit trims free space. It stays true if that call got no answer.
    pub(super) turn: tokio::sync::Mutex<bool>,
}

impl UnitGrowth {
    pub(crate) fn new(growable_bytes: u64) -> Self {
        Self {
            growable_bytes: growable_bytes.into(),
            shortfall_bytes: AtomicU64::new(0),
            turn: tokio::sync::Mutex::default(),
        }
    }

    pub(super) fn update(&self, answer: &GrowResponse) {
        self.growable_bytes
            .store(answer.growable_bytes, Ordering::Relaxed);
        self.shortfall_bytes
            .store(answer.shortfall_bytes, Ordering::Relaxed);
    }
}
