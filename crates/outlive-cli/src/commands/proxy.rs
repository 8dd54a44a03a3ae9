//! `outlive proxy`: one address that always leads to a service's primary.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Args;
use outlive::Session;
use outlive::status::MemberKind;
use outlive_kv::Tls;
use outlive_kv::proxy::ProxyOptions;
use outlive_kv::transfer::ClientTls;
use outlive_run::relay::RelayOptions;
use outlive_server::daemon::probes;
use outlive_server::daemon::proxy_metrics::{self, Figures};
use serde_json::json;
use tokio::net::{TcpListener, TcpSocket};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{oneshot, watch};

use super::kv::{file_name, read_tls, room_for};
use crate::background::{Background, Log};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::listening::listening_address;
use crate::member::wait_for;
use crate::output::Output;
use crate::pod::Probes;
use crate::proxy::key_value::{self, KeyValue};
use crate::proxy::relayed::Relayed;
use crate::proxy::reports::{Report, Reports};
use crate::proxy::{Router, follow, kind};
use crate::quantity::parse_time;
use crate::{service, spool};

/// Connections that wait to be accepted. All clients come back together after a takeover.
const BACKLOG: u32 = 4096;

const EXAMPLES: &str = "\
Examples:
  outlive proxy cache --listen 127.0.0.1:6379             for the pair of `outlive kv --pair cache`
  outlive proxy db --listen 127.0.0.1:5432 --detach       for the program of `outlive run --name db`";

/// Give clients one address that always leads to a service's primary
///
/// Run it beside the application. For `outlive kv` it keeps each client's connection through a
/// takeover, and repeats what was in flight without applying it twice. For a program under `outlive
/// run`, and for your own pair, it forwards TCP connections: new ones wait until a member is ready,
/// and those to a former primary are reset. It needs only the right to read the service's region.
/// SIGTERM and Ctrl-C end it.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Proxy {
    /// The name of the pair or the program
    name: String,
    /// Where the proxy listens for clients; port 0 takes a free one
    #[arg(long, value_name = "ADDR", value_parser = listening_address)]
    listen: SocketAddr,
    /// How long a client waits for a primary, before its command fails or its connection is reset
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = parse_time)]
    patience: Duration,
    /// Clients at a time, as far as the limit on open files allows
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..))]
    max_clients: u32,
    /// For kv: file with certificate authorities to trust for the members' certificates, besides
    /// those of the system, in PEM format
    #[arg(long, value_name = "FILE")]
    tls_ca: Option<PathBuf>,
    /// For kv: file with the certificate that the proxy shows to its clients, in PEM format: all
    /// their connections then use TLS 1.3
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    tls_certificate: Option<PathBuf>,
    /// File with the private key of --tls-certificate
    #[arg(long, value_name = "FILE", requires = "tls_certificate")]
    tls_key: Option<PathBuf>,
    /// Allow an address other than loopback without both TLS and a password of the members
    #[arg(long)]
    insecure: bool,
    /// Serve metrics for Prometheus at http://ADDR/metrics, unencrypted and without authentication
    #[arg(long, value_name = "ADDR", value_parser = listening_address)]
    metrics: Option<SocketAddr>,
    /// Allow --metrics on an address that other machines reach
    #[arg(long, requires = "metrics")]
    metrics_public: bool,
    #[command(flatten)]
    probes: Probes,
    #[command(flatten)]
    background: Background,
}

/// Prints what a running proxy does, and gives its figures to probes and metrics.
struct Announcer<'a> {
    name: &'a str,
    output: Output,
    address: SocketAddr,
    metrics: Option<SocketAddr>,
    /// Until the proxy has gone into the background.
    log: Option<Log>,
    /// It does that when it has a primary, and waits for one as long as a client would.
    patience: Duration,
    began: Instant,
    figures: watch::Sender<Figures>,
    warnings: Vec<String>,
}

