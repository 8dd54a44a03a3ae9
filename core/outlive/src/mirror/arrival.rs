//! Connects to all members of a region concurrently.

use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::thread;
use std::time::{Duration, Instant};

use outlive_fabric::{AccessInfo, Completion, Endpoint, ExposedPart, FabricError, Outcome, Refusal};
use outlive_layout::heartbeat::{FLOOR_BYTES, floor_offset};
use outlive_layout::reader::Progress;
use outlive_layout::view::{BOTH_VIEWS_BYTES, VIEW_BYTES, VIEW_OFFSETS, View};
use outlive_layout::{FloorRecord, MemberRole, ReadError, Reader, RegionId, Source, UnitId};
use outlive_proto::v1;

use super::timed::TimedEndpoint;
use super::timeouts::{LATE, LONG_SILENCE, SILENCE};
use crate::connecting::Transport;
use crate::link::{FirstReads, Link, LinkError, ReadAhead, broken, dial};

/// A member that has admitted this process, and the views that it holds. They are final: no earlier
/// owner can write them any more.
pub(super) struct Arrival {
    pub(super) unit: UnitId,
    pub(super) role: MemberRole,
    pub(super) address: String,
    pub(super) endpoint: Box<dyn Endpoint>,
    pub(super) data: AccessInfo,
    /// Whether the unit's medium keeps nothing beyond the unit's process.
    pub(super) is_volatile: bool,
    views: [Option<View>; 2],
    /// The floor record that was read together with the views.
    pub(super) floor: Option<FloorRecord>,
    /// The time in the last floor record that it has shown, even in an answer that came too late.
    pub(super) heartbeat_ns: Option<u64>,
    /// How far a mirror has come, if it was [measured](Self::measure) since.
    pub(super) progress: Option<Progress>,
    /// When the outstanding read of the view was posted, if there is one.
    asked: Option<Instant>,
    /// The answers to it so far, one for each of the [`records`].
    answers: Vec<Completion>,
    /// When such a read was last answered.
    answered: Option<Instant>,
    /// The shortest time that reading the view has taken.
    pub(super) round_trip: Duration,
    /// The bytes that were prefetched from a mirror.
    pub(super) ahead: Option<Box<ReadAhead>>,
}

/// A member, or its address and why it could not be reached.
pub(super) type Dialled = Result<Arrival, (String, LinkError)>;

/// What an owner learns about its region's members.
#[expect(
    clippy::large_enum_variant,
    reason = "there are few, and each lives for a moment"
)]
pub(super) enum MemberEvent {
    Dialled(Dialled),
    /// The present members, as the manager knows them.
    Members(Vec<(UnitId, MemberRole)>),
}

/// A connection that the process has already, and the unit at its other end.
pub(super) type Existing = (UnitId, Box<dyn Endpoint>);

/// Takes the grants for the members out of the grant for their region.
pub(super) fn members_of(opened: &mut v1::Opened) -> Vec<v1::Opened> {
    let mut members = std::mem::take(&mut opened.members);
    for member in &mut members {
        member
            .region
            .get_or_insert_with(|| opened.region.clone().unwrap_or_default());
    }
    members
}

/// Connects to every member in a thread of its own, because a silent host takes seconds.
pub(super) fn dial_all(
    transport: &Arc<dyn Transport>,
    members: Vec<v1::Opened>,
    mut existing: Vec<Existing>,
    first_reads: &FirstReads,
    to: &Sender<MemberEvent>,
) {
    for opened in members {
        let (transport, sender) = (Arc::clone(transport), to.clone());
        let address = opened.data_address.clone();
        let known = existing.iter().position(|(unit, _)| *unit == *opened.unit);
        let known = known.map(|known| existing.swap_remove(known).1);
        let first_reads = first_reads.clone();
        let connect = move || {
            let arrived =
                Arrival::connect(&*transport, opened, known, &first_reads).map_err(|error| (address, error));
            // The receiver is gone if enough other members answered first.
            let _ = sender.send(MemberEvent::Dialled(arrived));
        };
        let thread = thread::Builder::new().name("outlive-member".to_owned());
        if let Err(error) = thread.spawn(connect) {
            tracing::warn!(%error, "no thread to connect to a member");
        }
    }
}

