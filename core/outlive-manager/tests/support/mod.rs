//! A real unit and a real manager over loopback, with helpers for tests.
#![allow(dead_code, unreachable_pub, reason = "each test file uses a part of it")]

pub mod audit;
mod data;
pub mod faults;
mod remote;
pub mod site;

use std::net::SocketAddr;
use std::time::Duration;

use outlive_identity::{Caller, Serial};
use outlive_manager::{CatalogConnector, Manager, ManagerOptions, tcp_connector};
use outlive_media::MediaSpec;
use outlive_proto::v1::manager_client::ManagerClient;
use outlive_proto::v1::*;
use outlive_proto::{ControlError, FromStatus, UnitClient};
use outlive_unit::{AttachSecret, Unit, UnitOptions};
use tokio::net::TcpListener;
use tokio::task::AbortHandle;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::{InterceptedService, InterceptorLayer};
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Channel, Server};
use tonic::{Request, Status};

#[allow(unused_imports, reason = "each test file uses a part of it")]
pub use self::{
    data::{Data, ticket},
    remote::{RemoteUnit, admin_at, reopened, serve_admin, serve_admin_at},
};

/// The caller, unless a test names another.
pub const ADMINISTRATOR: &str = "administrator";
/// Metadata that names the caller. These tests accept any name, where the real listener checks
/// certificates.
const CALLER: &str = "test-caller";
pub const SECRET: &[u8] = b"the unit's secret";
/// The limit of every wait in the tests. Only a failing test reaches it.
pub const PATIENCE: Duration = Duration::from_secs(30);

pub type Client = ManagerClient<InterceptedService<Channel, Present>>;

/// Adds the caller's name, and the serial number of its certificate, to every request.
#[derive(Clone)]
pub struct Present(MetadataValue<Ascii>);

impl Present {
    pub fn of(name: &str, serial: &[u8]) -> Self {
        let hex: String = serial.iter().map(|byte| format!("{byte:02x}")).collect();
        Self(format!("{name} {hex}").parse().unwrap())
    }
}

impl Interceptor for Present {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        request.metadata_mut().insert(CALLER, self.0.clone());
        Ok(request)
    }
}

/// A unit with its data listener.
pub fn unit(media: &MediaSpec) -> Unit {
    unit_at(media, SocketAddr::from(([127, 0, 0, 1], 0)))
}

pub fn unit_at(media: &MediaSpec, data: SocketAddr) -> Unit {
    let unit = Unit::open(media, UnitOptions::new(AttachSecret::new(SECRET))).unwrap();
    unit.serve_data(data).unwrap();
    unit
}

pub fn memory(mib: u64) -> MediaSpec {
    MediaSpec::memory(mib << 20)
}

/// The options of `serve`, except that one identity may open as much as all together: most tests
/// have only one.
pub fn options(unit: UnitClient) -> ManagerOptions {
    let options =
        ManagerOptions::new(unit, SECRET.to_vec()).with_administrator(ADMINISTRATOR.parse().unwrap());
    ManagerOptions {
        identity_opens_per_second: options.opens_per_second,
        identity_open_burst: options.open_burst,
        ..options
    }
}

pub fn options_with(unit: UnitClient, connect: CatalogConnector) -> ManagerOptions {
    ManagerOptions {
        connect,
        ..options(unit)
    }
}

/// Serves a manager over loopback and connects to it.
pub async fn serve(manager: &Manager) -> Client {
    serve_until(manager).await.0
}

/// Like `serve`, but also returns the handle that ends the server.
pub async fn serve_until(manager: &Manager) -> (Client, AbortHandle) {
    let (address, serving) = serve_callers(manager).await;
    (client_as(address, ADMINISTRATOR), serving)
}

/// Serves a manager over loopback to callers that name themselves.
pub async fn serve_callers(manager: &Manager) -> (SocketAddr, AbortHandle) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let serving = tokio::spawn(
        Server::builder()
            .layer(InterceptorLayer::new(vouch))
            .add_routes(manager.routes())
            .serve_with_incoming(incoming(listener)),
    );
    (address, serving.abort_handle())
}

/// A client with that name.
pub fn client_as(address: SocketAddr, name: &str) -> Client {
    client_with(address, name, &[1])
}

/// A client with that name and a certificate with that serial number.
pub fn client_with(address: SocketAddr, name: &str, serial: &[u8]) -> Client {
    let present = Present::of(name, serial);
    ManagerClient::with_interceptor(channel(address), present).max_decoding_message_size(64 << 20)
}

