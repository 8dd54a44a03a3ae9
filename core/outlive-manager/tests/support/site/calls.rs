//! The calls that owners and administrators make to the manager of a site.

use std::time::Instant;

use outlive_proto::ControlError;
use outlive_proto::v1::mirrors_client::MirrorsClient;
use outlive_proto::v1::units_client::UnitsClient;
use outlive_proto::v1::*;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;

use super::{A, B, C, D, Site, address_of};
use crate::support::{ADMINISTRATOR, Client, PATIENCE, Present, channel, client_as, typed};

impl<const ETCD: bool> Site<ETCD> {
    /// The manager as another identity sees it.
    pub fn client_as(&self, name: &str) -> Client {
        client_as(self.address, name)
    }

    fn mirrors(&self) -> MirrorsClient<InterceptedService<Channel, Present>> {
        MirrorsClient::with_interceptor(channel(self.address), Present::of(ADMINISTRATOR, &[1]))
    }

    pub fn unit_calls(&self) -> UnitsClient<InterceptedService<Channel, Present>> {
        UnitsClient::with_interceptor(channel(self.address), Present::of(ADMINISTRATOR, &[1]))
    }

    /// Creates a checkpoint region with two copies.
    pub async fn create(&self, name: &str) -> Result<Region, ControlError> {
        crate::support::create(&self.client, mirrored(name)).await
    }

    pub async fn open(&self, name: &str, owner: &str) -> Result<Opened, ControlError> {
        open(&self.client, name, owner).await
    }

    pub async fn take_over(&self, name: &str, expected: u64, owner: &str) -> Result<Opened, ControlError> {
        let request = TakeoverRegionRequest {
            name: name.into(),
            expected_generation: expected,
            owner: owner.into(),
            mirrors: true,
            ..TakeoverRegionRequest::default()
        };
        typed(self.client.clone().takeover_region(request).await)
    }

    pub async fn reconnect_owner(&self, name: &str, generation: u64) -> Result<Opened, ControlError> {
        let request = ReconnectRegionRequest {
            name: name.into(),
            role: Role::Primary.into(),
            generation,
            mirrors: true,
            ..ReconnectRegionRequest::default()
        };
        typed(self.client.clone().reconnect_region(request).await)
    }

    /// A grant from all of the region's units that run. One that answers late is left out of a
    /// grant, and given to an owner that asks again.
    pub async fn all_granted(&self, name: &str, granted: Result<Opened, ControlError>) -> Opened {
        let mut opened = granted.unwrap();
        let is_here = |member: &&RegionMember| member.reachable;
        let wanted = |opened: &Opened| {
            opened
                .region
                .as_ref()
                .unwrap()
                .members
                .iter()
                .filter(is_here)
                .count()
        };
        let begun = Instant::now();
        while opened.members.len() < wanted(&opened) {
            assert!(begun.elapsed() < PATIENCE, "a unit grants nothing");
            opened = self.reconnect_owner(name, opened.generation).await.unwrap();
        }
        opened
    }

    /// Reports the members that are named, as the owner does.
    pub async fn tend(
        &self,
        name: &str,
        generation: u64,
        members: &[(usize, CopyState)],
    ) -> Result<TendResponse, ControlError> {
        self.tend_by(name, generation, members, 1).await
    }

    /// Changes the copies of a region whose first owner reports these members, and confirms it.
    pub async fn set_copies_in_use(
        &self,
        name: &str,
        copies: u32,
        min_copies: u32,
        members: &[(usize, CopyState)],
    ) {
        let owner = async {
            let mut known = 1;
            loop {
                let answer = self.tend_by(name, 1, members, known).await.unwrap();
                known = answer.region.unwrap().min_copies;
            }
        };
        tokio::select! {
            set = self.set_copies(name, copies, min_copies) => drop(set.unwrap()),
            () = owner => {}
        }
    }

    async fn tend_by(
        &self,
        name: &str,
        generation: u64,
        members: &[(usize, CopyState)],
        min_copies: u32,
    ) -> Result<TendResponse, ControlError> {
        let members = members.iter().map(|(place, state)| CopyReport {
            unit: self.id(*place),
            state: (*state).into(),
            percent: 0,
        });
        let request = TendRequest {
            name: name.into(),
            generation,
            members: members.collect(),
            min_copies,
            ..TendRequest::default()
        };
        typed(self.mirrors().tend(request).await)
    }

    pub async fn mirror(&self, name: &str) -> Result<Region, ControlError> {
        self.set_copies(name, 2, 0).await
    }