impl Arrival {
    fn connect(
        transport: &dyn Transport,
        mut opened: v1::Opened,
        existing: Option<Box<dyn Endpoint>>,
        first_reads: &FirstReads,
    ) -> Result<Self, LinkError> {
        let unit = opened.unit.as_slice().try_into();
        let unit = unit.map_err(|_| broken("a member without an identity"))?;
        let role = member_role(opened.role());
        let timed = |new| Box::new(TimedEndpoint::new(new)) as Box<dyn Endpoint>;
        let mut endpoint = dial(transport, &mut opened, existing, timed)?;
        endpoint.set_timeout(2 * LONG_SILENCE);
        let begun = Instant::now();
        let mut access = endpoint.session().access.iter();
        let data = access.find(|access| access.part == ExposedPart::Data).cloned();
        let data = data.ok_or_else(|| broken("no access to the region's data"))?;
        let ahead = match role {
            MemberRole::Mirror => first_reads.fetch(&mut *endpoint, data.key)?,
            MemberRole::Witness => None,
        };
        let mut records = vec![0; records_len(role)];
        let is_read = ahead
            .as_ref()
            .is_some_and(|ahead| ahead.read(VIEW_OFFSETS[0], &mut records));
        let (views, floor) = if is_read {
            decode_records(&data, role, &records)
        } else {
            read_records(&mut *endpoint, &data, role).map_err(|error| match error {
                // The unit has admitted this owner, so only a later generation is a successor's.
                LinkError::Refused(Refusal::Fenced { generation }) if generation == opened.generation => {
                    LinkError::Lost(FabricError::Stopped(Refusal::Fenced { generation }))
                }
                error => error,
            })?
        };
        Ok(Self {
            unit,
            role,
            is_volatile: opened.strongest() == v1::Level::Placed,
            views,
            floor,
            heartbeat_ns: None,
            progress: None,
            asked: None,
            answers: Vec::new(),
            answered: None,
            round_trip: begun.elapsed(),
            ahead,
            address: opened.data_address,
            endpoint,
            data,
        })
    }

    /// The mirror that a reader has read over `link`. It shows no view before it is
    /// [asked](Self::ask_for_view).
    pub(super) fn of_reader(unit: UnitId, round_trip: Duration, link: Link) -> Self {
        Self {
            unit,
            role: MemberRole::Mirror,
            address: link.address,
            endpoint: link.endpoint,
            data: link.data,
            is_volatile: link.is_volatile,
            views: [None, None],
            floor: None,
            heartbeat_ns: None,
            progress: None,
            asked: None,
            answers: Vec::new(),
            answered: None,
            round_trip,
            ahead: None,
        }
    }

    pub(super) fn is_mirror(&self) -> bool {
        self.role == MemberRole::Mirror
    }

    /// The view of this member. `None`: the member is new, or has lost its data.
    pub(super) fn newest_view(&self) -> Option<&View> {
        self.views.iter().flatten().max_by_key(|view| view.order())
    }

    pub(super) fn has_both_views(&self) -> bool {
        self.views.iter().all(Option::is_some)
    }

    /// The copy that does not hold the newest view.
    pub(super) fn spare_copy(&self) -> usize {
        let order = self.views.each_ref().map(|view| view.as_ref().map(View::order));
        usize::from(order[0] > order[1])
    }

    pub(super) fn incarnation(&self) -> u64 {
        self.endpoint.session().incarnation
    }

    /// See [`unique_incarnation`].
    pub(super) fn unique_incarnation(&self) -> u64 {
        unique_incarnation(self.unit, self.incarnation())
    }

    /// The time since it last showed its view when [asked](Self::ask_for_view); zero before that.
    pub(super) fn unheard_for(&self) -> Duration {
        self.answered.map_or(Duration::ZERO, |at| at.elapsed())
    }

    /// Awaits the answer of a mirror that an idle standby has only just asked again. It may have
    /// died in between, and a takeover would then wait for it as long as for a live one.
    pub(super) fn await_sign_of_life(&mut self) {
        let is_unknown = self.unheard_for() >= LATE && self.endpoint.silent_for() < LATE;
        if self.is_mirror() && is_unknown && self.endpoint.outstanding() > 0 {
            // The next poll finds a connection that has failed.
            drop(self.endpoint.wait(&mut self.answers, SILENCE));
        }
    }

    /// Discards the outstanding read of the view: its answer would be too old to count.
    pub(super) fn forget_question(&mut self) {
        self.asked = None;
    }

    /// Rereads the member's view, and waits for at most `patience`. Returns whether it has arrived.
    /// Only one such read is outstanding at a time, so nothing piles up for a silent member.
    pub(super) fn ask_for_view(&mut self, patience: Duration) -> Result<bool, LinkError> {
        if self.endpoint.outstanding() > 0 {
            self.endpoint.wait(&mut self.answers, patience)?;
        }
        if self.endpoint.outstanding() > 0 {
            return Ok(false);
        }
        let answers = std::mem::take(&mut self.answers);
        self.note_heartbeat(&answers);
        let Some(asked) = self.asked.take().filter(|_| !answers.is_empty()) else {
            for (offset, len) in records(self.role) {
                let len = u32::try_from(len).expect("less than a block");
                self.endpoint.post_read(self.data.key, offset, len)?;
            }
            self.endpoint.flush()?;
            self.asked = Some(Instant::now());
            return Ok(false);
        };
        self.round_trip = self.round_trip.min(asked.elapsed());
        (self.progress, self.answered) = (None, Some(Instant::now()));
        (self.views, self.floor) = match assemble(self.role, answers) {
            Some(bytes) => decode_records(&self.data, self.role, &bytes),
            None => read_records(&mut *self.endpoint, &self.data, self.role)?,
        };
        Ok(true)
    }

