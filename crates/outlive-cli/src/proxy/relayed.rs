//! Leads TCP connections to the owner of a service's region, without reading their bytes.

use std::net::TcpListener;
use std::time::{Duration, Instant};

use outlive::Session;
use outlive::status::{MemberKind, MemberState};
use outlive_run::relay::{Relay, RelayOptions};
use outlive_server::daemon::proxy_metrics::Figures;
use tokio::sync::watch;

use super::owner::{self, Owner, Sighting};
use super::reports::{Report, await_change};
use super::{Router, kind};
use crate::exit::Exit;
use crate::failure::Failure;

/// How long clients wait for a manager to say whether a new owner is ready.
const ANSWER_WITHIN: Duration = Duration::from_millis(500);

pub(crate) struct Relayed {
    kind: MemberKind,
    relay: Relay,
    sightings: watch::Receiver<Sighting>,
    /// With the time at which it became known.
    owner: Option<(Owner, Instant)>,
    state: State,
    /// The report and the sighting are of different regions, so one of them is out of date.
    has_two_regions: bool,
    /// How many owners have been given clients.
    primaries: u64,
}

/// What happens to new clients. They wait in every state but the last.
#[derive(PartialEq, Eq)]
enum State {
    NoOwner,
    /// The owner's address has this flaw.
    Unusable(String),
    Starting,
    Forwarding,
}

impl Relayed {
    pub(crate) fn start(
        session: &Session,
        name: &str,
        kind: MemberKind,
        listener: TcpListener,
        options: &RelayOptions,
    ) -> Result<Self, Failure> {
        let cannot = |error| Failure::new(Exit::Failure, format!("cannot start the relay: {error}"));
        Ok(Self {
            kind,
            relay: Relay::over(listener, options).map_err(cannot)?,
            sightings: owner::follow(session, name)?,
            owner: None,
            state: State::NoOwner,
            has_two_regions: false,
            primaries: 0,
        })
    }

    /// A member owns its region before it has applied the state, and refuses requests until then.
    fn is_ready(&self, owner: &Owner, known_since: Instant, report: &Report) -> bool {
        // The owner counts as fenced while a member of a deleted region has a higher generation.
        let serves = |state| matches!(state, MemberState::Primary | MemberState::Fenced);
        let mut living = report.members.iter().filter(|it| it.state.lives());
        match living.find(|it| it.address == owner.address) {
            // The relay of `run` holds clients itself until the program has passed its check.
            _ if self.kind == MemberKind::Program => true,
            Some(it) if serves(it.state) && it.generation >= owner.generation => true,
            Some(_) => known_since.max(report.received).elapsed() >= ANSWER_WITHIN,
            None => known_since.elapsed() >= ANSWER_WITHIN,
        }
    }
}

impl Router for Relayed {
    fn update(&mut self, report: &Report) -> Result<(), Failure> {
        kind::check_unchanged(report, self.kind)?;
        let sighted = self.sightings.borrow_and_update().owner.clone();
        self.has_two_regions = sighted.as_ref().is_some_and(|it| it.region != report.region.id);
        // After a region was replaced, an old report alone would bring a former owner back.
        let known = self.owner.as_ref().map(|(known, _)| known);
        let other = if self.has_two_regions {
            known
        } else {
            sighted.as_ref()
        };
        let owner = Owner::of(&report.region).or_later(other);
        let known_since = match self.owner.take() {
            Some((known, since)) if known == owner => since,
            // Also at the same address, which may have moved to another host.
            _ => {
                self.relay.forward_to(None);
                self.state = State::NoOwner;
                Instant::now()
            }
        };
        if self.state != State::Forwarding && !owner.address.is_empty() {
            self.state = match kind::flaw(&owner.address, report, self.relay.address()) {
                Some(flaw) => State::Unusable(flaw),
                None if self.is_ready(&owner, known_since, report) => {
                    self.relay.forward_to_host(Some(owner.address.clone()));
                    self.primaries += 1;
                    State::Forwarding
                }
                None => State::Starting,
            };
        }
        self.owner = Some((owner, known_since));
        Ok(())
    }

    fn awaits_report(&self) -> bool {
        self.state == State::Starting || self.has_two_regions
    }

    async fn changed(&mut self) {
        await_change(&mut self.sightings).await;
    }

    fn figures(&self) -> Figures {
        let owner = self.owner.as_ref().filter(|_| self.state == State::Forwarding);
        Figures {
            primary: owner.map(|(owner, _)| owner.address.clone()),
            clients: self.relay.clients(),
            connections: self.relay.connections(),
            primary_changes: self.primaries.saturating_sub(1),
            ..Figures::default()
        }
    }

    fn warnings(&self) -> Vec<String> {
        let obstacle = match &self.state {
            State::Unusable(flaw) => Some(flaw.clone()),
            _ => self
                .relay
                .failure()
                .map(|how| format!("the last client did not reach the primary: {how}")),
        };
        let blindness = self.sightings.borrow().is_blind.then(|| {
            "the region's units cannot be read, so only a manager can tell the proxy of a takeover".to_owned()
        });
        [obstacle, blindness, self.relay.crowding()]
            .into_iter()
            .flatten()
            .collect()
    }
}
