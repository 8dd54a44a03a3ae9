//! Several units and their manager in the test's process. Each unit can fail and come back, with
//! its medium or with a new one.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use outlive_chaos::etcd::Etcd;
use outlive_manager::{AttachError, EtcdOptions, Manager, ManagerOptions, UnitNetwork};
use outlive_media::MediaSpec;
use outlive_proto::v1::*;
use outlive_proto::{ControlError, UnitClient};
use outlive_unit::Unit;
use tempfile::TempDir;
use tokio::task::AbortHandle;

use self::line::{Line, OverLine};
use super::faults::{Fuse, fused_admin, fused_connector};
use super::{ADMINISTRATOR, Calls, Client, PATIENCE, SECRET, client_as, reopened, serve_callers, typed};

pub mod calls;
mod catalogs;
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
