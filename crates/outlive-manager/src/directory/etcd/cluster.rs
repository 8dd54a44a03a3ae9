//! Calls to an etcd cluster, through whichever member answers.

use std::collections::BTreeMap;
use std::error::Error;
use std::future::Future;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use etcdrs::{Client, Record};
use outlive_proto::ControlError;
use outlive_proto::v1::ErrorCode;
use tokio_stream::StreamExt;
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint, Identity};

use super::EtcdOptions;
use crate::limits;
use crate::unit::serial::SerialExecutor;

/// Keys in one answer of a listing.
const PAGE_KEYS: usize = 2_000;

/// How long a member has for a read at first. A silent one then costs no more than this, and the
/// writes that follow go to a member that has answered.
const QUICK_READ: Duration = Duration::from_millis(200);

/// Values by their keys, without the prefix.
pub(super) type Values = BTreeMap<String, Vec<u8>>;

/// Why a call did not succeed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum EtcdError {
    /// No member has carried it out, and why. A write may still take effect.
    Unreachable(String),
    /// This other manager has been elected.
    Taken(String),
    /// The options or the stored values cannot be used.
    Invalid(String),
}

impl From<EtcdError> for ControlError {
    fn from(error: EtcdError) -> Self {
        match error {
            EtcdError::Unreachable(why) => Self::new(
                ErrorCode::EtcdUnreachable,
                format!("this change needs most of etcd's members: {why}"),
            ),
            EtcdError::Taken(by) => Self::new(
                ErrorCode::Superseded,
                format!("etcd has elected another manager: {by}"),
            ),
            EtcdError::Invalid(why) => Self::new(ErrorCode::Invalid, why),
        }
    }
}

/// The keys below one prefix.
pub(super) struct Cluster {
    /// A client for each member. The library's own balancing would send some calls to a silent
    /// member for as long as its connection lasts.
    members: Vec<(String, Client)>,
    /// The member that answered last.
    preferred: AtomicUsize,
    /// With its slash.
    prefix: String,
}

impl Cluster {
    /// Connects at the first call. Call it inside a tokio runtime.
    pub(super) fn new(options: &EtcdOptions) -> Result<Self, EtcdError> {
        if options.endpoints.is_empty() {
            return Err(EtcdError::Invalid("no member of etcd is named".to_owned()));
        }
        let member = |url: &String| match client(url, options) {
            Ok(client) => Ok((url.clone(), client)),
            Err(error) => Err(EtcdError::Invalid(format!("etcd at {url}: {}", cause(&*error)))),
        };
        Ok(Self {
            members: options.endpoints.iter().map(member).collect::<Result<_, _>>()?,
            preferred: AtomicUsize::new(0),
            prefix: format!("{}/", options.prefix.trim_end_matches('/')),
        })
    }

    /// The full name of a key.
    pub(super) fn key(&self, key: &str) -> String {
        format!("{}{key}", self.prefix)
    }

    pub(super) async fn get(&self, key: &str) -> Result<Option<Record>, EtcdError> {
        let get = |client: Client| client.get(self.key(key)).into_future();
        let answer = match self.call(QUICK_READ, get).await {
            Ok(answer) => answer,
            Err(_) => self.call(limits::ETCD_CALL, get).await?,
        };
        Ok(answer.into_record())
    }

    /// The URLs of the members that do not answer a read of `key`. A member that is cut off from
    /// the majority answers none.
    pub(super) async fn silent_members(&self, key: &str) -> Vec<String> {
        let mut silent = Vec::new();
        for (url, client) in &self.members {
            let read = client.get(self.key(key)).into_future();
            if !matches!(tokio::time::timeout(limits::ETCD_CALL, read).await, Ok(Ok(_))) {
                silent.push(url.clone());
            }
        }
        silent
    }

    /// All keys at one revision.
    pub(super) async fn all(&self) -> Result<Values, EtcdError> {
        let list = |client: Client| async move {
            let listed = client.list_prefix(&self.prefix).limit(PAGE_KEYS).await?;
            let (mut records, mut values) = (listed.into_stream(), Values::new());
            while let Some(record) = records.try_next().await? {
                let key = String::from_utf8_lossy(&record.key()[self.prefix.len()..]);
                values.insert(key.into_owned(), record.value().to_vec());
            }
            Ok::<_, etcdrs::GetError>(values)
        };
        self.call(limits::ETCD_LISTING, list).await
    }

    /// Asks one member after another, each for at most `within`. So `call` must do no harm if it is
    /// carried out twice.
    pub(super) async fn call<T, E, F>(
        &self,
        within: Duration,
        call: impl Fn(Client) -> F,
    ) -> Result<T, EtcdError>
    where
        F: Future<Output = Result<T, E>>,
        E: Error,
    {
        let (first, count) = (self.preferred.load(Ordering::Relaxed), self.members.len());
        let mut reasons = Vec::new();
        for number in (first..count).chain(0..first) {
            let (url, client) = &self.members[number];
            let why = match tokio::time::timeout(within, call(client.clone())).await {
                Ok(Ok(answer)) => {
                    self.preferred.store(number, Ordering::Relaxed);
                    return Ok(answer);
                }
                Ok(Err(error)) => cause(&error),
                Err(_elapsed) => "no answer".to_owned(),
            };
            reasons.push(format!("{url}: {why}"));
        }
        // The same text each time, so that a log can tell what is new.
        reasons.sort_unstable();
        Err(EtcdError::Unreachable(reasons.join("; ")))
    }
}

fn client(url: &str, options: &EtcdOptions) -> Result<Client, Box<dyn Error>> {
    let mut endpoint = Endpoint::from_shared(url.to_owned())?
        .executor(SerialExecutor::default())
        .connect_timeout(limits::ETCD_CALL)
        .tcp_nodelay(true)
        // Ends a connection to a host that has vanished. etcd refuses more than a ping in 5 s.
        .http2_keep_alive_interval(Duration::from_secs(10))
        .keep_alive_timeout(Duration::from_secs(5));
    match (endpoint.uri().scheme_str(), &options.tls) {
        (Some("http"), None) => {}
        (Some("https"), Some(tls)) => {
            let mut config = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(&tls.authority));
            if let Some((certificate, key)) = &tls.identity {
                config = config.identity(Identity::from_pem(certificate, key));
            }
            endpoint = endpoint.tls_config(config)?;
        }
        (Some("https"), None) => return Err("it needs the certificate of etcd's authority".into()),
        (_, Some(_)) => return Err("with certificates, the address must begin with https://".into()),
        (_, None) => return Err("the address must begin with https:// or http://".into()),
    }
    Ok(Client::builder().add_endpoint(endpoint).retry_never().build()?)
}

/// The innermost cause, which says what is wrong. The layers above it only repeat it.
fn cause(error: &dyn Error) -> String {
    match error.source() {
        None => error.to_string(),
        Some(source) => match source.downcast_ref::<tonic::Status>() {
            Some(status) if status.source().is_none() => status.message().to_owned(),
            _ => cause(source),
        },
    }
}
