//! A mock of Kubernetes' API server on loopback, with one EndpointSlice.

use std::fs;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;

use rustls::pki_types::PrivateKeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::{Value, json};

use crate::support::World;
use crate::support::site::eventually;

const PATH: &str = "/apis/discovery.k8s.io/v1/namespaces/shop/endpointslices/cache";

pub(super) struct ApiServer {
    port: u16,
    pub(super) account: PathBuf,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) slice: Value,
    pub(super) token: String,
    /// Every call gets this status.
    pub(super) refusal: Option<u16>,
    /// Writes of this address are forbidden.
    pub(super) forbidden: Option<&'static str>,
    /// Calls get no answer.
    pub(super) is_silent: bool,
    /// Another writer applies this patch between the next read and its write.
    pub(super) racing: Option<Value>,
    pub(super) conflicts: usize,
    pub(super) reads: usize,
}

impl ApiServer {
    pub(super) fn start(world: &World) -> Self {
        let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        let account = world.path("account");
        fs::create_dir(&account).unwrap();
        for (name, text) in [
            ("ca.crt", &*made.cert.pem()),
            ("namespace", "shop"),
            ("token", "first"),
        ] {
            fs::write(account.join(name), text).unwrap();
        }
        let key = PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into());
        let config = ServerConfig::builder_with_provider(Arc::new(outlive::layers::tls_provider()));
        let config = config
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth();
        let config = Arc::new(
            config
                .with_single_cert(vec![made.cert.der().clone()], key)
                .unwrap(),
        );
        let state = Arc::new(Mutex::new(State {
            slice: json!({
                "metadata": {"resourceVersion": "1"},
                "addressType": "IPv4",
                "endpoints": null,
                "ports": [{"port": 6379}],
            }),
            token: "first".to_owned(),
            ..State::default()
        }));
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (port, shared) = (listener.local_addr().unwrap().port(), Arc::clone(&state));
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let (config, state) = (Arc::clone(&config), Arc::clone(&shared));
                thread::spawn(move || serve(stream, config, &state));
            }
        });
        Self { port, account, state }
    }

    /// Gives a command the environment of a pod, and returns it.
    pub(super) fn in_pod(&self, mut command: Command, pod_ip: &str) -> Command {
        command
            .env("KUBERNETES_SERVICE_HOST", "127.0.0.1")
            .env("KUBERNETES_SERVICE_PORT", self.port.to_string())
            .env("POD_IP", pod_ip);
        command
    }

    /// The options of a member that routes the Service.
    pub(super) fn options(&self) -> [&str; 4] {
        let account = self.account.to_str().unwrap();
        ["--kubernetes-service", "cache", "--kubernetes-account", account]
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Waits until the slice leads to this address only, and returns its generation.
    pub(super) fn await_route(&self, pod_ip: &str) -> u64 {
        let wanted = json!([{"addresses": [pod_ip], "conditions": {"ready": true}}]);
        eventually(|| self.state().slice["endpoints"] == wanted);
        let slice = &self.state().slice;
        assert_eq!(slice["ports"], json!([{"port": 6379}]));
        let generation = slice["metadata"]["annotations"]["outlive/generation"].as_str();
        generation.unwrap().parse().unwrap()
    }
}

impl State {
    pub(super) fn apply(&mut self, patch: &Value) {
        let version = self.slice["metadata"]["resourceVersion"].as_str().unwrap();
        let next = version.parse::<u64>().unwrap() + 1;
        merge(&mut self.slice, patch);
        self.slice["metadata"]["resourceVersion"] = next.to_string().into();
    }

    fn answer(&mut self, head: &str, body: &[u8]) -> u16 {
        if !head.contains(&format!("authorization: Bearer {}\r\n", self.token)) {
            return 401;
        }
        if let Some(status) = self.refusal {
            return status;
        }
        if head.starts_with(&format!("GET {PATH} ")) {
            self.reads += 1;
            return 200;
        }
        let is_dry = head.starts_with(&format!("PATCH {PATH}?dryRun=All "));
        let is_patch = is_dry || head.starts_with(&format!("PATCH {PATH} "));
        if !is_patch || !head.contains("application/merge-patch+json") {
            return 400;
        }
        let patch: Value = serde_json::from_slice(body).unwrap();
        if patch["endpoints"][0]["addresses"][0].as_str() == self.forbidden {
            return 403;
        }
        if is_dry {
            return 200;
        }
        if let Some(racing) = self.racing.take() {
            self.apply(&racing);
        }
        let version = &patch["metadata"]["resourceVersion"];
        if !version.is_null() && *version != self.slice["metadata"]["resourceVersion"] {
            self.conflicts += 1;
            return 409;
        }
        self.apply(&patch);
        200
    }
}

fn serve(stream: TcpStream, config: Arc<ServerConfig>, state: &Mutex<State>) -> io::Result<()> {
    let mut stream = BufReader::new(StreamOwned::new(ServerConnection::new(config).unwrap(), stream));
    let mut head = String::new();
    while stream.read_line(&mut head)? > "\r\n".len() {}
    let length = head
        .lines()
        .find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
    stream.read_exact(&mut body)?;
    let mut state = state.lock().unwrap();
    if state.is_silent {
        drop(state);
        return stream.read_to_end(&mut body).map(drop);
    }
    let (status, text) = match state.answer(&head, &body) {
        200 => (200, state.slice.to_string()),
        status => (status, json!({"message": "said the mock"}).to_string()),
    };
    drop(state);
    let answer = format!(
        "HTTP/1.1 {status} Mock\r\ncontent-length: {}\r\n\r\n{text}",
        text.len()
    );
    stream.get_mut().write_all(answer.as_bytes())?;
    stream.get_mut().flush()
}

/// Applies a JSON merge patch.
fn merge(target: &mut Value, patch: &Value) {
    match patch.as_object() {
        Some(fields) => fields
            .iter()
            .for_each(|(name, patch)| merge(&mut target[name], patch)),
        None => target.clone_from(patch),
    }
}
