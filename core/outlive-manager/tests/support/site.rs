//! Several units and their manager in the test's process. Each unit can fail and come back, with
//! its medium or with a new one.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use outlive_chaos::etcd::Etcd;
use outlive_fabric::{FabricError, Refusal, RegionId, Rights, Terms, Ticket};
use outlive_layout::catalog::{Catalog, Extent, RegionEntry};
use outlive_manager::{AttachError, EtcdOptions, Manager, ManagerOptions, UnitNetwork};
use outlive_media::MediaSpec;
use outlive_proto::v1::mirrors_client::MirrorsClient;
use outlive_proto::v1::units_client::UnitsClient;
use outlive_proto::v1::*;
use outlive_proto::{ControlError, UnitClient};
use outlive_unit::Unit;
use tempfile::TempDir;
use tokio::task::AbortHandle;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;

use self::line::{Line, OverLine};
use super::faults::{Fuse, fused_admin, fused_connector};
use super::{
    ADMINISTRATOR, Calls, Client, Data, PATIENCE, Present, SECRET, audit, channel, client_as, reopened,
    serve_callers, typed,
};

mod line;

/// Time between two looks at a condition.
const LOOK: Duration = Duration::from_millis(5);
/// The unit with the most room, and so on. The first region with two copies gets them on the first
/// two, and its witness on the third.
pub const A: usize = 0;
pub const B: usize = 1;
pub const C: usize = 2;
pub const D: usize = 3;
pub const E: usize = 4;
const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];

/// Units that run in this process, and a manager that reaches them under made-up addresses.
/// With `ETCD`, a real etcd keeps the directory.
pub struct Site<const ETCD: bool> {
    /// `None` also where there is no such program.
    pub etcd: Option<Etcd>,
    pub manager: Manager,
    pub client: Client,
    /// Cuts the manager off from all units simultaneously.
    pub fuse: Arc<Fuse>,
    /// Changes what the manager reaches the units with.
    pub tune: fn(&mut UnitNetwork),
    address: SocketAddr,
    serving: AbortHandle,
    units: Vec<Place>,
    folder: TempDir,
}

/// Where a unit runs.
struct Place {
    line: Arc<Line>,
    media: MediaSpec,
    unit: Option<Unit>,
}

impl<const ETCD: bool> Site<ETCD> {
    /// Three units, of which the manager knows all.
    pub async fn new() -> Self {
        Self::with(3, |_| {}).await
    }

    /// Units that cannot be closed and reopened, but are faster.
    pub async fn in_memory(units: usize) -> Self {
        Self::on(units, |_, place, _| MediaSpec::memory(size(place)), |_| {}).await
    }

    pub async fn with(units: usize, tune: fn(&mut UnitNetwork)) -> Self {
        Self::on(units, media, tune).await
    }

