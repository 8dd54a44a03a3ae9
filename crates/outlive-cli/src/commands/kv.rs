//! `outlive kv`: one member of a key-value pair.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use outlive::{Level, RegionSpec};
use outlive_kv::{KvOptions, Password, ServeError, Server, Tls};
use outlive_pair::{PairConfig, Role, RoleView, Takeover};
use outlive_server::daemon::kubernetes::Service;
use outlive_server::daemon::{probes, process};
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};

use crate::background::{Background, Log};
use crate::creation::Copies;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::listening::{check_contact, listening_address};
use crate::member::{self, Member};
use crate::open_args::LevelName;
use crate::output::Output;
use crate::pod::{Probes, ServiceArguments};
use crate::quantity::{parse_size, parse_time};
use crate::service_address::{AddressArguments, follow_role};
use crate::views::micros;
use crate::{password, secret_file, service};

/// A member that is still starting after this time says why, and then repeats that.
const SLOW_START: Duration = Duration::from_secs(3);
const REMIND_EVERY: Duration = Duration::from_secs(60);
/// Descriptors that clients must leave for the connections to units and managers.
const OWN_DESCRIPTORS: u64 = 128;

/// Run one member of a key-value pair that speaks the Redis protocol
///
/// The first member of a pair becomes primary, the second its backup; when the primary dies the
/// backup takes over. Members find one another through the manager. Prints a line when it listens
/// and one for each change of its role. SIGTERM and Ctrl-C hand over as planned.
#[derive(Debug, Args)]
pub(crate) struct Kv {
    /// The pair's name, which is its region's
    #[arg(long, value_name = "NAME")]
    pair: String,
    /// Where this member listens for clients; port 0 takes a free one
    #[arg(long, value_name = "ADDR", value_parser = listening_address)]
    listen: SocketAddr,
    /// Where this member also listens as a Redis Sentinel, for clients that want one apart from the
    /// data
    #[arg(long, value_name = "ADDR", value_parser = listening_address)]
    sentinel: Option<SocketAddr>,
    /// Where clients reach this member, if not at --listen
    #[arg(long, value_name = "HOST:PORT")]
    advertise: Option<String>,
    #[command(flatten)]
    address: AddressArguments,
    /// Level that a request's commit must reach; default: the strongest that the unit's medium
    /// offers
    #[arg(long, value_enum)]
    level: Option<LevelName>,
    /// First size of the pair's region, which grows with the state
    #[arg(long, default_value = "256MiB", value_parser = parse_size)]
    size: u64,
    /// Largest snapshot of the region at first; default: a quarter of its size
    #[arg(long, value_parser = parse_size)]
    max_snapshot: Option<u64>,
    #[command(flatten)]
    copies: Copies,
    #[command(flatten)]
    member: Member,
    /// How often the primary sends a heartbeat
    #[arg(long, value_name = "TIME", default_value = "20ms", value_parser = parse_time)]
    heartbeat: Duration,
    /// How long the primary may send no heartbeat before the backup process takes over
    #[arg(long, value_name = "TIME", default_value = "200ms", value_parser = parse_time)]
    suspect_after: Duration,
    /// As primary, answer reads from memory during a short lease, and not after a round trip to the
    /// units. A takeover takes 45 ms longer, and a read can be stale if this host is paused
    /// together with its clock
    #[arg(long)]
    leased_reads: bool,
    /// Takeovers within a minute after which the pair stops instead of retrying forever
    #[arg(long, value_name = "COUNT", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
    crash_loop: u32,
    /// File that records which region this member belongs to, so that it refuses any other after a
    /// restart; default: below $STATE_DIRECTORY if that is set, otherwise beside the context file
    #[arg(long, value_name = "FILE")]
    remember: Option<PathBuf>,
    /// Give up the state that this member had, and accept the region that the unit has now, or
    /// create an empty one. To keep a running member's state instead, use `outlive rehome`
    #[arg(long)]
    discard_state: bool,
    /// Clients at a time, as far as the limit on open files allows
    #[arg(long, default_value_t = 10_000)]
    max_clients: usize,
    /// File with the password that clients must give; line ends after it do not count
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// File with the certificate that this member shows to its clients, in PEM format: all
    /// connections then use TLS 1.3
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    tls_certificate: Option<PathBuf>,
    /// File with the private key of --tls-certificate
    #[arg(long, value_name = "FILE", requires = "tls_certificate")]
    tls_key: Option<PathBuf>,
    /// Allow addresses other than loopback without both a password and TLS
    #[arg(long)]
    insecure: bool,
    #[command(flatten)]
    probes: Probes,
    #[command(flatten)]
    service: ServiceArguments,
    #[command(flatten)]
    background: Background,
}

