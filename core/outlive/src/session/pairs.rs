//! Calls about pairs: what their members report, and what operators ask of them.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use outlive_proto::v1;

use super::Reaches;
use super::Session;
use super::probes::Port;
#[cfg(doc)]
use crate::Error;
use crate::Result;
use crate::holding::{MemberNotes, MemberOrders, RehomeView};
use crate::status::{HeldState, MemberReport, MemberState, SwitchoverView};

/// How much longer than its own timeout a request to a pair may take before the call gives up.
pub(super) const SWITCHOVER_MARGIN: Duration = Duration::from_secs(5);

/// Differs between the containers of a machine, unless they share its addresses.
static NETWORK: LazyLock<u64> =
    LazyLock::new(|| rustix::fs::stat("/proc/thread-self/ns/net").map_or(0, |it| it.st_ino));

/// This machine's name. Only visible ASCII, because the manager refuses text that could mislead a
/// terminal.
pub(super) static HOST_NAME: LazyLock<String> = LazyLock::new(|| {
    let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    name.chars().filter(char::is_ascii_graphic).take(64).collect()
});

/// An order to all members of a pair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PairOrder {
    /// No backup takes over by itself from now on. A switchover is still carried out.
    Pause,
    /// Ends a pause.
    Resume,
    /// All members end, the primary last.
    Stop,
    /// The status no longer expects the members that have died. The others go on.
    ForgetMissing,
    /// Lets the timers and consumers of a copied or restored pair run. It waits for no member.
    Activate,
}

/// The members that an order has reached.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Directed {
    /// Addresses of the members that have obeyed.
    pub obeyed: Vec<String>,
    /// Addresses of members that have fallen silent, and may still be alive.
    pub silent: Vec<String>,
}

impl Session {
    /// Whether this session has the region open, and reaches all its mirrors by RDMA.
    pub fn uses_rdma(&self, region: &str) -> bool {
        let routes = self.control.transport().routes(region);
        !routes.is_empty() && routes.iter().all(|route| route.kind() == v1::TransportKind::Rdma)
    }

    /// Gives an order to all members of a pair, and waits until those that report have obeyed.
    ///
    /// # Errors
    /// [`Error::NoSuchPair`]; [`Error::TimedOut`], which names the members that have not obeyed.
    pub fn direct(&self, pair: &str, order: PairOrder, timeout: Duration) -> Result<Directed> {
        let order = match order {
            PairOrder::Pause => v1::PairOrder::Pause,
            PairOrder::Resume => v1::PairOrder::Resume,
            PairOrder::Stop => v1::PairOrder::Stop,
            PairOrder::ForgetMissing => v1::PairOrder::ForgetMissing,
            PairOrder::Activate => v1::PairOrder::Activate,
        };
        let request = v1::DirectRequest {
            pair: pair.to_owned(),
            timeout_ms: millis(timeout),
            order: order.into(),
        };
        let mut pairs = self.control.pairs.clone();
        let within = timeout.saturating_add(SWITCHOVER_MARGIN);
        let answer = self
            .control
            .call_within(pair, self.options.retry_for, within, |_| async move {
                pairs.direct(request).await
            });
        answer
            .result
            .map(|v1::DirectResponse { obeyed, silent }| Directed { obeyed, silent })
    }

    /// Asks a pair's primary to hand over to its backup, and waits until it has.
    ///
    /// # Errors
    /// [`Error::NoSuchPair`]; the manager's error if the hand-over is not done within `timeout`.
    pub fn switchover(&self, pair: &str, timeout: Duration) -> Result<SwitchoverView> {
        self.switchover_to(pair, "", timeout)
    }

    /// Like [`switchover`](Self::switchover), to the backup with this address, or with this host in
    /// its address.
    ///
    /// # Errors
    /// As there; [`Error::Invalid`] if `to` names no backup.
    pub fn switchover_to(&self, pair: &str, to: &str, timeout: Duration) -> Result<SwitchoverView> {
        let request = v1::SwitchoverRequest {
            to: to.to_owned(),
            pair: pair.to_owned(),
            timeout_ms: millis(timeout),
        };
        // Not retried: a repeated request could hand over twice.
        let answer = self.control.call_within(
            pair,
            Duration::ZERO,
            timeout.saturating_add(SWITCHOVER_MARGIN),
            |mut client| async move { client.switchover(request).await },
        );
        answer.result.map(|done| SwitchoverView {
            old_primary: done.old_primary,
            new_primary: done.new_primary,
            took: Duration::from_micros(done.took_us),
        })
    }

