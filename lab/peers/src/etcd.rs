//! etcd: the members of a cluster, and a client that writes values.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use http::uri::PathAndQuery;
use outlive_chaos::etcd::{Addresses, arguments};
use prost::Message;
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic_prost::ProstCodec;

use crate::error::{PeerError, Result};
use crate::server::Server;
use crate::stage::Stage;
use outlive_chaos::packages::Wanted;

/// The programs that are needed, with their packages.
pub(crate) const PROGRAMS: &[Wanted] = &[outlive_chaos::etcd::PROGRAM];

const READY: &str = "ready to serve client requests";

/// One member of a cluster.
pub(crate) struct Member {
    pub(crate) server: Server,
    pub(crate) clients: SocketAddr,
    command: Command,
}

impl Member {
    /// Ends it, and starts it again with its data.
    pub(crate) fn restart(mut self, stage: &Stage<'_>) -> Result<Self> {
        drop(self.server);
        self.server = stage.start("etcd", stage.folder, &self.command, READY)?;
        Ok(self)
    }
}

/// Starts a cluster with this many members and waits until it serves.
///
/// # Errors
/// If the cluster does not start.
pub(crate) fn start(stage: &Stage<'_>, cluster: &str, members: usize) -> Result<Vec<Member>> {
    start_on(&vec![*stage; members], cluster, &[])
}

/// The same with one member on each stage, and with further options.
pub(crate) fn start_on(stages: &[Stage<'_>], cluster: &str, options: &[&str]) -> Result<Vec<Member>> {
    let (mut places, mut addresses) = (Vec::new(), Vec::new());
    for stage in stages {
        let (clients, peers) = (stage.address()?, stage.address()?.to_string());
        places.push(clients);
        let clients = clients.to_string();
        addresses.push(Addresses { clients, peers });
    }
    let mut started = Vec::new();
    for (number, clients) in places.into_iter().enumerate() {
        let stage = &stages[number];
        let folder = stage.folder_of(&format!("{cluster}-{number}"))?;
        let mut command = stage.peer("etcd");
        command
            .args(arguments(&addresses, number, &folder.join("data")))
            .args(options);
        // A member is ready only once there is a quorum, so start all members before waiting for
        // the first.
        let server = stage.start("etcd", &folder, &command, "starting member")?;
        started.push(Member {
            server,
            clients,
            command,
        });
    }
    for member in &mut started {
        member.server.await_said(READY)?;
    }
    Ok(started)
}

/// The index of the member that leads, if one does.
pub(crate) fn leader(members: &[Member]) -> Result<Option<usize>> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(async {
        for (index, member) in members.iter().enumerate() {
            if Client::new(member.clients, Duration::from_secs(10))?
                .leads()
                .await?
            {
                return Ok(Some(index));
            }
        }
        Ok(None)
    })
}

/// The message of a call that writes a value.
pub(crate) fn encode_put(key: &str, value: &[u8]) -> Vec<u8> {
    let (key, value) = (key.into(), value.into());
    PutRequest { key, value }.encode_to_vec()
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
