//! The calls that change nothing: regions, address contexts, and the overall status.

use std::sync::Arc;

use outlive_fabric::RegionId;
use outlive_identity::Caller;
use outlive_layout::catalog::CopyRule;
use outlive_layout::{MemberRole, RegionKind, UnitId};
use outlive_proto::ControlError;
use outlive_proto::v1::{
    self, AddressContextResponse, ConnectionInfo, CopyState, Damage, ErrorCode, ListRegionsRequest,
    ListRegionsResponse, Mapping, Region, RegionMember, SingleCopy, StatusResponse, UnitMember, UnitStatus,
};

use crate::access::rights::{Sight, Want};
use crate::archives::Archives;
use crate::limits;
use crate::mirrors::damage::Damages;
use crate::mirrors::reports::Reports;
use crate::mirrors::survey::Surveys;
use crate::pairs::Pairs;
use crate::site::certificates::member_ends;
use crate::site::majority::every;
use crate::site::parts::KnownRegion;
use crate::site::placement::{host_of, promises_mirrors};
use crate::site::purpose;
use crate::site::units::Units;
use crate::site::zones::{self, zone_of};
use crate::unit::managed_unit::{Attachment, ManagedUnit};

/// Answers the calls that change nothing.
#[derive(Debug)]
pub(crate) struct Inspector {
    pub(crate) units: Arc<Units>,
    pub(crate) pairs: Arc<Pairs>,
    pub(crate) reports: Arc<Reports>,
    pub(crate) surveys: Arc<Surveys>,
    pub(crate) damages: Arc<Damages>,
    pub(crate) archives: Archives,
}

impl Inspector {
    /// One page of the regions that the caller may see, by name.
    pub(crate) async fn list(
        &self,
        caller: &Caller,
        request: &ListRegionsRequest,
    ) -> Result<ListRegionsResponse, ControlError> {
        self.units.ready().await?;
        let limit = usize::try_from(request.limit)
            .ok()
            .filter(|&limit| limit > 0)
            .unwrap_or(usize::MAX);
        let limit = limit.min(limits::REGIONS);
        let mut regions = self.units.page(caller, &request.after, limit + 1);
        let more = regions.len() > limit;
        regions.truncate(limit);
        Ok(ListRegionsResponse {
            regions: regions.iter().map(|region| self.region_of(region)).collect(),
            more,
        })
    }

    /// One region.
    pub(crate) async fn describe(
        &self,
        caller: &Caller,
        request: &v1::DescribeRegionRequest,
    ) -> Result<Region, ControlError> {
        self.units.ready().await?;
        let region = self.units.authorised(caller, &Want::See(&request.name))?;
        let (room, has_mirrors_to_grow) = match request.room {
            true => self.room_of(caller, &region).await?,
            false => (0, false),
        };
        let described = self.region_of(&region);
        Ok(Region {
            room,
            has_mirrors_to_grow,
            is_unattended: self.pairs.attendance(&region.name).living == 0,
            // An owner that is about to close cannot await the verdict.
            is_damaged: described.is_damaged || self.damages.is_suspected(&region),
            ..described
        })
    }

    /// The data addresses of the units in reach, if the caller may have regions placed on several.
    pub(crate) async fn data_ports(&self, caller: &Caller) -> Result<Vec<v1::DataPort>, ControlError> {
        if self.units.is_one() || !self.units.is_administrator(caller) {
            return Ok(Vec::new());
        }
        self.units.ready().await?;
        let port = |unit: &Arc<ManagedUnit>| {
            Some(v1::DataPort {
                address: unit.in_reach()?.data_address.clone(),
                unit: unit.id().to_vec(),
            })
        };
        Ok(self.units.all().iter().filter_map(port).collect())
    }

