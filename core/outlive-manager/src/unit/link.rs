//! The unit's admin service, for one attachment.

use std::future::Future;
use std::time::Duration;

use outlive_fabric::{RegionId, Ticket};
use outlive_identity::ConnectError;
use outlive_proto::v1::{
    ActivityProbe, ActivityRequest, AdmitRequest, AdviseLeavingRequest, AttachRequest, AttachResponse,
    CertifyRequest, CertifyResponse, ConnectionsRequest, DescribeRequest, ErrorCode, EventsRequest, Extent,
    FenceRequest, GrowRequest, GrowResponse, LiveConnection, PrepareRequest, ProgramRequest,
    RaiseFormatRequest, RecallRequest, RegionActivity, RevokeRequest, Successor, UnitStateRequest,
    UnitStateResponse, VerifyRequest, ViewProbe, ViewsRequest, ViewsResponse, WithdrawRequest, Write,
};
use outlive_proto::{ControlError, FromStatus, UnitClient, UnitEvents};
use tokio::sync::watch;
use tonic::{Response, Status};

use crate::limits;

const GIB: u64 = 1 << 30;

/// Calls to the unit under one manager generation.
#[derive(Clone, Debug)]
pub(crate) struct UnitLink {
    client: UnitClient,
    manager_generation: u64,
    loss: Loss,
}

impl UnitLink {
    /// Attaches as a new manager generation, which fences the previous manager.
    pub(crate) async fn attach(
        mut client: UnitClient,
        request: AttachRequest,
    ) -> Result<(Self, AttachResponse), ControlError> {
        let response = within(limits::UNIT_CALL, client.attach(request)).await?;
        let manager_generation = response.manager_generation;
        Ok((
            Self {
                client,
                manager_generation,
                loss: Loss::default(),
            },
            response,
        ))
    }

    pub(crate) fn manager_generation(&self) -> u64 {
        self.manager_generation
    }

    /// Once this is reported, no call waits for the unit any more.
    pub(crate) fn loss(&self) -> Loss {
        self.loss.clone()
    }

    /// Has the unit grow until it has `allocatable_len` bytes for regions, `more` than now.
    pub(crate) async fn grow(&self, allocatable_len: u64, more: u64) -> Result<GrowResponse, ControlError> {
        let request = GrowRequest {
            manager_generation: self.manager_generation,
            allocatable_len,
            ..GrowRequest::default()
        };
        // Some file systems allocate only by writing, and a unit may add an eighth of its size.
        let bound = time_to_write(more.max(allocatable_len / 8));
        self.call_within(bound, self.client.clone().grow(request)).await
    }

    /// Has the unit give the space of `free` back to its file system, and allocate that of `held`.
    pub(crate) async fn adjust_space(
        &self,
        free: Option<Extent>,
        held: Option<Extent>,
    ) -> Result<GrowResponse, ControlError> {
        let request = GrowRequest {
            manager_generation: self.manager_generation,
            allocatable_len: 0,
            free,
            held,
        };
        let bound = time_to_write(held.map_or(0, |held| held.len));
        self.call_within(bound, self.client.clone().grow(request)).await
    }

    /// Marks the medium with a format level, durably.
    pub(crate) async fn raise_format(&self, format_level: u32) -> Result<(), ControlError> {
        let request = RaiseFormatRequest {
            manager_generation: self.manager_generation,
            format_level,
        };
        self.call(self.client.clone().raise_format(request))
            .await
            .map(drop)
    }

    /// Zeroes `extents` and writes their initial bytes, durably.
    pub(crate) async fn prepare(&self, extents: Vec<Extent>, writes: Vec<Write>) -> Result<(), ControlError> {
        let bytes: u64 = extents.iter().map(|extent| extent.len).sum();
        let manager_generation = self.manager_generation;
        let request = PrepareRequest {
            manager_generation,
            extents,
            writes,
        };
        self.call_within(time_to_write(bytes), self.client.clone().prepare(request))
            .await
            .map(drop)
    }

    /// Programs a region's translation.
    pub(crate) async fn program(
        &self,
        region: RegionId,
        extents: Vec<Extent>,
        data_len: u64,
        min_generation: u64,
    ) -> Result<(), ControlError> {
        let request = ProgramRequest {
            manager_generation: self.manager_generation,
            region: region.0.to_vec(),
            extents,
            data_len,
            min_generation,
        };
        self.call(self.client.clone().program(request)).await.map(drop)
    }

    /// Stops every connection of a region, waits until they confirm it, and drops the translation.
    pub(crate) async fn withdraw(&self, region: RegionId) -> Result<u32, ControlError> {
        let manager_generation = self.manager_generation;
        let request = WithdrawRequest {
            manager_generation,
            region: region.0.to_vec(),
        };
        Ok(self.call(self.client.clone().withdraw(request)).await?.stopped)
    }

