//! Calls to an etcd cluster, through whichever member answers.

use std::collections::BTreeMap;
use std::error::Error;
use std::future::Future;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use etcdrs::client::LeaseKeeper;
use etcdrs::{Client, KeepAliveError, KeepAliveErrorKind, LeaseId, OperationError, Record};
use outlive_proto::ControlError;
use outlive_proto::v1::ErrorCode;
use tokio_stream::StreamExt;
use tonic::Code;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity};

use super::EtcdOptions;
use super::roll::{MemberList, Roll};
use crate::limits;
use crate::locks::lock;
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
    /// etcd answers, but refuses the call until an operator acts, and why. The write that exceeds
    /// etcd's quota takes effect although it is refused.
    Refused(String),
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
            EtcdError::Refused(why) => Self::new(ErrorCode::EtcdUnreachable, why),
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
    /// Each has its own clients. The library's own balancing would send some calls to a silent
    /// member for as long as its connection lasts.
    members: Vec<Member>,
    /// The member that answered last.
    preferred: AtomicUsize,
    /// With its slash.
    prefix: String,
    options: EtcdOptions,
}

struct Member {
    url: String,
    client: Client,
    /// Has its own connection, so that no renewal waits behind the pages of a listing.
    lister: Client,
    /// The stream of renewals. It stays open, because etcd counts each stream that a client ends as
    /// a failed call.
    renewals: Mutex<Option<LeaseKeeper>>,
    /// For the list of members.
    channel: Channel,
    /// It has refused that list. Asking again would only fill its log.
    hides_members: AtomicBool,
}