fn channel(address: SocketAddr) -> Channel {
    Channel::from_shared(format!("http://{address}"))
        .unwrap()
        .connect_lazy()
}

fn vouch(mut request: Request<()>) -> Result<Request<()>, Status> {
    let name = request.metadata().get(CALLER).and_then(|name| name.to_str().ok());
    if let Some((name, serial)) = name.and_then(|presented| presented.split_once(' ')) {
        let digits = serial.as_bytes().chunks(2);
        let byte = |digits| u8::from_str_radix(std::str::from_utf8(digits).unwrap(), 16).unwrap();
        let caller = Caller {
            name: name.parse().unwrap(),
            serial: Serial(digits.map(byte).collect()),
            source: Some(SocketAddr::from(([192, 0, 2, 1], 7))),
        };
        request.extensions_mut().insert(caller);
    }
    Ok(request)
}

/// Unit, manager and client together.
pub struct World {
    pub unit: Unit,
    pub manager: Manager,
    pub client: Client,
    address: SocketAddr,
    serving: AbortHandle,
}

impl World {
    pub async fn new(media: &MediaSpec) -> Self {
        Self::on(unit(media)).await
    }

    pub async fn on(unit: Unit) -> Self {
        let options = options(unit.admin_client());
        Self::with(unit, options).await
    }

    pub async fn with(unit: Unit, options: ManagerOptions) -> Self {
        let manager = Manager::attach(options).await.unwrap();
        let (address, serving) = serve_callers(&manager).await;
        Self {
            unit,
            manager,
            client: client_as(address, ADMINISTRATOR),
            address,
            serving,
        }
    }

    /// A client with that name.
    pub fn client_as(&self, name: &str) -> Client {
        client_as(self.address, name)
    }

    /// A client with that name and a certificate with that serial number.
    pub fn client_with(&self, name: &str, serial: &[u8]) -> Client {
        client_with(self.address, name, serial)
    }

    /// Stops the manager and attaches another one.
    pub async fn restart_manager(&mut self) {
        self.manager.stop();
        self.manager = Manager::attach(options(self.unit.admin_client())).await.unwrap();
        self.serving.abort();
        (self.address, self.serving) = serve_callers(&self.manager).await;
        self.client = client_as(self.address, ADMINISTRATOR);
    }

    pub async fn create(&self, name: &str, size: u64) -> Result<Region, ControlError> {
        self.client.clone().create(name, RegionKind::Raw, size).await
    }

    pub async fn audit(&self) -> audit::Audit {
        audit::Audit::of(&mut self.client.clone()).await
    }
}

impl Drop for World {
    fn drop(&mut self) {
        self.serving.abort();
    }
}

/// The manager's calls, with typed errors.
#[allow(async_fn_in_trait)]
pub trait Calls {
    async fn create(&self, name: &str, kind: RegionKind, size: u64) -> Result<Region, ControlError>;
    async fn delete(&self, name: &str) -> Result<(), ControlError>;
    async fn show(&self, name: &str) -> Result<Region, ControlError>;
    async fn list(&self) -> Vec<Region>;
    async fn open(
        &self,
        name: &str,
        role: Role,
        take_over: bool,
        owner: &str,
    ) -> Result<Opened, ControlError>;
    async fn primary(&self, name: &str, owner: &str) -> Result<Opened, ControlError>;
    async fn backup(&self, name: &str) -> Result<Opened, ControlError>;
    async fn reconnect(&self, name: &str, generation: u64) -> Result<Opened, ControlError>;
    async fn take_over(&self, name: &str, expected: u64, owner: &str) -> Result<Opened, ControlError>;
    async fn close(&self, name: &str, generation: u64) -> Result<(), ControlError>;
    async fn resize(&self, name: &str, size: u64, generation: u64) -> Result<Region, ControlError>;
    /// `replaced` is the generation in which the caller owns the region that has the new name.
    async fn rename(&self, name: &str, new_name: &str, replaced: u64) -> Result<Region, ControlError>;
    async fn change(
        &self,
        name: &str,
        identity: &str,
        right: AccessRight,
        allow: bool,
    ) -> Result<Region, ControlError>;
    async fn admit(&self, name: &str, administrator: bool) -> Result<Identity, ControlError>;
    async fn revoke(&self, name: &str) -> Result<u32, ControlError>;
    async fn whoami(&self) -> Result<Identity, ControlError>;
}

pub fn typed<T>(result: Result<tonic::Response<T>, Status>) -> Result<T, ControlError> {
    result
        .map(tonic::Response::into_inner)
        .map_err(|status| match status.control_error() {
            Some(error) => error,
            None => ControlError::new(ErrorCode::Unspecified, status.to_string()),
        })
}