    /// Raises a region's minimum generation, stops the write connections below it, and waits until
    /// they confirm it. `including_current` also stops those of `min_generation` itself.
    pub(crate) async fn fence(
        &self,
        region: RegionId,
        min_generation: u64,
        including_current: bool,
    ) -> Result<u32, ControlError> {
        let request = FenceRequest {
            manager_generation: self.manager_generation,
            region: region.0.to_vec(),
            min_generation,
            including_current,
        };
        Ok(self.call(self.client.clone().fence(request)).await?.stopped)
    }

    /// Stops the connections of an identity to a region (`None`: to every region), waits until they
    /// confirm it, and voids the identity's tickets. `keep_readers` limits this to connections and
    /// tickets that may write.
    pub(crate) async fn revoke(
        &self,
        region: Option<RegionId>,
        identity: &str,
        keep_readers: bool,
    ) -> Result<u32, ControlError> {
        let request = RevokeRequest {
            manager_generation: self.manager_generation,
            region: region.map(|region| region.0.to_vec()).unwrap_or_default(),
            identity: identity.to_owned(),
            keep_readers,
        };
        Ok(self.call(self.client.clone().revoke(request)).await?.stopped)
    }

    /// Rewrites a region's metadata page. It is durable on return, unless `placed_only` is set.
    pub(crate) async fn describe(
        &self,
        region: RegionId,
        page: Vec<u8>,
        placed_only: bool,
    ) -> Result<(), ControlError> {
        let manager_generation = self.manager_generation;
        let request = DescribeRequest {
            manager_generation,
            region: region.0.to_vec(),
            page,
            placed_only,
        };
        self.call(self.client.clone().describe(request)).await.map(drop)
    }

    /// Stores a ticket at the unit that will admit one connection.
    pub(crate) async fn admit(&self, ticket: &Ticket) -> Result<(), ControlError> {
        self.admit_as(ticket, None, limits::TICKET_VALID).await
    }

    /// Lets one connection take the region over, in the ticket's generation and as long as that has
    /// not begun. A ticket for reading lets the successor connect as often as it needs to.
    pub(crate) async fn admit_successor(
        &self,
        ticket: &Ticket,
        successor: Successor,
    ) -> Result<(), ControlError> {
        self.admit_as(ticket, Some(successor), limits::SUCCESSOR_VALID)
            .await
    }

    async fn admit_as(
        &self,
        ticket: &Ticket,
        successor: Option<Successor>,
        valid: Duration,
    ) -> Result<(), ControlError> {
        let Ticket { id, secret, terms } = ticket;
        let request = AdmitRequest {
            manager_generation: self.manager_generation,
            ticket_id: id.0.to_vec(),
            region: terms.region.0.to_vec(),
            identity: terms.identity.clone(),
            writable: terms.rights.allows_write(),
            generation: terms.generation,
            secret: secret.as_bytes().to_vec(),
            valid_ms: u64::try_from(valid.as_millis()).unwrap_or(u64::MAX),
            successor,
        };
        self.call(self.client.clone().admit(request)).await.map(drop)
    }

    /// Voids the tickets of a region's successors. Returns the region's metadata page, which names
    /// a successor that took over before that.
    pub(crate) async fn recall(&self, region: RegionId) -> Result<Vec<u8>, ControlError> {
        self.ask_page(region, false).await
    }

    /// The region's metadata page. A successor may change it at any time.
    pub(crate) async fn page(&self, region: RegionId) -> Result<Vec<u8>, ControlError> {
        self.ask_page(region, true).await
    }

    async fn ask_page(&self, region: RegionId, keep_tickets: bool) -> Result<Vec<u8>, ControlError> {
        let request = RecallRequest {
            manager_generation: self.manager_generation,
            region: region.0.to_vec(),
            keep_tickets,
        };
        Ok(self.call(self.client.clone().recall(request)).await?.page)
    }

    /// The live connections of one region.
    pub(crate) async fn connections(&self, region: RegionId) -> Result<Vec<LiveConnection>, ControlError> {
        let manager_generation = self.manager_generation;
        let request = ConnectionsRequest {
            manager_generation,
            region: region.0.to_vec(),
        };
        Ok(self
            .call(self.client.clone().connections(request))
            .await?
            .connections)
    }

    /// All live connections.
    pub(crate) async fn all_connections(&self) -> Result<Vec<LiveConnection>, ControlError> {
        let request = ConnectionsRequest {
            manager_generation: self.manager_generation,
            region: Vec::new(),
        };
        Ok(self
            .call(self.client.clone().connections(request))
            .await?
            .connections)
    }

    /// The unit's events from now on.
    pub(crate) async fn events(&self) -> Result<UnitEvents, ControlError> {
        let request = EventsRequest {
            manager_generation: self.manager_generation,
        };
        self.call(self.client.clone().events(request)).await
    }

