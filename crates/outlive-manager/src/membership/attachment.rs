//! Keeps the manager attached: follows the unit's events, and attaches again after the unit was
//! lost.

use std::collections::HashSet;
use std::sync::Arc;

use outlive_audit::{Act, Entry};
use outlive_fabric::{RegionId, Rights, Terms};
use outlive_layout::UnitId;
use outlive_layout::catalog::Record;
use outlive_proto::v1::region_event::Kind;
use outlive_proto::v1::unit_event::Event;
use outlive_proto::v1::{AttachRequest, AttachResponse, ErrorCode, LiveConnection, UnitEvent};
use outlive_proto::{ControlError, UnitEvents, with_causes};
use tokio::time::Instant;
use tokio_stream::StreamExt;

use crate::access::rights::{MayStay, Sight};
use crate::catalog::{Catalog, CatalogWriter, CommitError, Recovered, RegionRecord, now_ms};
use crate::membership::identities;
use crate::ownership::successors::Succession;
use crate::state::ManagerState;
use crate::unit::link::{self, UnitLink};
use crate::unit::live::region_of;
use crate::unit::managed_unit::{Attachment, ManagedUnit};
use crate::unit::stalls::Probes;
use crate::{AttachError, ManagerOptions, limits};

/// An attachment that is ready for work, with its event stream and the live connections.
pub(crate) struct Attached {
    pub(crate) attachment: Attachment,
    pub(crate) events: UnitEvents,
    pub(crate) connections: Vec<LiveConnection>,
}

/// Whose place a manager takes when it attaches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Claim {
    /// That of whoever is there.
    Any,
    /// Only that of the manager of this generation.
    After(u64),
    /// Its own: it was attached before.
    Again,
}

/// Attaches to the unit: fences the previous manager, recovers the catalog, and reconciles the live
/// connections with it. Nothing is granted until all of this has succeeded. Fails if another
/// manager has come first, unless it claims any place.
pub(crate) async fn attach(
    options: &ManagerOptions,
    unit: &ManagedUnit,
    claim: Claim,
) -> Result<Attached, AttachError> {
    let request = AttachRequest {
        proof: unit.proof.clone(),
        manager: options.name.clone(),
        instance: unit.instance.as_bytes().to_vec(),
        again: claim == Claim::Again,
        after: match claim {
            Claim::After(generation) => Some(generation),
            Claim::Any | Claim::Again => None,
        },
    };
    let attached = UnitLink::attach(unit.client.clone(), request).await;
    let (link, response) = attached.map_err(AttachError::Unit)?;
    let generation = link.manager_generation();
    let charged = recover(options, &unit.catalog, link, &response).await;
    charged.map_err(|error| match error {
        AttachError::Unit(why) if why.code == ErrorCode::Superseded && !is_final(&why, generation) => {
            let why = "the unit was restarted while this manager attached to it";
            AttachError::Unit(ControlError::new(ErrorCode::UnitUnreachable, why))
        }
        error => error,
    })
}

/// Every step between the unit's answer and the first grant.
async fn recover(
    options: &ManagerOptions,
    catalog: &Arc<Catalog>,
    unit: UnitLink,
    response: &AttachResponse,
) -> Result<Attached, AttachError> {
    // Subscribe to events before listing connections: a change in between is seen twice instead of
    // never.
    let events = unit.events().await.map_err(AttachError::Unit)?;
    let catalog_region = catalog_region(response)?;
    let generation = unit.manager_generation();
    let ticket = crate::ownership::tickets::new_ticket(Terms {
        identity: options.name.clone(),
        region: catalog_region,
        generation,
        rights: Rights::ReadWrite,
        incarnation: response.incarnation,
    });
    let ticket = ticket.map_err(AttachError::Unit)?;
    unit.admit(&ticket).await.map_err(AttachError::Unit)?;
    let recovered = Recovered::open(options.connect.clone(), response, catalog_region, ticket).await?;
    let writer = recovered.install(catalog)?;
    ensure_admins(options, catalog, &writer).await?;
    record_successors(options, &unit, catalog, &writer).await?;
    let connections = reconcile(options, &unit, catalog, catalog_region)
        .await
        .map_err(AttachError::Unit)?;
    let attachment = Attachment {
        loss: unit.loss(),
        probes: Probes::default(),
        unit,
        unit_id: response.unit.clone(),
        incarnation: response.incarnation,
        data_address: response.data_address.clone(),
        data_tls: response.data_tls(),
        data_certificate: response.data_certificate.clone(),
        strongest: response.strongest(),
        catalog_region,
        catalog_len: response.catalog_len,
        since: Instant::now(),
        writer,
    };
    tracing::info!(
        manager_generation = generation,
        incarnation = attachment.incarnation,
        regions = catalog.count(Sight::All),
        connections = connections.len(),
        "attached to the unit"
    );
    let entry = Entry::done(Act::Attach).by(&options.name);
    options.audit.record(&entry.generation(generation));
    Ok(Attached {
        attachment,
        events,
        connections,
    })
}