    async fn on(
        units: usize,
        media: fn(&TempDir, usize, u32) -> MediaSpec,
        tune: fn(&mut UnitNetwork),
    ) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let place = |place: usize| {
            let media = media(&folder, place, 0);
            let unit = super::unit(&media);
            let line = Line::to(&unit);
            Place {
                line,
                media,
                unit: Some(unit),
            }
        };
        let units: Vec<_> = (0..units).map(place).collect();
        let fuse = Fuse::new();
        let etcd = ETCD.then(|| Etcd::start_or_skip(1)).flatten();
        let manager = manager(&units, A, &fuse, tune, etcd.as_ref()).await.unwrap();
        for (place, _) in units.iter().enumerate().skip(1) {
            manager.add_unit(&address_of(place), "", false).await.unwrap();
        }
        let (address, serving) = serve_callers(&manager).await;
        Self {
            client: client_as(address, ADMINISTRATOR),
            etcd,
            manager,
            fuse,
            tune,
            address,
            serving,
            units,
            folder,
        }
    }

    /// Ends a unit. Its manager notices that.
    pub async fn close(&mut self, place: usize) {
        let unit = self.units[place].unit.take().expect("the unit runs");
        self.units[place].line.cut();
        unit.close().unwrap();
        drop(unit);
        let is_unreachable = |unit: UnitStatus| !unit.member.unwrap().away.is_empty();
        self.until("the manager misses the unit", async || {
            is_unreachable(self.status(place).await)
        })
        .await;
    }

    /// Ends a unit that is none of the manager's any more.
    pub fn close_removed(&mut self, place: usize) {
        self.units[place]
            .unit
            .take()
            .expect("the unit runs")
            .close()
            .unwrap();
    }

    pub fn is_running(&self, place: usize) -> bool {
        self.units[place].unit.is_some()
    }

    /// Starts a unit again on its medium.
    pub async fn reopen(&mut self, place: usize) {
        let unit = reopened(&self.units[place].media).await;
        self.units[place].line.connect(&unit);
        self.units[place].unit = Some(unit);
    }

    /// The file of a unit's medium.
    pub fn medium(&self, place: usize) -> &std::path::Path {
        match &self.units[place].media {
            MediaSpec::File { path, .. } => path,
            _ => panic!("the medium is no file"),
        }
    }

    /// Starts a unit again on a new medium.
    pub async fn replace(&mut self, place: usize) {
        self.units[place].media = media(&self.folder, place, 1);
        self.reopen(place).await;
    }

    /// Starts a unit that has served another manager.
    pub async fn replace_with_used(&mut self, place: usize) {
        let media = media(&self.folder, place, 2);
        let unit = super::unit(&media);
        let manager = Manager::attach(super::options(unit.admin_client()))
            .await
            .unwrap();
        let (client, serving) = super::serve_until(&manager).await;
        client.create("theirs", RegionKind::Raw, 1 << 20).await.unwrap();
        manager.stop();
        serving.abort();
        unit.close().unwrap();
        drop((client, manager, unit));
        self.units[place].media = media;
        self.reopen(place).await;
    }

    /// Cuts the manager off from a unit, which runs on.
    pub async fn cut_off(&self, place: usize) {
        self.units[place].line.cut();
        let is_unreachable = |unit: UnitStatus| !unit.member.unwrap().away.is_empty();
        self.until("the manager misses the unit", async || {
            is_unreachable(self.status(place).await)
        })
        .await;
    }

    /// Ends [`cut_off`](Self::cut_off).
    pub fn reconnect(&self, place: usize) {
        self.units[place].line.connect(self.unit(place));
    }

    /// With which error a unit refuses to prepare space, if it does.
    pub fn refuse_space(&self, place: usize, with: Option<ErrorCode>) {
        *self.units[place].line.refuses_space.lock().unwrap() = with;
    }

    /// The next withdrawal is too slow for the manager, and never reaches the unit.
    pub fn miss_next_withdrawal(&self, place: usize) {
        let line = &self.units[place].line;
        line.misses_withdrawal.store(true, Ordering::SeqCst);
    }

    /// Waits until the manager has sent the withdrawal that the unit is to miss.
    pub async fn missed_withdrawal(&self, place: usize) {
        let is_due = &self.units[place].line.misses_withdrawal;
        self.until("a withdrawal", async || !is_due.load(Ordering::SeqCst))
            .await;
    }

    /// The build that a unit reports from now on.
    pub fn set_build(&self, place: usize, build: Build) {
        *self.units[place].line.build.lock().unwrap() = Some(build);
    }

    /// The file of a unit's medium.
    pub fn medium_file(&self, place: usize) -> std::path::PathBuf {
        match &self.units[place].media {
            MediaSpec::File { path, .. } => path.clone(),
            other => panic!("{other} is no file"),
        }
    }

    /// A lock without which a unit answers no call.
    pub fn answering(&self, place: usize) -> Arc<tokio::sync::Mutex<()>> {
        Arc::clone(&self.units[place].line.answering)
    }

    pub fn unit(&self, place: usize) -> &Unit {
        self.units[place].unit.as_ref().expect("the unit runs")
    }

    /// Stops the manager, and starts another one that begins with the unit at `first`.
    pub async fn restart_manager(&mut self, first: usize) {
        self.manager.resign().await;
        self.serving.abort();
        self.fuse = Fuse::new();
        self.manager = self.another_manager(first).await.unwrap();
        (self.address, self.serving) = serve_callers(&self.manager).await;
        self.client = client_as(self.address, ADMINISTRATOR);
    }

    /// Starts a manager beside the active one.
    pub async fn another_manager(&self, first: usize) -> Result<Manager, AttachError> {
        manager(&self.units, first, &self.fuse, self.tune, self.etcd.as_ref()).await
    }

    /// Waits until the manager reaches all running units.
    pub async fn attached(&self) {
        for (place, _) in self
            .units
            .iter()
            .enumerate()
            .filter(|(_, unit)| unit.unit.is_some())
        {
            self.until("the manager reaches the unit", async || {
                match self.try_status(place).await {
                    // A manager that began with an older catalog may still look for earlier units.
                    Err(error) if error.code == ErrorCode::UnitUnreachable => false,
                    status => status.unwrap().member.unwrap().away.is_empty(),
                }
            })
            .await;
        }
    }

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
        super::create(&self.client, mirrored(name)).await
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

    /// The id of the unit that runs there.
    pub fn id(&self, place: usize) -> Vec<u8> {
        self.units[place].line.id.lock().unwrap().clone()
    }

    /// What the manager says of the unit with this address.
    pub async fn status(&self, place: usize) -> UnitStatus {
        self.try_status(place).await.unwrap()
    }

    async fn try_status(&self, place: usize) -> Result<UnitStatus, ControlError> {
        let status = self.client.clone().status(StatusRequest {}).await;
        let units = typed(status)?.units.into_iter();
        let is_there = |unit: &UnitStatus| {
            unit.member
                .as_ref()
                .is_some_and(|member| member.address == address_of(place))
        };
        let mut units = units.filter(is_there);
        Ok(units.next().expect("the manager knows the unit"))
    }

    /// The free bytes of each unit that the manager reaches, by address.
    pub async fn free(&self) -> BTreeMap<String, u64> {
        let status = self.client.clone().status(StatusRequest {}).await;
        let units = typed(status).unwrap().units.into_iter();
        units
            .map(|unit| (unit.member.unwrap().address, unit.free_bytes))
            .collect()
    }

    /// The places of a region's members, in their order. `None`: a medium that is gone.
    pub fn places_of(&self, region: &Region) -> Vec<Option<usize>> {
        let place = |member: &RegionMember| {
            let mut places = 0..self.units.len();
            places.find(|place| self.id(*place) == member.unit)
        };
        region.members.iter().map(place).collect()
    }

    /// As [`places_of`](Self::places_of), for a region whose media are all there.
    pub fn places(&self, region: &Region) -> Vec<usize> {
        let places = self.places_of(region).into_iter();
        places.map(|place| place.expect("a unit of the site")).collect()
    }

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

    /// Waits until a condition holds.
    pub async fn until(&self, what: &str, mut holds: impl AsyncFnMut() -> bool) {
        let begun = Instant::now();
        while !holds().await {
            assert!(begun.elapsed() < PATIENCE, "still not: {what}");
            tokio::time::sleep(LOOK).await;
        }
    }
}