    /// Bytes by which a region can grow, which is what the fullest unit that takes part has left,
    /// and whether enough mirrors take part. An owner that is no administrator gets less.
    pub(crate) async fn room_of(
        &self,
        caller: &Caller,
        region: &KnownRegion,
    ) -> Result<(u64, bool), ControlError> {
        let is_administrator = self.units.is_administrator(caller);
        if !is_administrator {
            self.units.authorise(caller, &Want::Own(&region.name))?;
        }
        let mirrors = self.surveys.mirrors_to_grow(region).await;
        let are_enough = mirrors.is_ok();
        let mut rooms = Vec::new();
        for unit in mirrors.unwrap_or_else(|_| region.mirrors().cloned().collect()) {
            rooms.push(unit.room().await.saturating_sub(region.missing_bytes(&unit)));
        }
        let free = rooms.into_iter().min().unwrap_or(0);
        match is_administrator {
            true => Ok((free, are_enough)),
            false => Ok((self.units.owners_room(region, free)?, are_enough)),
        }
    }

    /// Which ranges of a region are mapped, and which connections it has, with their rights.
    pub(crate) async fn address_context(
        &self,
        caller: &Caller,
        name: &str,
    ) -> Result<AddressContextResponse, ControlError> {
        let region = self.units.authorised(caller, &Want::See(name))?;
        let mut region = region.reached().await?;
        let connections = region
            .on_majority(|part| async move { part.connections().await })
            .await?;
        let connections = connections
            .into_iter()
            .flatten()
            .map(|connection| ConnectionInfo {
                connection: connection.connection,
                peer: connection.peer,
                identity: connection.identity,
                writable: connection.writable,
                generation: connection.generation,
            });
        let mappings = region.virtual_ranges().into_iter();
        Ok(AddressContextResponse {
            region: Some(self.region_of(&region)),
            mappings: mappings.map(|(offset, len)| Mapping { offset, len }).collect(),
            connections: connections.collect(),
        })
    }

    /// The regions and pairs that the caller may see. Administrators also get the unit's figures,
    /// which cover all identities.
    pub(crate) async fn status(&self, caller: &Caller) -> Result<StatusResponse, ControlError> {
        let attachment = self.units.attachment().await?;
        let is_administrator = self.units.is_administrator(caller);
        let units = async {
            match is_administrator {
                true => self.unit_statuses().await,
                false => Ok(Vec::new()),
            }
        };
        let regions = self.status_regions(|after, limit| self.units.page(caller, after, limit));
        let (units, regions) = tokio::join!(units, regions);
        // Administrators see every region, so they also see pairs whose region is gone.
        let pairs = self
            .pairs
            .status(|pair| is_administrator || self.units.shows(caller, pair));
        let only = (!is_administrator).then_some(caller.name.as_str());
        let certificates = [self.units.certificate_ends(only), member_ends(&pairs)].concat();
        Ok(StatusResponse {
            archives: self
                .archives
                .status(|name| self.units.is_administrator(caller) || self.units.shows(caller, name)),
            units: units?,
            regions,
            pairs,
            manager_generation: attachment.manager_generation(),
            region_count: self.units.count_for(caller),
            site_purpose: purpose::shown(&self.units.site_purpose()).filter(|_| is_administrator),
            etcd: self.units.store.status().filter(|_| is_administrator),
            managers: self.units.manager_group().filter(|_| is_administrator),
            certificates,
            trust_faults: if is_administrator {
                self.units.trust_faults()
            } else {
                Vec::new()
            },
            listening_ms: Some(self.pairs.listening_ms()),
            build: Some(v1::Build::current()),
            format_level: self.units.highest_format_level(),
        })
    }