/// Gives the administrator role to the identities that the options name. An identity that was
/// revoked or lost the role stays without it.
async fn ensure_admins(
    options: &ManagerOptions,
    catalog: &Catalog,
    writer: &CatalogWriter,
) -> Result<(), AttachError> {
    for (name, serial) in &options.administrators {
        let known = catalog.identity(name.as_str());
        if known
            .as_ref()
            .is_some_and(|known| known.revoked || !known.administrator)
        {
            tracing::warn!(%name, "was revoked or lost the role, and so is not made an administrator at start");
        }
        let Some(identity) = identities::founded(known.as_ref(), name, serial.as_ref(), now_ms()) else {
            continue;
        };
        commit(writer, Record::IdentitySet { identity }).await?;
        tracing::info!(%name, "made an administrator");
        let entry = Entry::done(Act::AdmitIdentity).by(&options.name);
        options
            .audit
            .record(&entry.about(name.as_str()).right("+administrator"));
    }
    Ok(())
}

/// Records successors that took regions over while no manager was attached and that are connected.
/// Other successors are found when their region is used.
async fn record_successors(
    options: &ManagerOptions,
    unit: &UnitLink,
    catalog: &Catalog,
    writer: &CatalogWriter,
) -> Result<(), AttachError> {
    for connection in unit.all_connections().await.map_err(AttachError::Unit)? {
        let record = region_of(&connection).and_then(|region| catalog.identified(region));
        let Some(record) = record.filter(|record| is_successors(&connection, record)) else {
            continue;
        };
        let page = unit.recall(record.id).await.map_err(AttachError::Unit)?;
        if let Some(succession) = Succession::of(&record, &page) {
            commit(writer, succession.change()).await?;
            options.audit.record(&succession.entry());
        }
    }
    Ok(())
}

async fn commit(writer: &CatalogWriter, change: Record) -> Result<(), AttachError> {
    writer.commit(change.into()).await.map_err(|error| match error {
        CommitError::Refused(error) => AttachError::Unit(error),
        CommitError::Unknown(why) => AttachError::Unit(ControlError::new(ErrorCode::UnitUnreachable, why)),
    })
}

/// Whether a connection writes in a later generation than the catalog knows: a successor's.
fn is_successors(connection: &LiveConnection, record: &RegionRecord) -> bool {
    connection.writable && connection.generation > record.generation
}