impl<const ETCD: bool> Drop for Site<ETCD> {
    fn drop(&mut self) {
        self.serving.abort();
        self.manager.stop();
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

fn address_of(place: usize) -> String {
    format!("{}:1", NAMES[place])
}

/// The first units have more room.
fn size(place: usize) -> u64 {
    (32 - 4 * place as u64) << 20
}

fn media(folder: &TempDir, place: usize, number: u32) -> MediaSpec {
    MediaSpec::File {
        path: folder.path().join(format!("{}{number}", NAMES[place])),
        size: Some(size(place)),
    }
}

async fn manager(
    units: &[Place],
    first: usize,
    fuse: &Arc<Fuse>,
    tune: fn(&mut UnitNetwork),
    etcd: Option<&Etcd>,
) -> Result<Manager, AttachError> {
    let client = |line: &Arc<Line>, fuse: &Arc<Fuse>| {
        fused_admin(UnitClient::calling(OverLine(Arc::clone(line))), Arc::clone(fuse))
    };
    let lines: BTreeMap<_, _> = units
        .iter()
        .enumerate()
        .map(|(place, unit)| (address_of(place), Arc::clone(&unit.line)))
        .collect();
    let connect = {
        let fuse = Arc::clone(fuse);
        Arc::new(move |address: &str| client(&lines[address], &fuse))
    };
    let mut network = UnitNetwork::new(address_of(first), connect);
    network.proof = SECRET.to_vec();
    network.etcd = etcd.map(|etcd| EtcdOptions::new(etcd.endpoints()));
    tune(&mut network);
    let options = ManagerOptions {
        connect: fused_connector(Arc::clone(fuse)),
        authority: Some(Arc::new(outlive_identity::Authority::generate().unwrap())),
        ..super::options(client(&units[first].line, fuse))
    };
    Manager::attach_in(options, network).await
}