impl Proxy {
    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        if self.background.is_wanted() {
            return self.background.start();
        }
        self.background.enter()?;
        self.check_exposure()?;
        let output = invocation.output;
        let tls = self.tls_certificate.as_deref().zip(self.tls_key.as_deref());
        let tls = tls
            .map(|(certificate, key)| read_tls(certificate, key))
            .transpose()?;
        spool::start();
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = outlive::layers::threads::check_room(1).and_then(|()| runtime.enable_all().build());
        let runtime =
            runtime.map_err(|error| Failure::new(Exit::Failure, format!("cannot start threads: {error}")))?;
        let cannot_listen = |error| Failure::listening("clients", self.listen, &error, "--listen");
        // Clients that come before the service is found wait in the kernel's queue.
        let listener = runtime
            .block_on(async { listen(self.listen) })
            .map_err(cannot_listen)?;
        let address = listener.local_addr().map_err(cannot_listen)?;
        let (figures, shown) = watch::channel(Figures::default());
        let metrics = self
            .metrics
            .map(|at| proxy_metrics::serve(at, &self.name, shown.clone()));
        let metrics = metrics.transpose()?;
        self.probes.serve(output)?;
        let _primary = probes::primary_unless(move || {
            shown
                .borrow()
                .primary
                .is_none()
                .then(|| "it knows no primary".to_owned())
        });
        let (session, report, kind) = self.find(invocation)?;
        kind::check_addresses(&report, address)?;
        let announcer = Announcer {
            name: &self.name,
            output,
            address,
            metrics,
            log: self
                .background
                .log(self.log_path(&invocation.context_path()?, address))?,
            patience: self.patience,
            began: Instant::now(),
            figures,
            warnings: Vec::new(),
        };
        let ended = runtime.block_on(async {
            if kind == MemberKind::KeyValue {
                let router = KeyValue::new(self.key_value_options(&report, tls, output)?, address);
                let (proxy, reports) = (router.proxy(), Reports::start(&session, report)?);
                let (stop, stopped) = oneshot::channel::<()>();
                let following = async {
                    let _stop = stop;
                    announcer.serve(kind, router, reports).await
                };
                tokio::join!(following, proxy.serve(listener, async { drop(stopped.await) })).0
            } else {
                let options = self.relay_options(output)?;
                let listener = listener.into_std().map_err(cannot_listen)?;
                let router = Relayed::start(&session, &self.name, kind, listener, &options)?;
                announcer
                    .serve(kind, router, Reports::start(&session, report)?)
                    .await
            }
        });
        // A thread may still wait for a name server.
        runtime.shutdown_background();
        ended
    }

    /// Whether other hosts reach `--listen`, and the operator has not accepted the risk.
    fn must_protect(&self) -> bool {
        !self.listen.ip().is_loopback() && !self.insecure
    }

    fn check_exposure(&self) -> Result<(), Failure> {
        if self.must_protect() && self.tls_certificate.is_none() {
            return Err(Failure::usage(format!(
                "{} is not a loopback address and connections are not encrypted; use TLS for a key-value pair, or allow it with --insecure",
                self.listen
            )));
        }
        match self.metrics {
            Some(address) if !address.ip().is_loopback() && !self.metrics_public => {
                Err(Failure::usage(format!(
                    "metrics at {address} would show to any host that reaches it: use a loopback address, or add --metrics-public"
                )))
            }
            _ => Ok(()),
        }
    }

    /// Waits for a manager, and until the kind of the service is known. A proxy that answers probes
    /// also waits for the region, since `/ready` shows that.
    fn find(&self, invocation: &Invocation) -> Result<(Session, Report, MemberKind), Failure> {
        let session = wait_for(&[Exit::Unreachable], || invocation.session())?;
        let mut awaited = vec![Exit::Unreachable, Exit::TryAgain];
        awaited.extend(self.probes.are_wanted().then_some(Exit::NoSuchRegion));
        let name = &self.name;
        wait_for(&awaited, || {
            let report = Report::ask(&session, name).map_err(|error| match Failure::from(error) {
                failure if failure.exit == Exit::NoSuchRegion => failure.and(&format!(
                    "start the service first, and let the proxy's identity read its region: `outlive region grant {name} --reader IDENTITY`"
                )),
                failure => failure,
            })?;
            let absent = || Failure::new(Exit::TryAgain, format!("no member of {name} is running"));
            let kind = kind::of(&report)?.ok_or_else(absent)?;
            Ok((session.clone(), report, kind))
        })
    }

    fn key_value_options(
        &self,
        report: &Report,
        tls: Option<Tls>,
        output: Output,
    ) -> Result<ProxyOptions, Failure> {
        let (name, member) = (&self.name, report.members.first());
        let clients = member.and_then(|member| member.clients.as_ref());
        if self.must_protect() && clients.is_some_and(|clients| clients.password.is_none()) {
            return Err(Failure::usage(format!(
                "{} is not a loopback address and {name} asks its clients for no password; give its members --password-file, or allow it with --insecure",
                self.listen
            )));
        }
        let uses_tls = member
            .and_then(key_value::uses_tls)
            .unwrap_or(self.tls_ca.is_some());
        if self.tls_ca.is_some() && !uses_tls {
            return Err(Failure::usage(format!(
                "the members of {name} do not use TLS: give them --tls-certificate, or leave --tls-ca out"
            )));
        }
        let read = |path: &Path| {
            std::fs::read(path).map_err(|error| Failure::file("read the certificates in", path, &error))
        };
        let authorities = self.tls_ca.as_deref().map(read).transpose()?;
        let member_tls = uses_tls.then(|| ClientTls::from_pem(authorities.as_deref(), None));
        let mut options = ProxyOptions::new(name);
        options.member_tls = member_tls.transpose()?.map(|tls| tls.config());
        (options.tls, options.requires_password) = (tls, self.must_protect());
        (options.patience, options.max_clients) = (self.patience, self.max_clients(output));
        Ok(options)
    }

    fn relay_options(&self, output: Output) -> Result<RelayOptions, Failure> {
        if self.tls_ca.is_some() || self.tls_certificate.is_some() {
            return Err(Failure::usage(format!(
                "the options for TLS are only for `outlive kv`: the proxy passes the bytes of {} on unchanged, including its own TLS",
                self.name
            )));
        }
        Ok(RelayOptions {
            max_connections: self.max_clients(output),
            patience: self.patience,
        })
    }

    /// Each client takes a descriptor for its own connection, and one for that to the member.
    fn max_clients(&self, output: Output) -> usize {
        room_for("proxy", self.max_clients as usize, 2, output)
    }

    fn log_path(&self, context: &Path, address: SocketAddr) -> PathBuf {
        let mut folder = context.as_os_str().to_owned();
        folder.push(".proxies");
        PathBuf::from(folder).join(format!("{}@{address}.log", file_name(&self.name)))
    }
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