impl Kv {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        if self.background.is_wanted() {
            return self.background.start();
        }
        self.background.enter()?;
        outlive::layers::pages::keep_freed(crate::KEPT_BUFFER_BYTES);
        let mut options = self.options();
        options.max_clients = room_for("member", self.max_clients, 1, invocation.output);
        self.protect(&mut options, invocation.output)?;
        if let Some(advertise) = &self.advertise {
            check_contact("--advertise", advertise)?;
        }
        let addresses = self.address.addresses()?;
        let is_heard = |it: &&outlive_run::address::Address| {
            self.listen.ip().is_unspecified() && (self.listen.is_ipv6() || it.ip().is_ipv4())
        };
        if let Some(unheard) = addresses.iter().find(|it| !is_heard(it)) {
            return Err(Failure::usage(format!(
                "this member would not listen at {}: give --listen 0.0.0.0:PORT, or [::]:PORT for IPv6",
                unheard.ip()
            )));
        }
        options.moving_addresses = addresses.iter().map(|it| it.ip()).collect();
        options.check().map_err(failure)?;
        let advertised = self.advertise.clone().unwrap_or_else(|| self.listen.to_string());
        let kubernetes = self.service.service(Some(&advertised))?;
        if let Err(error) = outlive_pair::start_keeper() {
            tracing::debug!(%error, "no keeper: a kill is noticed only when the memory is freed");
        }
        crate::spool::start();
        self.probes.serve(invocation.output)?;
        let session = member::connect(invocation, &self.pair, self.probes)?;
        self.copies.warn_if_other(&session, &self.pair, invocation.output);
        let remember_in = match &self.remember {
            Some(path) => path.clone(),
            None => self.remembers_in(&invocation.context_path()?),
        };
        let log = format!("{}@{}.log", file_name(&self.pair), self.listen);
        let log = self.background.log(remember_in.with_file_name(log))?;
        options.pair.remember_in = Some(remember_in);
        let output = invocation.output;
        // Half of the cores, because the unit and the clients need processors as well. With a
        // single thread, no request has to wake another thread.
        let workers = std::thread::available_parallelism().map_or(1, |cores| (cores.get() / 2).max(1));
        let runtime = outlive::layers::threads::runtime(workers, "clients")
            .map_err(|error| Failure::new(Exit::Failure, format!("cannot start threads: {error}")))?;
        runtime.block_on(async {
            let server = Server::start(session.clone(), options).await.map_err(failure)?;
            let address = self
                .advertise
                .clone()
                .unwrap_or_else(|| server.address().to_string());
            self.member.claim_if_preferred(&session, &self.pair, &address);
            let [judged, routed, warned] = std::array::from_fn(|_| server.member().clone());
            let _ready = probes::require(move || judged.obstacle());
            let _primary = probes::primary_unless(server.why_not_primary());
            let (owned, warn) = (move || routed.owned(), move |text| warned.warn(text));
            let route = |service: Service| service.route(&session, &self.pair, owned, warn);
            let _routing = kubernetes.map(route).transpose()?;
            if !addresses.is_empty() {
                tokio::spawn(follow_role(&server, &addresses, self.suspect_after)?);
            }
            self.tell_addresses(&server, output)?;
            let last = self.follow(&server, output, log).await?;
            match last.stopped {
                Some(why) => Err(Failure::new(
                    Exit::Failure,
                    format!("pair {} stopped: {why}", self.pair),
                )),
                None => {
                    service::stopping();
                    server.stop().await;
                    Ok(())
                }
            }
        })
    }

    fn tell_addresses(&self, server: &Server, output: Output) -> Result<(), Failure> {
        let sentinel = server.sentinel_address().map(|address| address.to_string());
        let listening = json!({
            "event": "listening",
            "version": crate::VERSION,
            "pair": self.pair,
            "address": server.address().to_string(),
            "sentinel": sentinel,
        });
        output.result(&listening, || {
            let sentinel = sentinel
                .as_ref()
                .map(|address| format!(", as a Sentinel on {address}"));
            let sentinel = sentinel.unwrap_or_default();
            format!("pair {}: listening on {}{sentinel}", self.pair, server.address())
        })
    }

    /// The default file in which this pair's members remember their region.
    fn remembers_in(&self, context: &Path) -> PathBuf {
        let name = format!("{}.json", file_name(&self.pair));
        // systemd sets this variable for a service that has a state directory.
        match std::env::var_os("STATE_DIRECTORY").filter(|folder| !folder.is_empty()) {
            Some(folder) => PathBuf::from(folder).join("pairs").join(name),
            None => {
                let mut folder = context.as_os_str().to_owned();
                folder.push(".pairs");
                PathBuf::from(folder).join(name)
            }
        }
    }

    /// Prints each change of role until a signal arrives or the member ends. With a `log`, it goes
    /// into the background once it serves or follows, and fails if it can do neither.
    async fn follow(
        &self,
        server: &Server,
        output: Output,
        mut log: Option<Log>,
    ) -> Result<RoleView, Failure> {
        let cannot_catch = |error| Failure::new(Exit::Failure, format!("cannot catch signals: {error}"));
        let mut terminate = signal(SignalKind::terminate()).map_err(cannot_catch)?;
        let mut interrupt = signal(SignalKind::interrupt()).map_err(cannot_catch)?;
        crate::first_process::signals_are_handled();
        // The signal handlers are installed, so from now on a signal to end leads to a hand-over.
        service::ready(&format!("pair {}: listening on {}", self.pair, server.address()));
        let mut changes = server.member().changes();
        let mut shown = None;
        let mut reminder = Box::pin(tokio::time::sleep(SLOW_START));
        loop {
            let view = changes.borrow_and_update().clone();
            let missing = server.member().missing().filter(|_| view.role == Role::Holding);
            let now = Some((view.role, view.generation, missing.clone()));
            if let Some(missing) = missing.as_ref().filter(|_| log.is_some()) {
                let message = format!("pair {} cannot serve: {missing}", self.pair);
                return Err(Failure::new(Exit::Failure, message));
            }
            if shown != now {
                shown = now;
                reminder.set(tokio::time::sleep(SLOW_START));
                service::status(&self.text(&view, missing.as_deref()));
                output.result(&self.event(&view, missing.as_deref()), || {
                    self.text(&view, missing.as_deref())
                })?;
            }
            if view.role == Role::Stopped {
                return Ok(view);
            }
            if matches!(
                view.role,
                Role::Primary | Role::HandingOver | Role::Backup | Role::Suspecting
            ) && let Some(log) = log.take()
            {
                log.take_over_output(output)?;
            }
            tokio::select! {
                changed = changes.changed() => if changed.is_err() { return Ok(view) },
                () = &mut reminder, if view.role == Role::Starting => {
                    let why = server.member().waits_for();
                    why.iter().for_each(|why| output.warn(&format!("pair {} waits: {why}", self.pair)));
                    let pause = if why.is_some() { REMIND_EVERY } else { SLOW_START };
                    reminder.set(tokio::time::sleep(pause));
                }
                _ = terminate.recv() => return Ok(view),
                _ = interrupt.recv() => return Ok(view),
            }
        }
    }

    fn event(&self, view: &RoleView, missing: Option<&str>) -> Value {
        json!({
            "event": "role",
            "pair": self.pair,
            "role": view.role.to_string(),
            "generation": view.generation,
            "primary": view.primary,
            "stopped": view.stopped,
            "missing": missing,
            "takeover": view.last_takeover.as_ref().map(takeover),
        })
    }

    fn text(&self, view: &RoleView, missing: Option<&str>) -> String {
        if let Some(missing) = missing {
            return format!(
                "pair {}: keeps its state and serves no client: {missing}",
                self.pair
            );
        }
        let role = role_text(view.role, view.primary.as_deref());
        format!("pair {}: {role}, generation {}", self.pair, view.generation)
    }

    /// The region that this command creates if there is none.
    pub(super) fn region(&self) -> RegionSpec {
        let region = RegionSpec::checkpoint(self.size).max_snapshot(self.max_snapshot.unwrap_or(0));
        self.copies.of(region)
    }

    fn options(&self) -> KvOptions {
        let advertise = self.advertise.clone().unwrap_or_default();
        let mut pair = PairConfig::new(&self.pair, advertise, Some(self.region()));
        pair.level = self.level.map(Level::from);
        pair.heartbeat = self.heartbeat;
        pair.suspect_after = self.suspect_after;
        pair.leased_reads = self.leased_reads;
        pair.crash_loop.takeovers = self.crash_loop;
        pair.crash_loop.window = Duration::from_secs(60);
        pair.rehome = self.discard_state;
        pair.long_request_bytes = outlive_kv::request::MAX_REQUEST_BYTES;
        pair.max_size = self.member.max_size;
        let mut options = KvOptions::new(self.listen, pair);
        options.sentinel = self.sentinel;
        options.insecure = self.insecure;
        options
    }
}

