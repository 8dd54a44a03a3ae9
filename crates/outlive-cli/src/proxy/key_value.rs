//! Tells the proxy of `outlive-kv` which members a pair has. It asks them itself which is primary.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use outlive::status::{MemberKind, MemberView};
use outlive_kv::proxy::{Proxy, ProxyOptions};
use outlive_server::daemon::proxy_metrics::Figures;
use tokio::sync::watch;

use super::reports::Report;
use super::{Router, kind};
use crate::exit::Exit;
use crate::failure::Failure;

/// A search for the primary that takes longer is no ordinary takeover, so its reason is printed.
const SLOW_SEARCH: Duration = Duration::from_secs(2);

pub(crate) struct KeyValue {
    proxy: Proxy,
    members: watch::Sender<Vec<String>>,
    listen: SocketAddr,
    uses_tls: bool,
    flaws: Vec<String>,
    seeks_since: Option<Instant>,
}

impl KeyValue {
    pub(crate) fn new(options: ProxyOptions, listen: SocketAddr) -> Self {
        outlive::layers::pages::keep_freed(crate::KEPT_BUFFER_BYTES);
        let (members, known) = watch::channel(Vec::new());
        Self {
            uses_tls: options.member_tls.is_some(),
            proxy: Proxy::new(options, known),
            members,
            listen,
            flaws: Vec::new(),
            seeks_since: None,
        }
    }

    pub(crate) fn proxy(&self) -> Proxy {
        self.proxy.clone()
    }
}

/// Whether a member's clients use TLS. `None` if it does not say.
pub(crate) fn uses_tls(member: &MemberView) -> Option<bool> {
    member.clients.as_ref().map(|clients| clients.issuer.is_some())
}

impl Router for KeyValue {
    fn update(&mut self, report: &Report) -> Result<(), Failure> {
        kind::check_unchanged(report, MemberKind::KeyValue)?;
        if kind::primary(report).and_then(uses_tls) == Some(!self.uses_tls) {
            let change = if self.uses_tls { "no longer" } else { "now" };
            let name = &report.region.name;
            let message = format!("the primary of {name} {change} uses TLS: start the proxy again");
            return Err(Failure::new(Exit::Failure, message));
        }
        let since = self.seeks_since.unwrap_or_else(Instant::now);
        self.seeks_since = self.awaits_report().then_some(since);
        // The owner may be a member that reaches its units, but not the manager.
        let owner = Some(&report.region.owner).filter(|owner| !owner.is_empty());
        let reported = report.members.iter().map(|member| &member.address);
        let mut members: Vec<_> = reported.chain(owner).cloned().collect();
        if !report.is_complete {
            members.extend(self.members.borrow().iter().cloned());
        }
        members.sort();
        members.dedup();
        self.flaws.clear();
        members.retain(|address| {
            let flaw = kind::flaw(address, report, self.listen);
            flaw.map(|flaw| self.flaws.push(flaw)).is_none()
        });
        self.members
            .send_if_modified(|known| std::mem::replace(known, members.clone()) != members);
        Ok(())
    }

    fn awaits_report(&self) -> bool {
        self.proxy.figures().primary.is_none()
    }

    async fn changed(&mut self) {
        std::future::pending().await
    }

    fn figures(&self) -> Figures {
        let figures = self.proxy.figures();
        Figures {
            primary: figures.primary,
            clients: figures.clients,
            connections: figures.connections,
            primary_changes: figures.primary_changes,
            repeated_commands: Some(figures.repeated_commands),
            failed_commands: Some(figures.failed_commands),
            ..Figures::default()
        }
    }

    fn warnings(&self) -> Vec<String> {
        let is_slow = self
            .seeks_since
            .is_some_and(|since| since.elapsed() >= SLOW_SEARCH);
        let why = self.proxy.why_no_primary().filter(|_| is_slow);
        let search = why.map(|why| format!("no primary is found: {why}"));
        self.flaws.iter().cloned().chain(search).collect()
    }
}