    /// The unit, all regions (as many as a status holds) and all pairs.
    pub(crate) async fn status_of_all(&self) -> Result<StatusResponse, ControlError> {
        let attachment = self.units.attachment().await?;
        let regions = self.status_regions(|after, limit| self.units.page_in(Sight::All, after, limit));
        let (units, regions) = tokio::join!(self.unit_statuses(), regions);
        let pairs = self.pairs.status(|_| true);
        let certificates = [self.units.certificate_ends(None), member_ends(&pairs)].concat();
        Ok(StatusResponse {
            units: units?,
            regions,
            pairs,
            archives: self.all_archives(),
            manager_generation: attachment.manager_generation(),
            region_count: self.units.count(Sight::All),
            site_purpose: purpose::shown(&self.units.site_purpose()),
            etcd: self.units.store.status(),
            managers: self.units.manager_group(),
            certificates,
            trust_faults: self.units.trust_faults(),
            listening_ms: Some(self.pairs.listening_ms()),
            build: Some(v1::Build::current()),
            format_level: self.units.highest_format_level(),
        })
    }

    /// The backups of all regions that exist.
    pub(crate) fn all_archives(&self) -> Vec<v1::ArchiveStatus> {
        self.archives.status(|_| true)
    }

    /// The first regions of `page`, with what their views say now. Later ones follow if the
    /// site's health depends on them: a status without problems says that a host may be lost.
    async fn status_regions(&self, page: impl Fn(&str, usize) -> Vec<KnownRegion>) -> Vec<Region> {
        let first = page("", limits::STATUS_REGIONS);
        self.surveys.survey(&first).await;
        let last = first.get(limits::STATUS_REGIONS - 1);
        let later = last.map(|last| page(&last.name, usize::MAX)).unwrap_or_default();
        let later = later.iter().map(|region| self.region_of(region));
        let first = first.iter().map(|region| self.region_of(region));
        first
            .chain(relevant(later, |name| self.pairs.has(name)))
            .collect()
    }

    /// The state of all units. One of several that does not answer is shown without figures.
    async fn unit_statuses(&self) -> Result<Vec<UnitStatus>, ControlError> {
        if self.units.is_one() {
            let unit = self.units.first();
            let attachment = unit.attachment().await?;
            return Ok(vec![self.unit_status(&unit, &attachment).await?]);
        }
        self.each_unit_status().await
    }

    /// The state of all units, without waiting for one that is unreachable.
    pub(crate) async fn each_unit_status(&self) -> Result<Vec<UnitStatus>, ControlError> {
        let all = self.units.all();
        let status = async |unit: &Arc<ManagedUnit>| {
            let Some(attachment) = unit.attached() else {
                let (why, _) = unit.outage().unwrap_or_default();
                let unknown = "; this manager does not know yet which regions the unit holds";
                let is_known = unit.has_been_read();
                return Ok(away(unit, why + if is_known { "" } else { unknown }));
            };
            let asked = self.unit_status(unit, &attachment);
            let silent = || ControlError::new(ErrorCode::UnitUnreachable, "it does not answer");
            let answer = tokio::time::timeout(limits::UNIT_STATUS, asked).await;
            Ok(answer
                .unwrap_or_else(|_elapsed| Err(silent()))
                .unwrap_or_else(|error| away(unit, error.message)))
        };
        let statuses = every(all.iter().map(status).collect()).await;
        statuses.into_iter().collect()
    }

    async fn unit_status(
        &self,
        unit: &ManagedUnit,
        attachment: &Attachment,
    ) -> Result<UnitStatus, ControlError> {
        let mut state = attachment.checked(attachment.unit.state().await)?;
        if let Some(memory) = state.rdma.as_mut().and_then(|rdma| rdma.memory.as_mut()) {
            for region in &mut memory.regions {
                let id = region.id.as_slice().try_into().ok().map(RegionId);
                let known = id.and_then(|id| self.units.identified(id));
                region.name = known.map(|known| known.name.clone()).unwrap_or_default();
            }
        }
        if let Some(standbys) = &state.standbys {
            self.units.certificates.heard(standbys);
        }
        let flushing = std::time::Duration::from_secs(state.flushing_s);
        let write_time = attachment.probes.write_time().max(flushing);
        Ok(UnitStatus {
            id: attachment.unit_id.clone(),
            data_address: attachment.data_address.clone(),
            incarnation: attachment.incarnation,
            media_bytes: state.media_bytes,
            free_bytes: unit.catalog.free_bytes().saturating_sub(state.shortfall_bytes),
            growable_bytes: state.growable_bytes,
            media: state.media,
            strongest: attachment.strongest.into(),
            connections: state.connections,
            bytes_written: state.bytes_written,
            bytes_read: state.bytes_read,
            writes: state.writes,
            reads: state.reads,
            persists: state.persists,
            flushes: state.flushes,
            refusals: state.refusals,
            poisoned: state.poisoned,
            superblock: state.superblock,
            scrub: state.scrub,
            method: state.method,
            rdma: state.rdma,
            standbys: state.standbys,
            build: Some(attachment.build.clone()),
            member: Some(member_of(unit, String::new())),
            repairs: self.damages.repairs(unit.id()),
            write_ms: u64::try_from(write_time.as_millis()).unwrap_or(u64::MAX),
        })
    }

