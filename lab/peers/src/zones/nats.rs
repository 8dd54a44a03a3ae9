//! NATS JetStream: one server with its default settings, or a cluster that syncs each write.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};

use super::client::{Client, Request};
use super::{SERVERS, Zones};
use crate::error::{PeerError, Result};
use crate::server::Server;
use crate::stage::{Stage, output};

pub(super) const PROGRAM: &str = "nats-server";
pub(super) const PORT: u16 = 4222;
const CLUSTER_PORT: u16 = 6222;
/// A cluster without a leader leaves requests unanswered.
const ANSWERS_WITHIN: Duration = Duration::from_secs(2);

/// A server with its default settings, whose files are in the current directory.
pub(super) fn command(stage: &Stage<'_>) -> Command {
    let mut command = stage.peer(PROGRAM);
    command.args(["--jetstream", "--store_dir", "."]);
    command
}

/// Whether the server has the setting `sync_interval`, which came with NATS 2.10.
pub(super) fn can_sync_always(stage: &Stage<'_>) -> Result<bool> {
    let file = stage.folder.join("nats.conf");
    std::fs::write(&file, "jetstream { sync_interval: always }")?;
    Ok(output(stage.peer(PROGRAM).args(["-t", "-c"]).arg(file)).is_ok())
}

/// Starts a cluster with a stream on the emptied hosts. Returns its servers, and the address of the
/// stream's leader.
pub(super) fn start_cluster(zones: &Zones<'_>) -> Result<(Vec<Server>, SocketAddr)> {
    zones.clear()?;
    let at = |host, port| SocketAddr::new(zones.host(host).address(), port);
    let routes = Vec::from_iter((0..SERVERS).map(|host| format!("nats://{}", at(host, CLUSTER_PORT))));
    let start = |host| {
        let stage = zones.on(host);
        let folder = stage.folder_of("nats")?;
        let settings = json!({
            "server_name": zones.host(host).name(),
            "jetstream": {"store_dir": folder, "sync_interval": "always"},
            "cluster": {"name": "zones", "listen": at(host, CLUSTER_PORT).to_string(), "routes": routes},
        });
        let file = folder.join("nats.conf");
        std::fs::write(&file, format!("{settings:#}"))?;
        stage.start(
            "nats",
            &folder,
            stage.peer(PROGRAM).arg("-c").arg(file),
            "Server is ready",
        )
    };
    let servers = (0..SERVERS).map(start).collect::<Result<_>>()?;
    let stream = create_stream(zones, at(0, PORT), SERVERS)?;
    let leader = (0..SERVERS).find(|host| stream["cluster"]["leader"] == zones.host(*host).name());
    let leader = leader.ok_or_else(|| PeerError::Answer {
        peer: "NATS",
        answer: format!("with a stream without a leader: {stream}"),
    })?;
    zones.begin()?;
    Ok((servers, at(leader, PORT)))
}

/// Creates the stream of [`Request::Publish`] as soon as the server can. Returns its description.
pub(super) fn create_stream(zones: &Zones<'_>, address: SocketAddr, replicas: usize) -> Result<Value> {
    zones.wait_for("the creation of a stream", || {
        let client = Client::connect(address, Request::CreateStream { replicas }, 0, ANSWERS_WITHIN);
        let answer = client.and_then(|mut client| client.call_nats()).ok();
        let answer = answer.and_then(|text| serde_json::from_str::<Value>(&text).ok());
        Ok(answer.filter(|stream| stream.get("error").is_none()))
    })
}