/// Stops connections that the catalog does not allow: connections to unknown regions, write
/// connections of older generations, and connections of identities that lack the right. Returns the
/// connections that remain.
async fn reconcile(
    options: &ManagerOptions,
    unit: &UnitLink,
    catalog: &Catalog,
    catalog_region: RegionId,
) -> Result<Vec<LiveConnection>, ControlError> {
    let mut withdrawn = HashSet::new();
    let mut fenced = HashSet::new();
    let mut confined = HashSet::new();
    for connection in unit.all_connections().await? {
        let Some(region) = region_of(&connection) else {
            continue;
        };
        match verdict(catalog, catalog_region, region, &connection) {
            Verdict::Allowed => {}
            Verdict::NoRight { keep_readers } => {
                let identity = &connection.identity;
                if confined.insert((region, identity.clone())) {
                    tracing::warn!(%region, identity, "stopping connections whose identity lost the right to them");
                    let revoked = unit.revoke(Some(region), identity, keep_readers).await;
                    let entry = stopped(options, Act::Disconnect, catalog, region, &revoked);
                    options.audit.record(&entry.about(identity.as_str()));
                    unconfirmed_is_known(region, revoked)?;
                }
            }
            Verdict::Unknown | Verdict::Successor => {
                if withdrawn.insert(region) {
                    tracing::warn!(%region, "stopping connections to a region that the catalog does not know");
                    unit.withdraw(region).await?;
                }
            }
            Verdict::Stale { generation } => {
                if fenced.insert(region) {
                    tracing::warn!(%region, generation, "stopping write connections of an older generation");
                    let fenced = unit.fence(region, generation, false).await;
                    let entry = stopped(options, Act::Fence, catalog, region, &fenced);
                    options.audit.record(&entry.generation(generation));
                    unconfirmed_is_known(region, fenced)?;
                }
            }
        }
    }
    unit.all_connections().await
}

/// The audit entry for connections that a manager stops while it attaches.
fn stopped(
    options: &ManagerOptions,
    act: Act,
    catalog: &Catalog,
    region: RegionId,
    stopped: &Result<u32, ControlError>,
) -> Entry {
    let entry = match stopped {
        Ok(count) => Entry::done(act).count(u64::from(*count)),
        Err(error) => Entry::failed(act, error),
    };
    let name = catalog.identified(region).map(|record| record.name.clone());
    entry.by(&options.name).region(name.unwrap_or_default())
}

/// Accepts `FENCE_UNCONFIRMED`: the unit grants nothing for a region until its connections have
/// confirmed that they stopped. Other regions need not wait for that.
fn unconfirmed_is_known(region: RegionId, stopped: Result<u32, ControlError>) -> Result<(), ControlError> {
    match stopped {
        Err(error) if error.code == ErrorCode::FenceUnconfirmed => {
            tracing::error!(%region, %error, "connections that must not be are not stopped yet");
            Ok(())
        }
        stopped => stopped.map(drop),
    }
}

/// What the catalog says about a live connection.
enum Verdict {
    Allowed,
    /// Its identity has no right to it.
    NoRight {
        keep_readers: bool,
    },
    /// Its region does not exist, or never had that generation.
    Unknown,
    /// It may write, in a generation that the catalog does not know yet.
    Successor,
    /// It may write, but its generation has passed.
    Stale {
        generation: u64,
    },
}

fn verdict(
    catalog: &Catalog,
    catalog_region: RegionId,
    region: RegionId,
    connection: &LiveConnection,
) -> Verdict {
    let is_of_catalog = region == catalog_region;
    if is_of_catalog && connection.writable {
        // The manager's own connection.
        return Verdict::Allowed;
    }
    let no_right = match catalog.may_stay(&connection.identity, (!is_of_catalog).then_some(region)) {
        MayStay::All => None,
        MayStay::Readers if !connection.writable => None,
        may_stay => Some(Verdict::NoRight {
            keep_readers: may_stay == MayStay::Readers,
        }),
    };
    if is_of_catalog {
        return no_right.unwrap_or(Verdict::Allowed);
    }
    match catalog.identified(region) {
        None => Verdict::Unknown,
        Some(record) if is_successors(connection, &record) => Verdict::Successor,
        Some(record) if connection.generation > record.generation => Verdict::Unknown,
        Some(record) if connection.writable && connection.generation < record.generation => Verdict::Stale {
            generation: record.generation,
        },
        Some(_) => no_right.unwrap_or(Verdict::Allowed),
    }
}

fn catalog_region(response: &AttachResponse) -> Result<RegionId, AttachError> {
    let id = response.catalog_region.as_slice().try_into();
    id.map(RegionId)
        .map_err(|_| AttachError::Catalog("the unit names no catalog region".into()))
}

