//! The two calls to the API server: GET and PATCH of one EndpointSlice.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use axum::http::{Method, Request, StatusCode, header};
use hyper_util::rt::TokioIo;
use outlive_proto::with_causes;
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

/// Longest time to connect. The address may lead to an API server on the node that has just died,
/// and the next attempt to another one.
const CONNECT_WITHIN: Duration = Duration::from_secs(1);
/// Longest time for a whole call.
const CALL_WITHIN: Duration = Duration::from_secs(5);
/// Longest answer. The API server stores no larger object.
const MAX_ANSWER_BYTES: usize = 2 << 20;
/// Longest part of the API server's message that is quoted.
const QUOTED_CHARS: usize = 400;
/// Longest name of a Kubernetes object.
const MAX_NAME_BYTES: usize = 253;

type AnyError = Box<dyn std::error::Error + Send + Sync>;

/// One EndpointSlice, and the way to it.
#[derive(Debug)]
pub(super) struct Api {
    host: String,
    port: u16,
    path: String,
    /// The service account's folder. Its files are read for each call, since tokens are rotated.
    account: PathBuf,
}

/// Why the slice was not read or written.
#[derive(Debug)]
pub(super) enum ApiError {
    /// The slice or the ownership has changed since it was read.
    Overtaken,
    /// The cause, and what to do.
    Failed(String),
}

impl Api {
    /// Finds the API server as every pod does.
    pub(super) fn in_pod(name: &str, account: &Path) -> Result<Self, String> {
        if !is_name(name) {
            return Err(format!(
                "{name:?} is no name of a Service: use lower-case letters, digits and `-`"
            ));
        }
        let variable = |name| {
            let value = std::env::var(name).ok().filter(|value| !value.is_empty());
            value.ok_or_else(|| format!("{name} is not set, so this is no pod of Kubernetes"))
        };
        let host = variable("KUBERNETES_SERVICE_HOST")?;
        let port = variable("KUBERNETES_SERVICE_PORT")?;
        let port = port
            .parse()
            .map_err(|_| format!("KUBERNETES_SERVICE_PORT is {port:?}, which is no port"))?;
        let namespace = read(account, "namespace")?;
        if !is_name(&namespace) {
            return Err(format!("{} names no namespace", account.display()));
        }
        Ok(Self {
            host,
            port,
            path: format!("/apis/discovery.k8s.io/v1/namespaces/{namespace}/endpointslices/{name}"),
            account: account.to_owned(),
        })
    }

    pub(super) fn get(&self) -> Result<Value, ApiError> {
        self.call(Method::GET, "", Body::empty())
    }

    pub(super) fn patch(&self, patch: &Value) -> Result<(), ApiError> {
        self.call(Method::PATCH, "", patch.to_string().into()).map(drop)
    }

    /// Has the API server authorise and validate a patch, without storing it.
    pub(super) fn rehearse(&self, patch: &Value) -> Result<(), ApiError> {
        self.call(Method::PATCH, "?dryRun=All", patch.to_string().into())
            .map(drop)
    }

    fn call(&self, method: Method, query: &str, body: Body) -> Result<Value, ApiError> {
        let (status, answer) = self.send(method, query, body).map_err(ApiError::Failed)?;
        let answer = serde_json::from_slice::<Value>(&answer);
        let remedy = match status {
            StatusCode::OK => {
                return answer
                    .map_err(|_| ApiError::Failed("the API server's answer is not JSON".to_owned()));
            }
            StatusCode::CONFLICT => return Err(ApiError::Overtaken),
            StatusCode::UNAUTHORIZED => "check that the pod's service account still exists",
            StatusCode::FORBIDDEN => "give the pod's service account a Role with `get` and `patch` on it",
            StatusCode::NOT_FOUND => "create it, with the Service's name and ports",
            StatusCode::UNPROCESSABLE_ENTITY => "check that POD_IP is the pod's `status.podIP`",
            _ => "check the API server",
        };
        let answer = answer.unwrap_or_default();
        let said = answer["message"].as_str().unwrap_or_default();
        let said: String = said.chars().take(QUOTED_CHARS).collect();
        Err(ApiError::Failed(format!(
            "the API server answers {status} ({said:?}): {remedy}"
        )))
    }

    fn send(&self, method: Method, query: &str, body: Body) -> Result<(StatusCode, Bytes), String> {
        let authority = match self.host.contains(':') {
            true => format!("[{}]:{}", self.host, self.port),
            false => format!("{}:{}", self.host, self.port),
        };
        let request = Request::builder()
            .method(method)
            .uri(format!("{}{query}", self.path))
            .header(header::HOST, &authority)
            .header(header::USER_AGENT, "outlive")
            .header(header::ACCEPT, "application/json")
            .header(header::CONTENT_TYPE, "application/merge-patch+json")
            .header(
                header::AUTHORIZATION,
                format!("Bearer {}", read(&self.account, "token")?),
            );
        let account = self.account.display();
        let request = request
            .body(body)
            .map_err(|_| format!("{account} has no usable token"))?;
        let tls = connector(&read(&self.account, "ca.crt")?);
        let tls = tls.map_err(|error| format!("ca.crt in {account} cannot be used: {error}"))?;

        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| format!("cannot prepare a connection: {error}"))?;
        let answer = runtime.block_on(async { timeout(CALL_WITHIN, self.exchange(tls, request)).await });
        // A name server may still hold one of its threads.
        runtime.shutdown_background();
        let answer = answer.unwrap_or_else(|_| Err(format!("no answer within {CALL_WITHIN:?}").into()));
        answer.map_err(|error| {
            let why = with_causes(&*error);
            format!("the call to the API server at {authority} failed ({why}): check that it runs, and that network policies let this pod reach it")
        })
    }

    async fn exchange(
        &self,
        tls: TlsConnector,
        request: Request<Body>,
    ) -> Result<(StatusCode, Bytes), AnyError> {
        let connecting = timeout(
            CONNECT_WITHIN,
            TcpStream::connect((self.host.as_str(), self.port)),
        );
        let stream = connecting
            .await
            .map_err(|_| format!("no connection within {CONNECT_WITHIN:?}"))??;
        stream.set_nodelay(true)?;
        let stream = tls
            .connect(ServerName::try_from(self.host.clone())?, stream)
            .await?;
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        // It ends with the runtime.
        tokio::spawn(connection);
        let (head, body) = sender.send_request(request).await?.into_parts();
        Ok((head.status, to_bytes(Body::new(body), MAX_ANSWER_BYTES).await?))
    }
}

fn connector(authorities_pem: &str) -> Result<TlsConnector, AnyError> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(authorities_pem.as_bytes()) {
        roots.add(certificate?)?;
    }
    if roots.is_empty() {
        return Err("it has no certificate".into());
    }
    let config = ClientConfig::builder_with_provider(Arc::new(outlive::layers::tls_provider()))
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(Arc::new(config).into())
}

fn read(account: &Path, name: &str) -> Result<String, String> {
    let path = account.join(name);
    let text = fs::read_to_string(&path).map_err(|error| {
        let path = path.display();
        format!("cannot read {path} ({error}): the pod needs `automountServiceAccountToken: true`")
    })?;
    Ok(text.trim().to_owned())
}

/// Whether it can name an object, and so be part of a path.
fn is_name(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    name.len() <= MAX_NAME_BYTES
        && name.bytes().next().is_some_and(is_plain)
        && name.bytes().all(|byte| is_plain(byte) || b"-.".contains(&byte))
}
