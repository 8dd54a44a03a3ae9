//! Attaches to one unit: fences the previous manager, recovers the catalog, and stops the
//! connections and standby tickets that the catalog does not allow.
//!
//! The other standby tickets stay valid, so a successor can take over between any two steps.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use outlive_audit::{Act, Entry};
use outlive_fabric::{RegionId, Rights, Terms};
use outlive_layout::bugs;
use outlive_layout::catalog::Record;
use outlive_proto::formats;
use outlive_proto::location::parse_zone;
use outlive_proto::v1::{AttachRequest, AttachResponse, Build, ErrorCode, LiveConnection, TicketHolder};
use outlive_proto::{ControlError, UnitEvents};
use tokio::time::Instant;

use crate::access::rights::{MayStay, Sight};
use crate::catalog::{Catalog, CatalogWriter, CommitError, Recovered, RegionRecord, now_ms};
use crate::membership::identity_entry::initial_administrator;
use crate::ownership::succession::Succession;
use crate::unit::link::UnitLink;
use crate::unit::live::region_of;
use crate::unit::managed_unit::{Attachment, ManagedUnit, UnitGrowth};
use crate::unit::probes::Probes;
use crate::{AttachError, ManagerOptions};

/// An attachment that is ready for work, with its event stream and the live connections.
pub(crate) struct Attached {
    pub(crate) attachment: Attachment,
    pub(crate) events: UnitEvents,
    pub(crate) connections: Vec<LiveConnection>,
}

/// Which manager a manager may replace when it attaches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Claim {
    /// Replaces any attached manager.
    Any,
    /// Replaces only the manager of this generation.
    After(u64),
    /// Replaces only itself: it was attached before.
    Again,
}

/// Attaches to the unit: fences the previous manager, recovers the catalog, and reconciles the live
/// connections with it. Nothing is granted until all of this has succeeded. Fails if another
/// manager has come first, unless the claim is [`Claim::Any`].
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
        keep_standby_tickets: !bugs::is_made("election-voids-tickets"),
        build: Some(Build::current()),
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
    let build = response.build.clone().unwrap_or_default();
    formats::refuse_older(build.format_level, "this unit").map_err(AttachError::Unit)?;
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
    // The medium is marked first, so that an older build never reads the catalog's record.
    let level = response.format_level.max(formats::OLDEST);
    if level > response.format_level {
        unit.raise_format(level).await.map_err(AttachError::Unit)?;
    }
    if level > catalog.format_level() {
        commit(&writer, Record::FormatRaised { level }).await?;
    }
    ensure_admins(options, catalog, &writer).await?;
    // Both steps use one list. A successor that connects later is recorded when its event arrives.
    let found = unit.all_connections().await.map_err(AttachError::Unit)?;
    record_successors(options, &unit, catalog, &writer, &found).await?;
    let holders = &response.ticket_holders;
    let connections = reconcile(options, &unit, catalog, catalog_region, &found, holders)
        .await
        .map_err(AttachError::Unit)?;
    let attachment = Attachment {
        loss: unit.loss(),
        probes: Probes::default(),
        growth: response.growable_bytes.map(UnitGrowth::new),
        unit,
        unit_id: response.unit.clone(),
        build,
        incarnation: response.incarnation,
        data_address: response.data_address.clone(),
        zone: parse_zone(&response.zone).ok().filter(|zone| !zone.is_empty()),
        data_tls: response.data_tls(),
        data_certificate: response.data_certificate.clone(),
        strongest: response.strongest(),
        has_rdma_memory: response.has_rdma_memory,
        has_new_medium: response.has_new_medium,
        catalog_region,
        catalog_len: response.catalog_len,
        since: Instant::now(),
        ticket_holders: holders.iter().map(|holder| holder.identity.clone()).collect(),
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
        let Some(identity) = initial_administrator(known.as_ref(), name, serial.as_ref(), now_ms()) else {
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
    connections: &[LiveConnection],
) -> Result<(), AttachError> {
    for connection in connections {
        let record = region_of(connection).and_then(|region| catalog.identified(region));
        let Some(record) = record.filter(|record| is_successors(connection, record)) else {
            continue;
        };
        let page = unit.page(record.id).await.map_err(AttachError::Unit)?;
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
/// connections of older generations, and connections of identities that lack the right. Voids the
/// standby tickets of such identities. Returns the connections that remain.
async fn reconcile(
    options: &ManagerOptions,
    unit: &UnitLink,
    catalog: &Catalog,
    catalog_region: RegionId,
    connections: &[LiveConnection],
    holders: &[TicketHolder],
) -> Result<Vec<LiveConnection>, ControlError> {
    let mut withdrawn = HashSet::new();
    let mut fenced = HashSet::new();
    let without_right = holders.iter().filter_map(|holder| {
        let region = RegionId(holder.region.as_slice().try_into().ok()?);
        let may_stay = catalog.may_stay(&holder.identity, Some(region));
        (may_stay != MayStay::All).then_some((region, holder.identity.as_str(), may_stay == MayStay::Readers))
    });
    let mut confined: BTreeSet<_> = without_right.collect();
    for connection in connections {
        let Some(region) = region_of(connection) else {
            continue;
        };
        match verdict(catalog, catalog_region, region, connection) {
            Verdict::Allowed => {}
            Verdict::NoRight { keep_readers } => {
                confined.insert((region, connection.identity.as_str(), keep_readers));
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
    for (region, identity, keep_readers) in confined {
        tracing::warn!(%region, identity, "stopping connections whose identity lost the right to them");
        let revoked = unit.revoke(Some(region), identity, keep_readers).await;
        let entry = stopped(options, Act::Disconnect, catalog, region, &revoked);
        options.audit.record(&entry.about(identity));
        unconfirmed_is_known(region, revoked)?;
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
        // A successor has just set a higher fence.
        Err(error) if error.code == ErrorCode::Fenced => Ok(()),
        stopped => stopped.map(drop),
    }
}

/// What the catalog says about a live connection.
pub(crate) enum Verdict {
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

pub(crate) fn verdict(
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

/// Whether another manager has taken over. A restarted unit also answers `SUPERSEDED` until a
/// manager attaches, but then it names no later generation than this manager's.
pub(crate) fn is_final(why: &ControlError, manager_generation: u64) -> bool {
    why.code == ErrorCode::Superseded && why.generation > manager_generation
}