fn role_text(role: Role, primary: Option<&str>) -> String {
    match (role, primary) {
        (Role::Backup, Some(primary)) => format!("{role} of {primary}"),
        (Role::Suspecting, Some(primary)) => format!("{role} {primary}"),
        (Role::TakingOver, Some(primary)) => format!("{role} from {primary}"),
        _ => role.to_string(),
    }
}

/// As many of the wanted clients as the limit on open files allows, if each takes so many
/// `descriptors`. The warning calls this process by its `role`.
pub(super) fn room_for(role: &str, wanted: usize, descriptors: u64, output: Output) -> usize {
    let limit = process::allow_open_files().unwrap_or(u64::MAX);
    let room = (limit - OWN_DESCRIPTORS.min(limit / 2)) / descriptors;
    let room = usize::try_from(room).unwrap_or(usize::MAX);
    // The common limit of 20,000 misses a proxy's default by less than a hundredth.
    if room < wanted - wanted / 100 {
        output.warn(&format!(
            "this {role} takes only {room} clients, because it may open {limit} files: raise `ulimit -n`"
        ));
    }
    wanted.min(room)
}

impl Kv {
    /// Reads the password and the certificate.
    fn protect(&self, options: &mut KvOptions, output: Output) -> Result<(), Failure> {
        if let Some(path) = &self.password_file {
            options.password = Some(Password::new(password::read(path, output)?));
        }
        if let (Some(certificate), Some(key)) = (&self.tls_certificate, &self.tls_key) {
            options.tls = Some(read_tls(certificate, key)?);
        }
        Ok(())
    }
}