/// Keeps the manager attached to a unit, in a task, until it is superseded or stopped. `attached`
/// is the first attachment, if it was made already.
pub(crate) fn keep_attached(shared: &Arc<ManagerState>, unit: &Arc<ManagedUnit>, attached: Option<Attached>) {
    let events = attached.map(|attached| enter(shared, unit, attached));
    let task = tokio::spawn(keep(Arc::clone(shared), Arc::clone(unit), events));
    unit.set_task(Some(task.abort_handle()));
}

async fn keep(shared: Arc<ManagerState>, unit: Arc<ManagedUnit>, first: Option<UnitEvents>) {
    let first = match first {
        Some(events) => Some(events),
        None => attach_again(&shared, &unit, 0).await,
    };
    let Some(mut events) = first else {
        return;
    };
    loop {
        let Some(attachment) = unit.attached() else {
            return;
        };
        let why = tokio::select! {
            why = follow(&shared, &unit, &attachment, &mut events) => why,
            why = attachment.loss.wait() => why,
            () = attachment.writer.room_again() => {
                ControlError::new(ErrorCode::UnitUnreachable, "its disk was full, and has room again")
            }
        };
        let manager_generation = attachment.manager_generation();
        // Ends the waits for the catalog's connection, which would notice a silent unit much later.
        attachment.loss.report(why.clone());
        drop(attachment);
        if is_final(&why, manager_generation) {
            tracing::error!(%why, "this manager is not in charge any more");
            shared.set_superseded(&unit, why);
            return;
        }
        tracing::warn!(%why, "the unit was lost; attaching again");
        unit.set_away(&why);
        match attach_again(&shared, &unit, manager_generation).await {
            Some(new) => events = new,
            None => return,
        }
    }
}