    /// A region, as clients see it.
    pub(crate) fn region_of(&self, region: &KnownRegion) -> Region {
        let readers = |unit: &Arc<ManagedUnit>| unit.live.presence(region.id, region.generation).readers;
        let mut told = region.to_region();
        if region.is_owned_by_manager() {
            // It yields to any client, so the region has no owner for others.
            (told.owner, told.owner_identity) = (String::new(), String::new());
            told.lost_owner = region.lost_owner().to_owned();
        }
        if region.members.is_some() || region.is_below_minimum() {
            (told.copies, told.min_copies) = (region.rule.copies(), region.rule.min_copies());
        }
        if region.members.is_none() && promises_mirrors(&self.units.all()) {
            told.single_copy = region.units.first().map(|unit| SingleCopy {
                host: host_of(unit),
                is_intended: region.rule == CopyRule::ONE || region.kind == RegionKind::Raw,
            });
        }
        let is_connected =
            |unit: &Arc<ManagedUnit>| unit.live.presence(region.id, region.generation).connected;
        let owner_alive = region.owner_is_alive();
        let is_connected = region.units.iter().any(is_connected);
        Region {
            owner_alive,
            owner_awaited: owner_alive && !is_connected,
            owner_unheard: owner_alive && is_connected && self.reports.is_overdue(region),
            rival_owner: rival_owner(region).unwrap_or_default(),
            readers: region.units.iter().map(readers).max().unwrap_or(0),
            members: self.members_of(region),
            zone_risk: zones::majority_zone(region).map(|zone| v1::ZoneRisk {
                zone,
                is_avoidable: zones::are_three(&self.units.all()),
            }),
            moving: region.moving().map(|it| v1::MemberMove {
                from: it.from.to_vec(),
                to: it.to.to_vec(),
            }),
            purpose: purpose::shown(&region.purpose),
            is_damaged: self.damages.has_damaged_only_copy(region),
            ..told
        }
    }

    fn members_of(&self, region: &KnownRegion) -> Vec<RegionMember> {
        let Some(members) = &region.members else {
            return Vec::new();
        };
        let member = |(id, role): &(UnitId, MemberRole)| {
            let unit = self.units.unit(*id);
            let state = unit.as_ref().map(|unit| self.surveys.copy_state(region, unit));
            let (state, percent) = state.unwrap_or_default();
            let (damage, repairs) = self.damages.of(region.id, *id);
            RegionMember {
                unit: id.to_vec(),
                role: match role {
                    MemberRole::Mirror => v1::MemberRole::Mirror.into(),
                    MemberRole::Witness => v1::MemberRole::Witness.into(),
                },
                host: unit.as_ref().map(|unit| host_of(unit)).unwrap_or_default(),
                zone: unit.as_ref().map(|unit| zone_of(unit)).unwrap_or_default(),
                missing_bytes: unit.as_ref().map_or(0, |unit| region.missing_bytes(unit)),
                reachable: unit.is_some_and(|unit| unit.present().is_some()),
                state: state.into(),
                percent,
                damage: damage.into(),
                repairs,
            }
        };
        members.units.iter().map(member).collect()
    }
}