/// Reads the certificate for clients, and its key.
pub(super) fn read_tls(certificate: &Path, key: &Path) -> Result<Tls, Failure> {
    let chain = std::fs::read(certificate);
    let chain = chain.map_err(|error| Failure::file("read the certificate in", certificate, &error))?;
    let tls = Tls::from_pem(&chain, &secret_file::read("the private key", key)?);
    tls.map_err(|error| Failure::from_error(Exit::Usage, &error))
}

/// Encodes a pair's name as a file name.
pub(super) fn file_name(pair: &str) -> String {
    let mut name = String::new();
    for byte in pair.bytes() {
        if byte.is_ascii_alphanumeric() || b"-_".contains(&byte) {
            name.push(char::from(byte));
        } else {
            name.push_str(&format!("%{byte:02X}"));
        }
    }
    name
}

fn takeover(takeover: &Takeover) -> Value {
    json!({
        "fenced_generation": takeover.fenced_generation,
        "generation": takeover.generation,
        "last_sequence": takeover.last_sequence,
        "unread_sets": takeover.unread_sets,
        "unread_bytes": takeover.unread_bytes,
        "torn_sets": takeover.torn_sets,
        "detect_us": micros(takeover.detect),
        "fence_us": micros(takeover.fence),
        "read_us": micros(takeover.read),
        "resume_us": micros(takeover.resume),
        "total_us": micros(takeover.total),
        "unix_ms": takeover.unix_ms,
    })
}

fn failure(error: ServeError) -> Failure {
    if let ServeError::Listen { address, source } = &error {
        return Failure::listening("clients", *address, source, "--listen or --sentinel");
    }
    let exit = match &error {
        ServeError::NotLoopback(_) | ServeError::NotEncrypted(_) | ServeError::NothingToAdvertise(_) => {
            Exit::Usage
        }
        _ => Exit::Failure,
    };
    Failure::from_error(exit, &error)
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_role_names_the_primary_in_plain_words() {
        for (role, text) in [
            (Role::Backup, "backup of a:1"),
            (Role::Suspecting, "suspecting a:1"),
            (Role::TakingOver, "taking over from a:1"),
            (Role::Primary, "primary"),
        ] {
            assert_eq!(role_text(role, Some("a:1")), text);
        }
    }

    #[test]
    fn a_secret_that_every_user_can_read_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("password");
        fs::write(&path, "secret\n").unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o644)).unwrap();
        let refused = secret_file::read("the password", &path).unwrap_err();
        assert!(refused.message.contains("chmod 600"), "{}", refused.message);
        fs::set_permissions(&path, Permissions::from_mode(0o640)).unwrap();
        assert_eq!(secret_file::read("the password", &path).unwrap(), b"secret\n");
    }
}