impl Calls for Client {
    async fn create(&self, name: &str, kind: RegionKind, size: u64) -> Result<Region, ControlError> {
        let request = CreateRegionRequest {
            name: name.into(),
            kind: kind.into(),
            size,
            ..Default::default()
        };
        typed(self.clone().create_region(request).await)
    }

    async fn delete(&self, name: &str) -> Result<(), ControlError> {
        typed(
            self.clone()
                .delete_region(DeleteRegionRequest { name: name.into() })
                .await,
        )
        .map(drop)
    }

    async fn show(&self, name: &str) -> Result<Region, ControlError> {
        typed(
            self.clone()
                .describe_region(DescribeRegionRequest {
                    room: false,
                    name: name.into(),
                })
                .await,
        )
    }

    async fn list(&self) -> Vec<Region> {
        typed(self.clone().list_regions(ListRegionsRequest::default()).await)
            .unwrap()
            .regions
    }

    async fn open(
        &self,
        name: &str,
        role: Role,
        take_over: bool,
        owner: &str,
    ) -> Result<Opened, ControlError> {
        let request = OpenRegionRequest {
            name: name.into(),
            role: role.into(),
            take_over,
            owner: owner.into(),
            ..Default::default()
        };
        typed(self.clone().open_region(request).await)
    }

    async fn primary(&self, name: &str, owner: &str) -> Result<Opened, ControlError> {
        self.open(name, Role::Primary, false, owner).await
    }

    async fn backup(&self, name: &str) -> Result<Opened, ControlError> {
        self.open(name, Role::Backup, false, "").await
    }

    async fn reconnect(&self, name: &str, generation: u64) -> Result<Opened, ControlError> {
        let request = ReconnectRegionRequest {
            name: name.into(),
            role: Role::Primary.into(),
            generation,
            ..ReconnectRegionRequest::default()
        };
        typed(self.clone().reconnect_region(request).await)
    }

    async fn take_over(&self, name: &str, expected: u64, owner: &str) -> Result<Opened, ControlError> {
        let request = TakeoverRegionRequest {
            name: name.into(),
            expected_generation: expected,
            owner: owner.into(),
            ..TakeoverRegionRequest::default()
        };
        typed(self.clone().takeover_region(request).await)
    }

    async fn close(&self, name: &str, generation: u64) -> Result<(), ControlError> {
        typed(
            self.clone()
                .close_region(CloseRegionRequest {
                    name: name.into(),
                    generation,
                    ..CloseRegionRequest::default()
                })
                .await,
        )
        .map(drop)
    }

    async fn resize(&self, name: &str, size: u64, generation: u64) -> Result<Region, ControlError> {
        typed(
            self.clone()
                .resize_region(ResizeRegionRequest {
                    name: name.into(),
                    size,
                    generation,
                    ..ResizeRegionRequest::default()
                })
                .await,
        )
    }

    async fn rename(&self, name: &str, new_name: &str, replaced: u64) -> Result<Region, ControlError> {
        let request = RenameRegionRequest {
            name: name.into(),
            new_name: new_name.into(),
            replaced_generation: replaced,
            ..RenameRegionRequest::default()
        };
        typed(self.clone().rename_region(request).await)
    }

    async fn change(
        &self,
        name: &str,
        identity: &str,
        right: AccessRight,
        allow: bool,
    ) -> Result<Region, ControlError> {
        let request = ChangeAccessRequest {
            name: name.into(),
            identity: identity.into(),
            right: right.into(),
            allow,
        };
        typed(self.clone().change_access(request).await)
    }

    async fn admit(&self, name: &str, administrator: bool) -> Result<Identity, ControlError> {
        let name = name.into();
        let request = AdmitIdentityRequest { name, administrator };
        typed(self.clone().admit_identity(request).await)
    }

    async fn revoke(&self, name: &str) -> Result<u32, ControlError> {
        let request = RevokeIdentityRequest { name: name.into() };
        typed(self.clone().revoke_identity(request).await).map(|answer| answer.stopped)
    }

    async fn whoami(&self) -> Result<Identity, ControlError> {
        typed(self.clone().who_am_i(WhoAmIRequest {}).await)
    }
}