impl Cluster {
    /// Connects at the first call. Call it inside a tokio runtime.
    pub(super) fn new(options: &EtcdOptions) -> Result<Self, EtcdError> {
        if options.endpoints.is_empty() {
            return Err(EtcdError::Invalid("no member of etcd is named".to_owned()));
        }
        let member = |url: &String| {
            let invalid =
                |error: Box<dyn Error>| EtcdError::Invalid(format!("etcd at {url}: {}", cause(&*error)));
            let endpoint = endpoint(url, options).map_err(invalid)?;
            let client = || client_of(endpoint.clone()).map_err(invalid);
            Ok(Member {
                url: url.clone(),
                client: client()?,
                lister: client()?,
                renewals: Mutex::default(),
                channel: endpoint.connect_lazy(),
                hides_members: AtomicBool::new(false),
            })
        };
        Ok(Self {
            members: options.endpoints.iter().map(member).collect::<Result<_, _>>()?,
            preferred: AtomicUsize::new(0),
            options: options.clone(),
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
    /// the majority answers none. With TLS each read has a new session, because an open connection
    /// outlasts an expired certificate, and a manager that takes over must connect.
    pub(super) async fn silent_members(&self, key: &str) -> Vec<String> {
        let mut silent = Vec::new();
        for Member { url, client, .. } in &self.members {
            let anew = url
                .starts_with("https:")
                .then(|| endpoint(url, &self.options).and_then(client_of).ok());
            let client = anew.flatten().unwrap_or_else(|| client.clone());
            let read = client.get(self.key(key)).into_future();
            if !matches!(tokio::time::timeout(limits::ETCD_CALL, read).await, Ok(Ok(_))) {
                silent.push(url.clone());
            }
        }
        silent
    }

    /// Asks each member but the `silent` ones who the members are.
    pub(super) async fn roll(&self, silent: &[String]) -> Roll {
        let mut roll = Roll::default();
        for member in &self.members {
            let is_silent = silent.contains(&member.url);
            let list = if is_silent { None } else { member.list().await };
            roll.0.push((member.url.clone(), list));
        }
        roll
    }

    /// All keys at one revision.
    pub(super) async fn all(&self) -> Result<Values, EtcdError> {
        let list = |member: &Member| self.list(member.lister.clone());
        self.ask(limits::ETCD_LISTING, list).await
    }

    async fn list(&self, client: Client) -> Result<Values, etcdrs::GetError> {
        let listed = client.list_prefix(&self.prefix).limit(PAGE_KEYS).await?;
        let (mut records, mut values) = (listed.into_stream(), Values::new());
        while let Some(record) = records.try_next().await? {
            let key = String::from_utf8_lossy(&record.key()[self.prefix.len()..]);
            values.insert(key.into_owned(), record.value().to_vec());
        }
        Ok(values)
    }

    /// Extends a lease, if it still exists.
    pub(super) async fn renew(&self, lease: LeaseId) -> Result<(), EtcdError> {
        self.ask(limits::ETCD_CALL, |member| member.renew(lease)).await
    }

    /// Fails if etcd would refuse to write `key`. Changes nothing: etcd checks alarms and rights
    /// for both branches of a transaction, and the write is in the one that is never taken.
    pub(super) async fn try_writing(&self, key: &str) -> Result<(), EtcdError> {
        let attempt = |client: Client| {
            let write = client.put(self.key(key)).value(&b""[..]);
            client.transaction().or_else_do(write).commit()
        };
        self.call(limits::ETCD_CALL, attempt).await.map(drop)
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
        E: OperationError,
    {
        self.ask(within, |member| call(member.client.clone())).await
    }

    async fn ask<'a, T, E, F>(
        &'a self,
        within: Duration,
        call: impl Fn(&'a Member) -> F,
    ) -> Result<T, EtcdError>
    where
        F: Future<Output = Result<T, E>>,
        E: OperationError,
    {
        let (first, count) = (self.preferred.load(Ordering::Relaxed), self.members.len());
        let (mut reasons, mut refused) = (Vec::new(), None);
        for number in (first..count).chain(0..first) {
            let member = &self.members[number];
            let why = match tokio::time::timeout(within, call(member)).await {
                Ok(Ok(answer)) => {
                    self.preferred.store(number, Ordering::Relaxed);
                    return Ok(answer);
                }
                Ok(Err(error)) => {
                    refused = refused.or_else(|| error.grpc_status().and_then(refusal));
                    cause(&error)
                }
                Err(_elapsed) => "no answer".to_owned(),
            };
            reasons.push(format!("{}: {why}", member.url));
        }
        // The same text each time, so that a log can tell what is new.
        reasons.sort_unstable();
        Err(refused.map_or_else(|| EtcdError::Unreachable(reasons.join("; ")), EtcdError::Refused))
    }
}

impl Member {
    async fn list(&self) -> Option<MemberList> {
        if self.hides_members.load(Ordering::Relaxed) {
            return None;
        }
        let asked = MemberList::ask(self.channel.clone());
        let answer = tokio::time::timeout(limits::ETCD_CALL, asked).await.ok()?;
        let is_refused = answer.as_ref().err().and_then(refusal).is_some();
        self.hides_members.store(is_refused, Ordering::Relaxed);
        answer.ok()
    }

    async fn renew(&self, lease: LeaseId) -> Result<(), KeepAliveError> {
        let renewals = || lock(&self.renewals);
        // Taken out, so that a stream with an unanswered request is dropped with this future.
        let kept = renewals().take();
        let renewed = match kept {
            Some(stream) => renew_on(stream, lease).await.ok(),
            None => None,
        };
        let stream = match renewed {
            Some(stream) => stream,
            // The member may have restarted since the last renewal.
            None => renew_on(self.client.lease_keeper(), lease).await?,
        };
        *renewals() = Some(stream);
        Ok(())
    }
}

async fn renew_on(mut stream: LeaseKeeper, lease: LeaseId) -> Result<LeaseKeeper, KeepAliveError> {
    stream.keep_alive(lease);
    let ended = || KeepAliveError::new(KeepAliveErrorKind::Unavailable, "it ended the renewals", None);
    stream.try_next().await?.ok_or_else(ended)?;
    Ok(stream)
}

/// The cause and the cure, if this is an answer of etcd that will not change by itself.
fn refusal(status: &tonic::Status) -> Option<String> {
    let said = status.message().strip_prefix("etcdserver: ")?;
    Some(match status.code() {
        Code::ResourceExhausted if said.contains("space exceeded") => {
            "etcd refuses writes, because its space is used up (alarm NOSPACE): run `etcdctl compact \
             --physical` with the revision from `etcdctl endpoint status -w json`, then `etcdctl defrag \
             --cluster` and `etcdctl alarm disarm`"
                .to_owned()
        }
        Code::DataLoss => format!("etcd refuses calls ({said}): see `etcdctl alarm list`"),
        Code::PermissionDenied | Code::Unauthenticated => format!(
            "etcd refuses this manager ({said}): let the user in its certificate read and write its prefix"
        ),
        Code::InvalidArgument => format!("etcd refuses the call ({said}): check its users and limits"),
        _ => return None,
    })
}

fn client_of(endpoint: Endpoint) -> Result<Client, Box<dyn Error>> {
    Ok(Client::builder().add_endpoint(endpoint).retry_never().build()?)
}

fn endpoint(url: &str, options: &EtcdOptions) -> Result<Endpoint, Box<dyn Error>> {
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
    Ok(endpoint)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lasting_answers_of_etcd_are_refusals() {
        let of = |code, said: &str| refusal(&tonic::Status::new(code, said));
        let full = of(
            Code::ResourceExhausted,
            "etcdserver: mvcc: database space exceeded",
        );
        assert!(full.unwrap().contains("NOSPACE"));
        let denied = of(Code::PermissionDenied, "etcdserver: permission denied");
        assert!(denied.unwrap().contains("(permission denied)"));
        assert_eq!(of(Code::ResourceExhausted, "etcdserver: too many requests"), None);
        assert_eq!(of(Code::Unavailable, "etcdserver: no leader"), None);
        assert_eq!(of(Code::PermissionDenied, "a proxy's answer"), None);
    }
}