impl Announcer<'_> {
    /// Follows the service until a signal arrives.
    async fn serve(mut self, kind: MemberKind, router: impl Router, reports: Reports) -> Result<(), Failure> {
        let cannot_catch = |error| Failure::new(Exit::Failure, format!("cannot catch signals: {error}"));
        let mut terminate = signal(SignalKind::terminate()).map_err(cannot_catch)?;
        let mut interrupt = signal(SignalKind::interrupt()).map_err(cannot_catch)?;
        crate::first_process::signals_are_handled();
        self.begin(kind)?;
        let ended = tokio::select! {
            ended = follow(router, reports, |figures, warnings| self.show(figures, warnings)) => ended,
            _ = terminate.recv() => Ok(()),
            _ = interrupt.recv() => Ok(()),
        };
        service::stopping();
        ended
    }

    fn begin(&mut self, kind: MemberKind) -> Result<(), Failure> {
        let metrics = self.metrics.map(|address| format!("http://{address}/metrics"));
        let event = json!({
            "event": "listening",
            "version": crate::VERSION,
            "name": self.name,
            "kind": kind,
            "address": self.address.to_string(),
            "metrics": metrics,
        });
        let metrics = metrics.map(|url| format!(", metrics {url}")).unwrap_or_default();
        let text = format!("proxy for {}: listening on {}{metrics}", self.name, self.address);
        service::ready(&text);
        self.output.result(&event, || text)
    }

    /// Goes into the background, if that is wanted and clients can be served.
    fn detach(&mut self, has_primary: bool) -> Result<(), Failure> {
        if let Some(log) = self.log.take_if(|_| has_primary) {
            return log.take_over_output(self.output);
        }
        if self.log.is_none() || self.began.elapsed() < self.patience {
            return Ok(());
        }
        let (name, patience) = (self.name, self.patience);
        let why = self
            .warnings
            .last()
            .map(|why| format!(" ({why})"))
            .unwrap_or_default();
        let message = format!(
            "the proxy has reached no primary of {name} for {patience:?}{why}: see `outlive status {name}`, or raise --patience"
        );
        Err(Failure::new(Exit::TryAgain, message))
    }

    /// Prints each change of the primary, and each warning when it begins to apply.
    fn show(&mut self, figures: Figures, warnings: Vec<String>) -> Result<(), Failure> {
        for warning in warnings.iter().filter(|it| !self.warnings.contains(it)) {
            self.output.warn(warning);
        }
        self.warnings = warnings;
        let primary = figures.primary.clone();
        self.detach(primary.is_some())?;
        if self.figures.send_replace(figures).primary == primary {
            return Ok(());
        }
        let text = match &primary {
            Some(primary) => format!("proxy for {}: the primary is {primary}", self.name),
            None => format!("proxy for {}: clients wait for a primary", self.name),
        };
        service::status(&text);
        let event = json!({"event": "primary", "name": self.name, "primary": primary});
        self.output.result(&event, || text)
    }
}
