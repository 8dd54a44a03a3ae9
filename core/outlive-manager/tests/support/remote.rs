//! Units that are as separate from their manager as if they ran in another process.

use std::io::ErrorKind;
use std::net::SocketAddr;

use outlive_media::{MediaError, MediaSpec};
use outlive_proto::UnitClient;
use outlive_proto::v1::unit_admin_server::UnitAdminServer;
use outlive_unit::{AttachSecret, Unit, UnitError, UnitOptions};
use tokio::runtime::Runtime;
use tonic::transport::Server;

use super::{PATIENCE, SECRET, channel, incoming, unit};

/// Serves a unit's admin service over loopback, so that unit and manager are as separate as two
/// processes.
pub fn serve_admin(unit: &Unit) -> (SocketAddr, Runtime) {
    serve_admin_at(unit, SocketAddr::from(([127, 0, 0, 1], 0)))
}

/// Uses its own runtime, which can end as suddenly as a process.
pub fn serve_admin_at(unit: &Unit, address: SocketAddr) -> (SocketAddr, Runtime) {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .unwrap();
    let entered = runtime.enter();
    let begun = std::time::Instant::now();
    let listener = loop {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.set_reuseaddr(true).unwrap();
        match socket.bind(address).and_then(|()| socket.listen(64)) {
            // The previous server may still be ending.
            Err(error) if error.kind() == ErrorKind::AddrInUse && begun.elapsed() < PATIENCE => {
                std::thread::yield_now();
            }
            listener => break listener.unwrap(),
        }
    };
    let address = listener.local_addr().unwrap();
    let server = Server::builder().add_service(UnitAdminServer::new(unit.admin()));
    runtime.spawn(server.serve_with_incoming(incoming(listener)));
    drop(entered);
    (address, runtime)
}

/// Opens a medium again after its unit in this process was closed. The unit's last task may still
/// be ending.
pub async fn reopened(media: &MediaSpec) -> Unit {
    let begun = std::time::Instant::now();
    loop {
        match Unit::open(media, UnitOptions::new(AttachSecret::new(SECRET))) {
            Ok(unit) => {
                unit.serve_data(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
                return unit;
            }
            Err(UnitError::Media(MediaError::InUse { .. })) if begun.elapsed() < PATIENCE => {
                tokio::task::yield_now().await;
            }
            Err(error) => panic!("{error}"),
        }
    }
}

/// A unit that its manager cannot tell from one in another process.
pub struct RemoteUnit {
    pub unit: Unit,
    pub address: SocketAddr,
    media: MediaSpec,
    serving: Runtime,
}

impl RemoteUnit {
    pub fn start(media: &MediaSpec) -> Self {
        let unit = unit(media);
        let (address, serving) = serve_admin(&unit);
        Self {
            unit,
            address,
            media: media.clone(),
            serving,
        }
    }

    /// Ends the unit, and starts it again on the same medium and at the same address.
    pub async fn restarted(self) -> Self {
        self.restarted_after(|| {}).await
    }

    /// Like [`restarted`](Self::restarted), but runs `between` before the start, for example to
    /// change the medium.
    pub async fn restarted_after(self, between: impl FnOnce()) -> Self {
        self.serving.shutdown_background();
        self.unit.close().unwrap();
        drop(self.unit);
        between();
        let unit = reopened(&self.media).await;
        let (address, serving) = serve_admin_at(&unit, self.address);
        Self {
            unit,
            address,
            media: self.media,
            serving,
        }
    }

    /// Ends the unit. Needed because a runtime must not be dropped inside a test's runtime.
    pub fn end(self) {
        self.serving.shutdown_background();
    }
}

/// A client of the admin service at `address`.
pub fn admin_at(address: SocketAddr) -> UnitClient {
    UnitClient::carried_by(channel(address))
}
