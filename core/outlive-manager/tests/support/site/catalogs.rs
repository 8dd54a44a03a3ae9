//! Reads the catalogs from the media of a site, and compares them.

use std::collections::BTreeSet;
use std::time::Instant;

use outlive_fabric::{FabricError, Refusal, RegionId, Rights, Terms, Ticket};
use outlive_layout::catalog::{Catalog, Extent, RegionEntry};
use outlive_proto::v1::AdmitRequest;

use super::{LOOK, Site};
use crate::support::{ADMINISTRATOR, Calls, Data, PATIENCE, audit};

impl<const ETCD: bool> Site<ETCD> {
    /// The catalog on the medium of a unit; `None` while no manager is attached there.
    pub async fn catalog(&self, place: usize) -> Option<Catalog> {
        let attached = self.units[place].line.attached.lock().unwrap().clone();
        let region = RegionId(attached.catalog_region.as_slice().try_into().unwrap());
        let ticket = Ticket::random(Terms {
            identity: ADMINISTRATOR.into(),
            region,
            generation: attached.manager_generation,
            rights: Rights::Read,
            incarnation: attached.incarnation,
        })
        .unwrap();
        let request = AdmitRequest {
            manager_generation: attached.manager_generation,
            ticket_id: ticket.id.0.to_vec(),
            region: region.0.to_vec(),
            identity: ticket.terms.identity.clone(),
            generation: ticket.terms.generation,
            secret: ticket.secret.as_bytes().to_vec(),
            valid_ms: 60_000,
            ..AdmitRequest::default()
        };
        self.unit(place).admin_client().admit(request).await.ok()?;
        let mut data = match Data::with_ticket(&attached.data_address, &ticket) {
            // A manager has attached meanwhile, which voids the ticket.
            Err(FabricError::Refused(Refusal::Ticket)) => return None,
            connected => connected.unwrap(),
        };
        let allocatable = Extent {
            start: attached.allocatable_start,
            len: attached.allocatable_len,
        };
        Some(audit::read(
            &mut data,
            outlive_layout::RegionId(region.0),
            allocatable,
        ))
    }

    /// What the catalogs of the running units say differently; `None` if they agree.
    pub async fn disagreement(&self) -> Option<String> {
        let mut all = Vec::new();
        for place in 0..self.units.len() {
            if self.units[place].unit.is_some() {
                let Some(catalog) = self.catalog(place).await else {
                    return Some("no manager is attached to one".to_owned());
                };
                all.push((self.id(place), catalog));
            }
        }
        let (_, first) = &all[0];
        for (_, catalog) in &all {
            assert_eq!(catalog.check(), [], "a catalog breaks its own rules");
            let identities = |of: &Catalog| of.identities().cloned().collect::<Vec<_>>();
            if (catalog.directory(), identities(catalog)) != (first.directory(), identities(first)) {
                return Some(format!("{:?} and {:?}", catalog.directory(), first.directory()));
            }
        }
        let ids: BTreeSet<_> = all
            .iter()
            .flat_map(|(_, of)| of.regions())
            .map(|entry| entry.region)
            .collect();
        for id in ids {
            let parts = all.iter().map(|(unit, of)| (unit, of.region(id), of.members(id)));
            let newest = parts
                .clone()
                .max_by_key(|(_, _, members)| members.map(|members| members.revision));
            let (_, entry, members) = newest.expect("there is a unit");
            let known =
                |entry: Option<&RegionEntry>| entry.map(|entry| (entry.name.clone(), entry.access.clone()));
            for (unit, part, its) in parts {
                let is_member = members.is_none_or(|members| {
                    members
                        .units
                        .iter()
                        .any(|(member, _)| member.as_slice() == unit.as_slice())
                });
                let expected = if is_member {
                    (known(entry), members)
                } else {
                    (None, None)
                };
                if members.is_some() && (known(part), its) != expected {
                    return Some(format!("{part:?} with {its:?}, not {expected:?}"));
                }
            }
        }
        None
    }

    /// Waits until the catalogs of the running units agree.
    pub async fn agreed(&self) {
        let begun = Instant::now();
        while let Some(what) = self.disagreement().await {
            if begun.elapsed() > PATIENCE {
                let known = self.client.list().await;
                panic!("the units disagree: {what}\nThe manager knows {known:?}");
            }
            tokio::time::sleep(LOOK).await;
        }
    }
}