/// A region without a layout.
pub fn raw(name: &str, owners: &[&str], readers: &[&str]) -> CreateRegionRequest {
    let names = |of: &[&str]| of.iter().map(|&name| name.to_owned()).collect();
    CreateRegionRequest {
        name: name.into(),
        kind: RegionKind::Raw.into(),
        size: 1 << 20,
        owners: names(owners),
        readers: names(readers),
        ..CreateRegionRequest::default()
    }
}

/// Without `nodelay`, each answer would wait 40 ms for the other side's delayed acknowledgement.
pub fn incoming(listener: TcpListener) -> TcpIncoming {
    TcpIncoming::from(listener).with_nodelay(Some(true))
}

/// Watches a region.
pub struct Watch {
    events: tonic::Streaming<RegionEvent>,
    /// The latest grant for a takeover.
    pub successor: Option<Opened>,
}

impl Watch {
    pub async fn start(client: &Client, name: &str) -> Self {
        Self::of(client, name, None).await
    }

    /// Also becomes a successor as `owner`.
    pub async fn start_as(client: &Client, name: &str, owner: &str) -> Self {
        let successor = Successor {
            owner: owner.into(),
            persistent: true,
        };
        Self::of(client, name, Some(successor)).await
    }

    async fn of(client: &Client, name: &str, successor: Option<Successor>) -> Self {
        let name = name.into();
        let request = WatchRegionRequest {
            name,
            successor,
            mirrors: true,
        };
        let mut watch = Self {
            events: client.clone().watch_region(request).await.unwrap().into_inner(),
            successor: None,
        };
        assert_eq!(watch.next().await.kind(), region_event::Kind::Present);
        watch
    }

    pub async fn next(&mut self) -> RegionEvent {
        let next = tokio::time::timeout(PATIENCE, self.events.message())
            .await
            .expect("an event in time");
        let event = next.unwrap().expect("the stream goes on");
        if event.successor.is_some() {
            self.successor.clone_from(&event.successor);
        }
        event
    }

    /// Waits for a new grant for a takeover.
    pub async fn await_successor(&mut self) -> Opened {
        loop {
            if let Some(successor) = self.successor.take() {
                return successor;
            }
            self.next().await;
        }
    }

    /// Waits for the next event that brings tickets.
    pub async fn await_tickets(&mut self) -> RegionEvent {
        loop {
            let event = self.next().await;
            if self.successor.take().is_some() && event.successor.is_some() {
                return event;
            }
        }
    }

    /// Waits for the end of the stream, and returns the reason. Ignores the events before it.
    pub async fn await_end(&mut self) -> ControlError {
        loop {
            let next = tokio::time::timeout(PATIENCE, self.events.message())
                .await
                .expect("an end in time");
            match next {
                Ok(Some(_)) => {}
                Ok(None) => panic!("the stream ends without a reason"),
                Err(status) => return status.control_error().unwrap(),
            }
        }
    }

    /// Waits for the next event of a kind. Ignores the events before it.
    pub async fn await_kind(&mut self, kind: region_event::Kind) -> RegionEvent {
        loop {
            let event = self.next().await;
            if event.kind() == kind {
                return event;
            }
        }
    }
}

pub fn connector() -> CatalogConnector {
    tcp_connector()
}

pub async fn create(client: &Client, request: CreateRegionRequest) -> Result<Region, ControlError> {
    typed(client.clone().create_region(request).await)
}

pub async fn page(client: &Client, after: String, limit: u32) -> ListRegionsResponse {
    client
        .clone()
        .list_regions(ListRegionsRequest { after, limit })
        .await
        .unwrap()
        .into_inner()
}

/// Deletes a region whose owner's connection was just dropped.
pub async fn delete_when_lost(client: &Client, name: &str) {
    let mut watch = client
        .clone()
        .watch_region(WatchRegionRequest {
            name: name.into(),
            successor: None,
            ..Default::default()
        })
        .await
        .unwrap()
        .into_inner();
    while watch
        .message()
        .await
        .unwrap()
        .unwrap()
        .region
        .unwrap()
        .owner_alive
    {}
    client.delete(name).await.unwrap();
}

/// The error for a caller that is not authenticated.
pub async fn unauthenticated(manager: &Manager) -> ControlError {
    let (address, _) = serve_callers(manager).await;
    typed(
        ManagerClient::new(channel(address))
            .status(StatusRequest {})
            .await,
    )
    .unwrap_err()
}

/// The bytes of a medium that regions can use.
pub fn allocatable_len(media_len: u64) -> u64 {
    let unit = outlive_media::superblock::UnitId([0; 16]);
    outlive_media::superblock::Geometry::lay_out(media_len, unit, [0; 16])
        .unwrap()
        .allocatable_len
}