/// See [`Region::rival_owner`]. A takeover that has reached too few units raises the generation
/// there, while the owner goes on with the others.
fn rival_owner(region: &KnownRegion) -> Option<String> {
    let mut reached = region.units.iter().filter(|unit| unit.present().is_some());
    reached.find_map(|unit| {
        let record = unit.catalog.identified(region.id)?;
        let is_other = (record.generation, &record.owner) != (region.generation, &region.owner);
        let is_connected = unit.live.presence(region.id, record.generation).connected;
        (is_other && is_connected).then(|| record.owner_label().to_owned())
    })
}

/// The regions whose mirrors need attention, whose owner or backup is missed, that have a pair, or
/// that depend on one zone. Each group has its own bound, so that none hides another.
fn relevant(
    regions: impl Iterator<Item = Region>,
    has_pair: impl Fn(&str) -> bool,
) -> impl Iterator<Item = Region> {
    let in_need = limits::STATUS_REGIONS_IN_NEED;
    let mut room = [in_need, in_need, limits::STATUS_REGIONS, in_need];
    regions.filter(move |region| {
        let is_open = !region.owner.is_empty() || !region.lost_owner.is_empty();
        let lacks_owner = is_open && (!region.owner_alive || region.owner_awaited || region.owner_unheard);
        let lacks_declared = region.purpose.as_ref().is_some_and(|it| {
            let is_old = it.backup_age_s.is_none_or(|age| age >= it.max_backup_age_s);
            it.members > 0 && !has_pair(&region.name) || it.max_backup_age_s > 0 && is_old
        });
        let groups = [
            needs_attention(region),
            lacks_owner || lacks_declared,
            has_pair(&region.name),
            region.zone_risk.as_ref().is_some_and(|risk| risk.is_avoidable),
        ];
        let group = room
            .iter_mut()
            .zip(groups)
            .find(|(room, is_in)| *is_in && **room > 0);
        group.map(|(room, _)| *room -= 1).is_some()
    })
}

fn needs_attention(region: &Region) -> bool {
    let is_well = |member: &RegionMember| {
        member.reachable && member.state() == CopyState::InSync && member.damage() == Damage::None
    };
    let lacks_copy = region.single_copy.as_ref().is_some_and(|copy| !copy.is_intended);
    // While a region changes its number of copies, it can have two members.
    lacks_copy
        || region.is_damaged
        || region.moving.is_some()
        || region.members.len() == 2
        || !region.members.iter().all(is_well)
}

/// What the manager knows about a unit beside its figures. `away`: why it cannot be reached.
pub(crate) fn member_of(unit: &ManagedUnit, away: String) -> UnitMember {
    let entry = unit.entry();
    UnitMember {
        id: entry.unit.to_vec(),
        host: host_of(unit),
        address: entry.address,
        zone: zone_of(unit),
        witness: entry.witness,
        draining: entry.draining,
        away,
    }
}

fn away(unit: &ManagedUnit, why: String) -> UnitStatus {
    UnitStatus {
        id: unit.id().to_vec(),
        // A unit that is unreachable should be started again. A failed one may hold the last link
        // to its medium's file.
        poisoned: if unit.has_failed() {
            why.clone()
        } else {
            String::new()
        },
        member: Some(member_of(unit, why)),
        ..UnitStatus::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_regions_are_listed_for_a_lost_owner_or_a_pair_within_bounds() {
        let region = |name: &str, owner_alive| Region {
            name: name.to_owned(),
            owner: "a:1".to_owned(),
            owner_alive,
            ..Region::default()
        };
        let lost = vec![region("lost", false); limits::STATUS_REGIONS_IN_NEED + 1];
        let regions = lost
            .into_iter()
            .chain([region("well", true), region("pair", true)]);
        let listed: Vec<_> = relevant(regions, |name| name == "pair")
            .map(|it| it.name)
            .collect();
        assert_eq!(listed[limits::STATUS_REGIONS_IN_NEED - 1..], ["lost", "pair"]);
    }
}
