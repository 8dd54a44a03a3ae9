//! Gives a container the host name that it had on the last host.
//!
//! Docker names a container's host after its id, and programs such as RabbitMQ name their files
//! after the host. No command changes that name, and an option would make Compose take the
//! container for outdated. So a stopped container is copied through Docker's API, with its labels.

use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;

use http_body_util::BodyExt;
use hyper::Request;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::UnixStream;

use super::engine::Engine::Docker;
use super::inspected::Container;
use super::volumes::Volume;
use crate::service::ServiceError;
use crate::service::command::{Deadline, call};
use crate::service::managed::record::Record;

const ANSWERS_WITHIN: Duration = Duration::from_secs(60);
/// What a user can choose for a container's place in a network.
const OF_ENDPOINT: [&str; 4] = ["Aliases", "IPAMConfig", "Links", "DriverOpts"];

/// The name that this container should have and lacks. A name that the user has set stays.
pub(crate) fn lacking<'a>(container: &Container, record: &'a Record) -> Option<&'a str> {
    let wanted = record
        .parts
        .get(&container.part)?
        .hostnames
        .get(container.name())?;
    (container.chosen_hostname()? != wanted).then_some(wanted)
}

/// Replaces the containers that lack their names, and the younger ones that refer to those.
pub(crate) fn restore(
    containers: &[Container],
    record: &Record,
    deadline: Deadline<'_>,
) -> Result<(), ServiceError> {
    let mut replaced = BTreeMap::<&str, String>::new();
    for container in containers.iter().skip_while(|it| lacking(it, record).is_none()) {
        let described = Docker
            .inspect::<Value>("container", &[&container.id], deadline)?
            .pop();
        let described = described.unwrap_or_default();
        let before = described["HostConfig"].to_string();
        let settings = replaced
            .iter()
            .fold(before.clone(), |text, (old, new)| text.replace(old, new));
        let hostname = lacking(container, record);
        if hostname.is_some() || settings != before {
            let failed = |why| {
                ServiceError::Failed(format!(
                    "the container {} cannot get its host name: {why}",
                    container.name()
                ))
            };
            let copy = replace(container, &described, &settings, hostname, deadline).map_err(failed)?;
            replaced.insert(&container.id, copy);
        }
    }
    Ok(())
}

/// Returns the id of the copy.
fn replace(
    container: &Container,
    described: &Value,
    settings: &str,
    hostname: Option<&str>,
    deadline: Deadline<'_>,
) -> Result<String, Box<dyn Error>> {
    let mut body = described["Config"].clone();
    body["HostConfig"] = serde_json::from_str(settings)?;
    let network = body["HostConfig"]["NetworkMode"]
        .as_str()
        .unwrap_or_default()
        .to_owned();
    // A container in another one's network has that one's name.
    body["Hostname"] = json!(
        hostname
            .or(body["Hostname"].as_str())
            .filter(|_| !network.starts_with("container:"))
    );
    keep_anonymous_volumes(&mut body["HostConfig"]["Mounts"], &described["Mounts"]);
    let networks = described["NetworkSettings"]["Networks"]
        .as_object()
        .into_iter()
        .flatten();
    let chosen = |endpoint: &Value| Value::from_iter(OF_ENDPOINT.map(|key| (key, endpoint[key].clone())));
    let (first, further): (Vec<_>, Vec<_>) = networks
        .map(|(name, endpoint)| (name.clone(), chosen(endpoint)))
        .partition(|(name, _)| *name == network || (&**name, &*network) == ("bridge", "default"));
    body["NetworkingConfig"] = json!({"EndpointsConfig": Value::from_iter(first)});

    let host = Docker.ask(
        &["context", "inspect", "--format", "{{.Endpoints.docker.Host}}"],
        deadline,
    )?;
    let socket = host
        .trim()
        .strip_prefix("unix://")
        .ok_or("Docker is not at a Unix socket")?;
    let interim = format!("{}-outlive", container.name());
    // One is left only after a crash.
    drop(call(Docker.on_containers("rm", &[&interim]), deadline));
    let created: Value = serde_json::from_slice(&post(
        socket,
        &format!("/containers/create?name={interim}"),
        &body,
    )?)?;
    let id = created["Id"].as_str().ok_or("Docker has named no id")?;
    for (name, endpoint) in further {
        post(
            socket,
            &format!("/networks/{name}/connect"),
            &json!({"Container": id, "EndpointConfig": endpoint}),
        )?;
    }
    call(Docker.on_containers("rm", &[&container.id]), deadline)?;
    call(Docker.on_containers("rename", &[id, container.name()]), deadline)?;
    Ok(id.to_owned())
}

/// Docker would make new ones for the copy.
fn keep_anonymous_volumes(settings: &mut Value, mounts: &Value) {
    let mut wanted = settings.as_array().cloned().unwrap_or_default();
    for mount in mounts.as_array().into_iter().flatten() {
        if mount["Name"].as_str().is_some_and(Volume::is_made_up) {
            wanted.retain(|it| it["Target"] != mount["Destination"]);
            let is_read_only = mount["RW"] == false;
            wanted.push(json!({"Type": "volume", "Source": mount["Name"], "Target": mount["Destination"], "ReadOnly": is_read_only}));
        }
    }
    *settings = wanted.into();
}

fn post(socket: &str, path: &str, body: &Value) -> Result<Vec<u8>, Box<dyn Error>> {
    let request = Request::post(path).header("Host", "docker");
    let request = request
        .header("Content-Type", "application/json")
        .body(body.to_string())?;
    let exchange = async {
        let stream = TokioIo::new(UnixStream::connect(socket).await?);
        let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await?;
        tokio::spawn(connection);
        let response = sender.send_request(request).await?;
        let (is_success, answer) = (
            response.status().is_success(),
            response.collect().await?.to_bytes(),
        );
        match is_success {
            true => Ok(answer.to_vec()),
            false => Err(String::from_utf8_lossy(&answer).trim().into()),
        }
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(async { tokio::time::timeout(ANSWERS_WITHIN, exchange).await? })
}