    pub async fn set_copies(&self, name: &str, copies: u32, min_copies: u32) -> Result<Region, ControlError> {
        let name = name.into();
        let request = MirrorRegionRequest {
            name,
            copies,
            min_copies,
            distances: Vec::new(),
        };
        typed(self.mirrors().mirror_region(request).await)
    }

    /// Gives each unit the zone that is named by one letter.
    pub async fn set_zones(&self, zones: &str) {
        self.manager.raise_format_if_new().await;
        for (place, zone) in zones.chars().enumerate() {
            let request = AddUnitRequest {
                address: address_of(place),
                zone: Some(zone.into()),
                ..AddUnitRequest::default()
            };
            self.unit_calls().add_unit(request).await.unwrap();
        }
    }

    pub async fn move_member(&self, name: &str, from: usize, to: usize) -> Result<Region, ControlError> {
        let request = MoveMemberRequest {
            name: name.into(),
            from: self.id(from),
            to: self.id(to),
            cancel: false,
        };
        typed(self.mirrors().move_member(request).await)
    }

    /// Says, as this identity, that the copy at `place` does not verify.
    pub async fn report_damage(&self, identity: &str, name: &str, place: usize) -> Result<(), ControlError> {
        let request = ReportDamageRequest {
            name: name.into(),
            unit: self.id(place),
            ..ReportDamageRequest::default()
        };
        let mut client = MirrorsClient::with_interceptor(channel(self.address), Present::of(identity, &[1]));
        typed(client.report_damage(request).await).map(drop)
    }

    /// Reports what the owner of generation 1 has verified. Returns the units that it is to verify.
    pub async fn checked(&self, name: &str, checked: &[(usize, CheckOutcome)]) -> Vec<Vec<u8>> {
        let checked = checked.iter().map(|(place, outcome)| CopyCheck {
            unit: self.id(*place),
            outcome: (*outcome).into(),
        });
        let request = TendRequest {
            name: name.into(),
            generation: 1,
            checked: checked.collect(),
            ..TendRequest::default()
        };
        typed(self.mirrors().tend(request).await).unwrap().damaged
    }

    /// Creates a region with copies on A and B and its witness on C, wherever others lie. The site
    /// has four units.
    pub async fn create_on_first_three(&self, name: &str) {
        let votes_only = AddUnitRequest {
            address: address_of(C),
            witness: true,
            ..AddUnitRequest::default()
        };
        self.unit_calls().add_unit(votes_only).await.unwrap();
        self.drain(D).await.unwrap();
        let region = self.create(name).await.unwrap();
        assert_eq!(self.places(&region), [A, B, C]);
        for place in [C, D] {
            self.add_unit(place).await.unwrap();
        }
    }

    pub async fn add_unit(&self, place: usize) -> Result<UnitMember, ControlError> {
        let request = AddUnitRequest {
            address: address_of(place),
            ..AddUnitRequest::default()
        };
        typed(self.unit_calls().add_unit(request).await)
    }

    pub async fn drain(&self, place: usize) -> Result<DrainUnitResponse, ControlError> {
        let unit = self.id(place);
        typed(self.unit_calls().drain_unit(DrainUnitRequest { unit }).await)
    }

    pub async fn remove(&self, place: usize) -> Result<(), ControlError> {
        let unit = self.id(place);
        let removed = self
            .unit_calls()
            .remove_unit(RemoveUnitRequest {
                unit,
                accept_loss: false,
            })
            .await;
        typed(removed).map(drop)
    }
}

/// Opens a mirrored region as primary.
pub async fn open(client: &Client, name: &str, owner: &str) -> Result<Opened, ControlError> {
    let request = OpenRegionRequest {
        name: name.into(),
        role: Role::Primary.into(),
        owner: owner.into(),
        mirrors: true,
        scrubs: false,
        ..OpenRegionRequest::default()
    };
    typed(client.clone().open_region(request).await)
}

/// Opens a mirrored region as backup.
pub async fn open_reader(client: &Client, name: &str) -> Result<Opened, ControlError> {
    let request = OpenRegionRequest {
        name: name.into(),
        role: Role::Backup.into(),
        mirrors: true,
        scrubs: false,
        ..OpenRegionRequest::default()
    };
    typed(client.clone().open_region(request).await)
}

/// A request for a checkpoint region with two copies.
pub fn mirrored(name: &str) -> CreateRegionRequest {
    CreateRegionRequest {
        name: name.into(),
        kind: RegionKind::Checkpoint.into(),
        size: 1 << 20,
        copies: 2,
        ..CreateRegionRequest::default()
    }
}