/// Attaches again, with growing pauses between attempts. `None` when another manager has taken
/// charge. `before` is the generation of the last attachment, or 0.
async fn attach_again(
    shared: &Arc<ManagerState>,
    unit: &Arc<ManagedUnit>,
    before: u64,
) -> Option<UnitEvents> {
    let mut pause = limits::ATTACH_PAUSE_MIN;
    let claim = if before > 0 { Claim::Again } else { Claim::Any };
    loop {
        match attach(&shared.options, unit, claim).await {
            Ok(attached) => return Some(enter(shared, unit, attached)),
            Err(AttachError::Unit(why)) if is_final(&why, before) => {
                shared.set_superseded(unit, why);
                return None;
            }
            Err(error) => {
                let medium_failed =
                    matches!(&error, AttachError::Unit(why) if why.code == ErrorCode::MediaFailed);
                let why = with_causes(&error);
                if matches!(error, AttachError::Catalog(_))
                    && unit.away().is_none_or(|(known, _)| known != why)
                {
                    tracing::error!(unit = unit.entry().address, why, "cannot read a unit's catalog");
                }
                unit.set_still_away(why, medium_failed);
                let error: &dyn std::error::Error = &error;
                tracing::debug!(error, "attaching failed; trying again");
            }
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(limits::ATTACH_PAUSE_MAX);
    }
}

/// Starts work under a new attachment.
fn enter(shared: &Arc<ManagerState>, unit: &Arc<ManagedUnit>, attached: Attached) -> UnitEvents {
    if unit.id() == UnitId::default() || shared.units.is_one() {
        let mut entry = unit.entry();
        entry.unit = attached
            .attachment
            .unit_id
            .as_slice()
            .try_into()
            .unwrap_or_default();
        unit.set_entry(entry);
    }
    unit.live
        .forget_unless(|region| unit.catalog.identified(region).is_some());
    shared
        .regions
        .forget_unless(|region| shared.units.identified(region).is_some());
    if let Ok(id) = attached.attachment.unit_id.as_slice().try_into() {
        shared.damages.recall(id, unit.catalog.damaged());
    }
    let manager_generation = attached.attachment.manager_generation();
    unit.live
        .replace_connections(manager_generation, attached.connections);
    unit.set_up(Arc::new(attached.attachment));
    shared.upkeep.notify_one();
    for region in shared.regions.watched() {
        shared.regions.tell(region, Kind::Present);
    }
    tokio::spawn(end_grace(Arc::clone(shared), Arc::clone(unit)));
    attached.events
}

/// At the end of the time to reconnect, notifies the watchers of regions whose owners did not
/// return.
async fn end_grace(shared: Arc<ManagerState>, unit: Arc<ManagedUnit>) {
    let generation = || Some(unit.attached()?.manager_generation());
    let Some(attached) = generation() else {
        return;
    };
    tokio::time::sleep(limits::RECONNECT_GRACE).await;
    if generation() != Some(attached) {
        return;
    }
    for region in shared.regions.watched() {
        shared.tell_if_lost(region);
    }
}

/// Processes the unit's events until the stream ends. Returns why it ended.
async fn follow(
    shared: &Arc<ManagerState>,
    unit: &Arc<ManagedUnit>,
    attachment: &Arc<Attachment>,
    events: &mut UnitEvents,
) -> ControlError {
    loop {
        match events.next().await {
            Some(Ok(UnitEvent { event: Some(event) })) => take_in(shared, unit, attachment, event),
            Some(Ok(UnitEvent { event: None })) => {}
            None => return ControlError::new(ErrorCode::UnitUnreachable, "the unit ended its events"),
            Some(Err(status)) => {
                let why = link::reason(&status);
                // Only a running unit ends a stream with `SUPERSEDED`, so a later manager has
                // attached.
                let is_superseded = why.code == ErrorCode::Superseded;
                let later = attachment.manager_generation() + u64::from(is_superseded);
                return why.at_generation(later);
            }
        }
    }
}

fn take_in(shared: &Arc<ManagerState>, unit: &Arc<ManagedUnit>, attachment: &Arc<Attachment>, event: Event) {
    match event {
        Event::Opened(connection) => {
            let Some(region) = region_of(&connection) else {
                return;
            };
            opened(shared, unit, attachment, region, connection);
        }
        Event::Closed(connection) => {
            let Some(region) = region_of(&connection) else {
                return;
            };
            if unit.live.closed(region, connection.connection) && connection.writable {
                shared.tell_if_lost(region);
            }
        }
        Event::Leaving(_) => {
            tokio::spawn(Arc::clone(shared).advise_leaving(Arc::clone(unit), Arc::clone(attachment)));
        }
        Event::MediaFailed(why) => tracing::error!(
            why,
            "the unit's medium failed: it refuses everything until restarted"
        ),
    }
}

fn opened(
    shared: &Arc<ManagerState>,
    unit: &Arc<ManagedUnit>,
    attachment: &Arc<Attachment>,
    region: RegionId,
    connection: LiveConnection,
) {
    let is_of_catalog = region == attachment.catalog_region;
    let verdict = verdict(&unit.catalog, attachment.catalog_region, region, &connection);
    let is_owner = connection.writable && !is_of_catalog;
    if !is_of_catalog && !matches!(verdict, Verdict::Unknown) {
        unit.live
            .opened(region, attachment.manager_generation(), connection.clone());
    }
    match verdict {
        Verdict::Successor => {
            let (shared, unit, attachment) = (Arc::clone(shared), Arc::clone(unit), Arc::clone(attachment));
            tokio::spawn(shared.on_successor_connected(unit, attachment, region, connection));
        }
        Verdict::Allowed if is_owner => shared.regions.tell(region, Kind::OwnerConnected),
        Verdict::Allowed => {}
        Verdict::NoRight { keep_readers } => {
            let link = attachment.unit.clone();
            let identity = connection.identity;
            tokio::spawn(async move { link.revoke(Some(region), &identity, keep_readers).await });
        }
        Verdict::Unknown => {
            // The ticket outlived its region. Withdrawing waits for connections, so it runs in its
            // own task.
            let link = attachment.unit.clone();
            tokio::spawn(async move { link.withdraw(region).await });
        }
        Verdict::Stale { generation } => {
            let link = attachment.unit.clone();
            tokio::spawn(async move { link.fence(region, generation, false).await });
        }
    }
}

/// Whether another manager has taken charge. A restarted unit also answers `SUPERSEDED` until a
/// manager attaches, but then it names no later generation than this manager's.
fn is_final(why: &ControlError, manager_generation: u64) -> bool {
    why.code == ErrorCode::Superseded && why.generation > manager_generation
}