    /// Tells a unit what it should wait for before it ends, and what its own copies lack.
    pub(crate) async fn advise_leaving(
        &self,
        awaited: Vec<String>,
        lack: String,
    ) -> Result<(), ControlError> {
        let request = AdviseLeavingRequest {
            manager_generation: self.manager_generation,
            awaited,
            lack: Some(lack),
        };
        self.call(self.client.clone().advise_leaving(request))
            .await
            .map(drop)
    }

    /// Has the unit's scrub verify a region soon.
    pub(crate) async fn verify(&self, region: RegionId) -> Result<(), ControlError> {
        self.request_verification(region, false).await
    }

    /// Has the unit serve the next reads of a region from its device.
    pub(crate) async fn expect_scrub(&self, region: RegionId) -> Result<(), ControlError> {
        self.request_verification(region, true).await
    }

    async fn request_verification(&self, region: RegionId, by_client: bool) -> Result<(), ControlError> {
        let request = VerifyRequest {
            by_client,
            manager_generation: self.manager_generation,
            region: region.0.to_vec(),
        };
        self.call_within(limits::UNIT_STATUS, self.client.clone().verify(request))
            .await
            .map(drop)
    }

    /// Has the unit install `offer`, unless that is empty, and returns what it holds.
    pub(crate) async fn certify(&self, offer: CertifyResponse) -> Result<CertifyResponse, ControlError> {
        let request = CertifyRequest {
            manager_generation: self.manager_generation,
            certificate: offer.certificate,
            authorities: offer.authorities,
            predecessors: offer.predecessors,
        };
        self.call(self.client.clone().certify(request)).await
    }

    /// The unit's counters and state.
    pub(crate) async fn state(&self) -> Result<UnitStateResponse, ControlError> {
        let request = UnitStateRequest {
            manager_generation: self.manager_generation,
        };
        self.call(self.client.clone().unit_state(request)).await
    }

    pub(crate) async fn activity(
        &self,
        probes: Vec<ActivityProbe>,
    ) -> Result<Vec<RegionActivity>, ControlError> {
        let request = ActivityRequest {
            manager_generation: self.manager_generation,
            probes,
        };
        let answer = self.call(self.client.clone().activity(request)).await?;
        Ok(answer.regions)
    }

    /// The newest view and the floor record for each probe; empty where there is none.
    pub(crate) async fn views(&self, probes: Vec<ViewProbe>) -> Result<ViewsResponse, ControlError> {
        let request = ViewsRequest {
            manager_generation: self.manager_generation,
            probes,
        };
        self.call(self.client.clone().views(request)).await
    }

    async fn call<T>(
        &self,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, ControlError> {
        self.call_within(limits::UNIT_CALL, call).await
    }

    async fn call_within<T>(
        &self,
        bound: Duration,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, ControlError> {
        tokio::select! {
            biased;
            answer = within(bound, call) => answer,
            why = self.loss.wait() => Err(match why.code {
                ErrorCode::Superseded => why,
                _ => ControlError::new(ErrorCode::UnitUnreachable, why.message),
            }),
        }
    }
}

/// How long a call may take that writes this many bytes.
fn time_to_write(bytes: u64) -> Duration {
    let gib = u32::try_from(bytes / GIB).unwrap_or(u32::MAX).saturating_add(1);
    limits::UNIT_CALL.saturating_add(limits::PREPARE_PER_GIB.saturating_mul(gib))
}

/// The error in a status from the unit. A status without one came from the transport.
pub(crate) fn reason(status: &Status) -> ControlError {
    status.control_error().unwrap_or_else(|| {
        // The causes tell whether the unit is unreachable or an untrusted server answered.
        let why = match ConnectError::find(status) {
            Some(error) => error.to_string(),
            None => status.message().to_owned(),
        };
        ControlError::new(
            ErrorCode::UnitUnreachable,
            format!("the unit cannot be reached: {why}"),
        )
    })
}

async fn within<T>(
    bound: Duration,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, ControlError> {
    match tokio::time::timeout(bound, call).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(reason(&status)),
        Err(_elapsed) => {
            let message = format!("the unit did not answer within {} s", bound.as_secs());
            Err(ControlError::new(ErrorCode::UnitUnreachable, message))
        }
    }
}

/// Reports that an attachment cannot be used any more.
#[derive(Clone, Debug, Default)]
pub(crate) struct Loss(watch::Sender<Option<ControlError>>);

impl Loss {
    /// Reports the loss. Only the first report counts.
    pub(crate) fn report(&self, why: ControlError) {
        self.0.send_modify(|first| {
            first.get_or_insert(why);
        });
    }

    pub(crate) fn is_reported(&self) -> bool {
        self.0.borrow().is_some()
    }

    /// Waits for a report.
    pub(crate) async fn wait(&self) -> ControlError {
        let mut reports = self.0.subscribe();
        loop {
            if let Some(why) = reports.borrow_and_update().clone() {
                return why;
            }
            // Cannot fail: `self` is the sender.
            let _ = reports.changed().await;
        }
    }
}
