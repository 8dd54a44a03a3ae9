//! etcd: the members of a cluster, and a client that writes values.

use std::net::SocketAddr;
use std::time::Duration;

use http::uri::PathAndQuery;
use outlive_chaos::etcd::{Addresses, arguments};
use prost::Message;
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic_prost::ProstCodec;

use crate::error::{PeerError, Result};
use crate::server::{Server, free_address};
use crate::stage::Stage;
use outlive_chaos::packages::Wanted;

/// The programs that are needed, with their packages.
pub(crate) const PROGRAMS: &[Wanted] = &[outlive_chaos::etcd::PROGRAM];

/// One member of a cluster.
pub(crate) struct Member {
    pub(crate) server: Server,
    pub(crate) clients: SocketAddr,
}

/// Starts a cluster with this many members and waits until it serves.
///
/// # Errors
/// If the cluster does not start.
pub(crate) fn start(stage: &Stage<'_>, cluster: &str, members: usize) -> Result<Vec<Member>> {
    let (mut places, mut addresses) = (Vec::new(), Vec::new());
    for _ in 0..members {
        let (clients, peers) = (free_address()?, free_address()?.to_string());
        places.push(clients);
        let clients = clients.to_string();
        addresses.push(Addresses { clients, peers });
    }
    let mut started = Vec::new();
    for (number, clients) in places.into_iter().enumerate() {
        let folder = stage.folder_of(&format!("{cluster}-{number}"))?;
        let mut command = stage.peer("etcd");
        command.args(arguments(&addresses, number, &folder.join("data")));
        // A member is ready only once there is a quorum, so start all members before waiting for
        // the first.
        let server = Server::start("etcd", &folder, &command, "starting member")?;
        started.push(Member { server, clients });
    }
    for member in &mut started {
        member.server.await_said("ready to serve client requests")?;
    }
    Ok(started)
}

/// A client of one member. Its calls, `etcdserverpb.KV/Put` and `Maintenance/Status`, are written
/// by hand with only the fields that are used. etcd's complete interface would be a large
/// dependency for two calls.
#[derive(Clone, Debug)]
pub(crate) struct Client(Grpc<Channel>);

#[derive(Clone, PartialEq, Message)]
struct PutRequest {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
struct StatusRequest {}

#[derive(Clone, PartialEq, Message)]
struct Reply {
    #[prost(message, optional, tag = "1")]
    header: Option<Header>,
    /// Set only in the answer of a status call.
    #[prost(uint64, tag = "4")]
    leader: u64,
}

#[derive(Clone, PartialEq, Message)]
struct Header {
    #[prost(uint64, tag = "2")]
    member_id: u64,
}

impl Client {
    /// A client that connects with its first call. A call takes at most `timeout`.
    ///
    /// # Errors
    /// If the address is invalid.
    pub(crate) fn new(address: SocketAddr, timeout: Duration) -> Result<Self> {
        let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(refused)?;
        Ok(Self(Grpc::new(endpoint.timeout(timeout).connect_lazy())))
    }

    /// Writes a value.
    ///
    /// # Errors
    /// An error of the member.
    pub(crate) async fn put(&mut self, key: &str, value: &[u8]) -> Result<()> {
        let request = PutRequest {
            key: key.as_bytes().to_vec(),
            value: value.to_vec(),
        };
        self.call("/etcdserverpb.KV/Put", request).await.map(drop)
    }

    /// Whether this member is the leader.
    ///
    /// # Errors
    /// An error of the member.
    pub(crate) async fn leads(&mut self) -> Result<bool> {
        let status = self
            .call("/etcdserverpb.Maintenance/Status", StatusRequest {})
            .await?;
        Ok(status
            .header
            .is_some_and(|header| header.member_id == status.leader))
    }

    async fn call(&mut self, method: &'static str, request: impl Message + 'static) -> Result<Reply> {
        self.0.ready().await.map_err(refused)?;
        let path = PathAndQuery::from_static(method);
        let reply = self
            .0
            .unary(tonic::Request::new(request), path, ProstCodec::default())
            .await;
        Ok(reply.map_err(refused)?.into_inner())
    }
}

fn refused(error: impl std::fmt::Display) -> PeerError {
    PeerError::Answer {
        peer: "etcd",
        answer: error.to_string(),
    }
}