    fn note_heartbeat(&mut self, answers: &[Completion]) {
        let record = answers.iter().find_map(|answer| match &answer.result {
            Ok(Outcome::Read(bytes)) => FloorRecord::decode(RegionId(self.data.region.0), bytes),
            _ => None,
        });
        self.heartbeat_ns = record.map(|record| record.time_ns).or(self.heartbeat_ns);
    }

    /// Sets [`progress`](Self::progress), unless the head is too damaged to tell. A mirror that is
    /// lost meanwhile counts as one without a view.
    pub(super) fn measure(&mut self) {
        let (region, len) = (RegionId(self.data.region.0), self.data.len);
        match Reader::open(self, region, len).and_then(|mut reader| reader.progress(self)) {
            Ok(progress) => self.progress = Some(progress),
            Err(ReadError::Source { source, .. }) if !Self::is_unreadable(&source) => {
                self.views = [None, None]
            }
            Err(error) => {
                tracing::debug!(unit = self.address, %error, "cannot tell how far a mirror has come")
            }
        }
    }
}

impl Source for Arrival {
    type Error = LinkError;

    fn read_at(&mut self, offset: u64, into: &mut [u8]) -> Result<(), LinkError> {
        let read = self.endpoint.read(self.data.key, offset, into, &mut |_| {})?;
        read.map_err(LinkError::Refused)
    }

    fn is_unreadable(error: &LinkError) -> bool {
        Link::is_unreadable(error)
    }
}

pub(super) fn member_role(role: v1::MemberRole) -> MemberRole {
    match role {
        v1::MemberRole::Witness => MemberRole::Witness,
        _ => MemberRole::Mirror,
    }
}

/// Both copies of a member's view, and its floor record.
type Records = ([Option<View>; 2], Option<FloorRecord>);

/// Offset and length of each of the [`Records`].
fn records(role: MemberRole) -> [(u64, usize); 3] {
    let [first, second] = VIEW_OFFSETS.map(|offset| (offset, VIEW_BYTES));
    [first, second, (floor_offset(role), FLOOR_BYTES)]
}

/// Puts the [`records`] where one long read would have them. `None` if the unit refused one.
fn assemble(role: MemberRole, mut answers: Vec<Completion>) -> Option<Vec<u8>> {
    answers.sort_unstable_by_key(|answer| answer.op);
    let (mut answers, mut bytes) = (answers.into_iter(), vec![0; records_len(role)]);
    for (offset, len) in records(role) {
        match answers.next()?.result {
            Ok(Outcome::Read(record)) => bytes[index_of(offset)..][..len].copy_from_slice(record.get(..len)?),
            _ => return None,
        }
    }
    Some(bytes)
}

/// Bytes from the first copy of the view to the end of the last of the [`Records`].
fn records_len(role: MemberRole) -> usize {
    BOTH_VIEWS_BYTES.max(index_of(floor_offset(role)) + FLOOR_BYTES)
}

fn index_of(offset: u64) -> usize {
    usize::try_from(offset - VIEW_OFFSETS[0]).expect("within the head")
}

/// A record that the device cannot read counts as damaged.
fn read_records(
    endpoint: &mut dyn Endpoint,
    data: &AccessInfo,
    role: MemberRole,
) -> Result<Records, LinkError> {
    let mut read = |offset, into: &mut [u8]| match endpoint.read(data.key, offset, into, &mut |_| {})? {
        Ok(()) => Ok(true),
        Err(Refusal::Unreadable(_)) => Ok(false),
        Err(refusal) => Err(LinkError::Refused(refusal)),
    };
    // All in one read, if the device can read what lies between them.
    let mut bytes = vec![0; records_len(role)];
    if !read(VIEW_OFFSETS[0], &mut bytes)? {
        for (offset, len) in records(role) {
            let record = &mut bytes[index_of(offset)..][..len];
            if !read(offset, record)? {
                record.fill(0);
            }
        }
    }
    Ok(decode_records(data, role, &bytes))
}

fn decode_records(data: &AccessInfo, role: MemberRole, bytes: &[u8]) -> Records {
    let region = RegionId(data.region.0);
    let at = |offset| bytes.get(index_of(offset)..).unwrap_or_default();
    let views = VIEW_OFFSETS.map(|offset| View::decode(region, at(offset)));
    (views, FloorRecord::decode(region, at(floor_offset(role))))
}

/// A unit's incarnation, made to differ from that of every other unit. What was read from one unit
/// may be missing on another.
pub(super) fn unique_incarnation(unit: UnitId, incarnation: u64) -> u64 {
    let unit = unit.first_chunk().map_or(0, |begin| u64::from_le_bytes(*begin));
    incarnation ^ (unit | 1 << 63)
}
