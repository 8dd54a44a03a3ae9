//! Gives a project's containers the host names that they had on the last host.
//!
//! Docker names a container's host after its id, and programs such as RabbitMQ name their files
//! after the host. With a `hostname` in a further file, the user's next `docker compose up` would
//! take the container for outdated, and replace it under a new name. So Compose reaches Docker
//! through a relay, which fills that one field in, and passes all else on as it is.

use std::error::Error;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::{fs, thread};

use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::header::CONTENT_LENGTH;
use hyper::service::service_fn;
use hyper::{Request, Response, client, server};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::oneshot;

use super::engine::Engine::Docker;
use super::inspected::Container;
use crate::service::ServiceError;
use crate::service::command::Deadline;
use crate::service::managed::record::Record;

/// Whether this has the form of a name that an engine chooses: the first digits of an id.
fn is_chosen(name: &str) -> bool {
    name.len() == 12 && name.bytes().all(|it| it.is_ascii_hexdigit())
}

/// The name that this container should have and lacks. Users may give each host's another one.
pub(crate) fn lacking<'a>(container: &Container, record: &'a Record) -> Option<&'a str> {
    let wanted = record
        .parts
        .get(&container.part)?
        .hostnames
        .get(container.name())?;
    let own = container.hostname()?;
    (own != wanted && (is_chosen(own) || is_chosen(wanted))).then_some(wanted)
}

/// Calls `create` with a value for `DOCKER_HOST`, at which new containers get the record's names.
pub(crate) fn giving<T>(
    record: &Record,
    deadline: Deadline<'_>,
    create: impl FnOnce(&str) -> Result<T, ServiceError>,
) -> Result<T, ServiceError> {
    let host = Docker.ask(
        &["context", "inspect", "--format", "{{.Endpoints.docker.Host}}"],
        deadline,
    )?;
    let docker = host.trim().strip_prefix("unix://").ok_or_else(|| {
        ServiceError::Refused(
            "Docker must be at a Unix socket, so remove DOCKER_HOST or the context".to_owned(),
        )
    })?;
    let failed = || ServiceError::io("the containers cannot get their host names");
    // Only root can enter it, since the socket has all rights of Docker's.
    let folder = tempfile::Builder::new()
        .permissions(fs::Permissions::from_mode(0o700))
        .tempdir_in("/run")
        .map_err(failed())?;
    let socket = folder.path().join("docker.sock");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build();
    let runtime = runtime.map_err(failed())?;
    let listener = runtime.block_on(async { UnixListener::bind(&socket) });
    let (listener, (done, is_done)) = (listener.map_err(failed())?, oneshot::channel::<()>());
    let relay = Arc::new(Relay {
        docker: docker.into(),
        record: record.clone(),
    });
    let serve = move || {
        runtime.spawn(relay.serve(listener));
        drop(runtime.block_on(is_done));
    };
    thread::Builder::new()
        .name("run-names".to_owned())
        .spawn(serve)
        .map_err(failed())?;
    let created = create(&format!("unix://{}", socket.display()));
    drop(done);
    created
}

struct Relay {
    docker: PathBuf,
    record: Record,
}

impl Relay {
    async fn serve(self: Arc<Self>, listener: UnixListener) {
        while let Ok((stream, _)) = listener.accept().await {
            let relay = Arc::clone(&self);
            let pass_on = service_fn(move |request| Arc::clone(&relay).pass_on(request));
            tokio::spawn(server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), pass_on));
        }
    }

    async fn pass_on(
        self: Arc<Self>,
        request: Request<Incoming>,
    ) -> Result<Response<Incoming>, Box<dyn Error + Send + Sync>> {
        let (mut head, body) = request.into_parts();
        let mut body = body.collect().await?.to_bytes();
        if head.uri.path().ends_with("/containers/create") {
            let mut pairs = head.uri.query().unwrap_or_default().split('&');
            let name = pairs.find_map(|it| it.strip_prefix("name="));
            let mut settings = serde_json::from_slice(&body)?;
            fill_in(&mut settings, name.unwrap_or_default(), &self.record);
            body = Bytes::from(serde_json::to_vec(&settings)?);
            head.headers.remove(CONTENT_LENGTH);
        }
        let stream = TokioIo::new(UnixStream::connect(&self.docker).await?);
        let (mut sender, connection) = client::conn::http1::handshake(stream).await?;
        tokio::spawn(connection);
        Ok(sender
            .send_request(Request::from_parts(head, Full::new(body)))
            .await?)
    }
}

/// Names the host in the settings of a new container, if Docker would choose that name.
fn fill_in(settings: &mut Value, container: &str, record: &Record) {
    let service = settings["Labels"]["com.docker.compose.service"].as_str();
    let mut names = service
        .and_then(|it| record.parts.get(it))
        .into_iter()
        .flat_map(|it| &it.hostnames);
    // While Compose replaces a container, the name of the new one begins with the id of the old.
    let replaced = container.split_once('_').map(|(_, rest)| rest);
    let found = names.find(|(name, _)| *name == container || Some(name.as_str()) == replaced);
    let mode = |name: &str| settings["HostConfig"][name].as_str().unwrap_or_default();
    if let Some((_, hostname)) = found
        && is_chosen(hostname)
        && has_own_hostname(mode("UTSMode"), mode("NetworkMode"))
        && settings["Hostname"].as_str().is_none_or(str::is_empty)
    {
        settings["Hostname"] = hostname.as_str().into();
    }
}

/// Whether a container with these modes can be given a host name. Podman says `private`.
pub(super) fn has_own_hostname(uts: &str, network: &str) -> bool {
    uts == "private" || uts.is_empty() && !network.starts_with("container:")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_name_that_docker_would_choose_is_filled_in() {
        let (mut record, chosen) = (Record::default(), "0123456789ab");
        let names = [("shop-db-1", chosen), ("shop-db-2", "a")].map(|(a, b)| (a.into(), b.into()));
        record.parts.entry("db".to_owned()).or_default().hostnames = names.into();
        for (container, own, network, expected) in [
            ("shop-db-1", "", "shop_default", chosen),
            ("ba9876543210_shop-db-1", "", "shop_default", chosen),
            ("shop-db-1", "given", "shop_default", "given"),
            ("shop-db-1", "", "container:other", ""),
            ("shop-db-2", "", "host", ""),
            ("shop-db-3", "", "shop_default", ""),
        ] {
            let settings = |name| json!({"Hostname": name, "HostConfig": {"NetworkMode": network}, "Labels": {"com.docker.compose.service": "db"}});
            let mut filled = settings(own);
            fill_in(&mut filled, container, &record);
            assert_eq!(filled, settings(expected), "{container}");
        }
    }
}