    /// Restores a pair that no member serves because its region is gone or was replaced. The member
    /// with the newest state writes it to the region of that name, which is created if there is
    /// none. Waits until that member serves.
    ///
    /// # Errors
    /// [`Error::NoSuchPair`] if no member waits with a state; [`Error::Invalid`] if a member serves
    /// the pair; [`Error::TimedOut`].
    pub fn rehome(&self, pair: &str, timeout: Duration) -> Result<RehomeView> {
        let request = v1::RehomeRequest {
            pair: pair.to_owned(),
            timeout_ms: millis(timeout),
        };
        let mut pairs = self.control.pairs.clone();
        let answer = self.control.call_within(
            pair,
            Duration::ZERO,
            timeout.saturating_add(SWITCHOVER_MARGIN),
            |_| async move { pairs.rehome(request).await },
        );
        answer.result.map(|done| RehomeView {
            primary: done.primary,
            took: Duration::from_micros(done.took_us),
        })
    }

    /// Reports the status of a pair's member to the manager. Returns true if the member should hand
    /// over.
    ///
    /// # Errors
    /// [`Error::Unreachable`]. Not retried, because the next report follows soon.
    pub fn report_member(&self, report: &MemberReport) -> Result<bool> {
        let orders = self.send_report(self.with_host(report.into()))?;
        Ok(orders.switchover)
    }

    pub(crate) fn compose_report(
        &self,
        report: &MemberReport,
        state: MemberState,
        held: Option<HeldState>,
        notes: &MemberNotes,
    ) -> v1::ReportMemberRequest {
        let mut request = v1::ReportMemberRequest::from(report);
        if let Some(member) = &mut request.member {
            member.state = state.to_proto().into();
            member.held = held.map(v1::HeldState::from);
            notes.add_to(member);
            if state == MemberState::Starting {
                // It is no backup yet.
                member.role = v1::Role::Unspecified.into();
            }
        }
        self.with_host(request)
    }

    /// The states that the other members of a pair have reported. `id` is the member that asks.
    /// Unlike a report, this call is retried as long as other calls.
    ///
    /// # Errors
    /// [`Error::Unreachable`]; [`Error::NoSuchRegion`], also if the caller may not see the pair's
    /// region.
    pub fn ask_members(&self, pair: &str, id: &[u8]) -> Result<MemberOrders> {
        let request = v1::ReportMemberRequest {
            pair: pair.to_owned(),
            member: Some(v1::MemberStatus {
                id: id.to_vec(),
                ..v1::MemberStatus::default()
            }),
            asks: true,
            ..v1::ReportMemberRequest::default()
        };
        let answer = self.call(
            pair,
            |mut client| async move { client.report_member(request).await },
        );
        answer.result.map(MemberOrders::from)
    }

    pub(crate) fn reaches(&self) -> &Reaches {
        &self.reaches
    }

    /// Adds what the session knows about its host and its connections.
    fn with_host(&self, mut request: v1::ReportMemberRequest) -> v1::ReportMemberRequest {
        let pair = request.pair.clone();
        if let Some(member) = &mut request.member {
            member.boot_id = outlive_proto::boot_id().to_owned();
            member.network = *NETWORK;
            member.host_name.clone_from(&HOST_NAME);
            let login = self.next_login.warning(self.control.transport(), &pair);
            if member.warning.is_empty() {
                member.warning = login.unwrap_or_default();
            }
            member.missed = self.probes.missed();
            member.transports = self.control.transport().routes(&pair);
            member.bound_transports();
            member.unix_ms = crate::clock::now_ns() / 1_000_000;
            if member.role() == v1::Role::Backup {
                member.reached = self.reaches.of(&pair);
            }
        }
        request
    }

    pub(crate) fn send_report(&self, request: v1::ReportMemberRequest) -> Result<v1::ReportMemberResponse> {
        let pair = request.pair.clone();
        let answer = self.control.call(&pair, Duration::ZERO, |mut client| async move {
            client.report_member(request).await
        });
        if self.unreported.lasts(answer.result.is_err(), Instant::now())
            && let Err(error) = &answer.result
        {
            // The status cannot name the cause, such as a certificate that is refused.
            tracing::error!(pair, %error, "no manager takes this member's reports");
        }
        answer.result.inspect(|it| self.probe(it))
    }

    fn probe(&self, named: &v1::ReportMemberResponse) {
        let transport = self.control.transport();
        // A caller's own transport may lead anywhere.
        if transport.connects().is_none() {
            return;
        }
        let want = |port, address: &str| self.probes.want(self.control.handle(), port, address);
        named.data_ports.iter().for_each(|it| want(Port::Unit, it));
        if named.managers.is_empty() {
            return;
        }
        named.managers.iter().for_each(|it| want(Port::Manager, it));
        let others = transport
            .context()
            .into_iter()
            .flat_map(crate::Context::other_managers);
        let known = others.map(String::as_str).chain([self.control.address()]);
        let aliases = known.filter(|it| named.managers.iter().all(|listed| listed != it));
        aliases.for_each(|it| want(Port::Alias, it));
    }
}

pub(super) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
