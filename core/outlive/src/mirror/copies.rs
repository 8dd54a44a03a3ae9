//! Read access to every mirror of a region: for scrubs, and for a reader that has met damage.

use std::sync::Arc;
use std::time::{Duration, Instant};

use outlive_layout::survey::{Mirror, Patches, Piece, PieceKind, Scope, Survey};
use outlive_layout::view::View;
use outlive_layout::{MemberRole, ReadError, UnitId, ViewMember, bugs};
use outlive_proto::v1;

use super::arrival::Arrival;
use super::choice::{choose, counting_view};
use super::dialling::Dialling;
use super::staleness::{self, is_named, is_stale};
use super::timeouts::{ASK_AGAIN, FOR_INTACT_MIRROR};
use super::view_check::ViewCheck;
use crate::connecting::Transport;
use crate::link::{FirstReads, Link, LinkError};
use crate::status::RegionView;
use crate::transport::without_rdma;
use crate::{Error, Result, Session};

/// How often a read is repeated with patches. A writer can make patches obsolete meanwhile.
const ATTEMPTS: usize = 3;

/// The mirrors of a region that could be reached.
pub(crate) struct Copies {
    pub(crate) region: RegionView,
    pub(crate) mirrors: Vec<Copy>,
    /// The mirrors in sync that could not be reached.
    pub(crate) missing: Vec<UnitId>,
}

/// One mirror. Its link has no view check.
pub(crate) struct Copy {
    pub(crate) unit: UnitId,
    pub(crate) in_sync: bool,
    pub(super) round_trip: Duration,
    pub(crate) link: Link,
}

type Read<T> = std::result::Result<T, ReadError<LinkError>>;

/// Runs `read` over a reader's link. If it meets damage or sets `Link::doubt` about what it has
/// read, runs it again with the right bytes from other mirrors, and reports the damage.
pub(crate) fn read_around_damage<T>(
    session: &Session,
    link: &mut Link,
    mut read: impl FnMut(&mut Link) -> Read<T>,
) -> Read<T> {
    let mut done = read(link);
    if link.view_check.is_none() {
        report_only_copy(session, link, done.as_ref().err());
    }
    for _ in 0..ATTEMPTS {
        let is_damaged = std::mem::take(&mut link.doubt) || done.as_ref().is_err_and(may_be_damage);
        if !is_damaged || link.view_check.is_none() || bugs::is_made("reader-stays-on-damage") {
            break;
        }
        let tried = std::mem::take(&mut link.patches);
        // R7: a mirror that was left out meanwhile only seems to be damaged.
        if !link.is_current().unwrap_or(false) {
            break;
        }
        let patches = find_patches(session, link);
        if patches.is_empty() || patches == tried {
            break;
        }
        link.patches = patches;
        done = read(link);
    }
    (link.patches, link.doubt) = (Patches::default(), false);
    done
}

/// Reports damage that a read of a region without mirrors has met, so that the status shows it.
fn report_only_copy(session: &Session, link: &Link, error: Option<&ReadError<LinkError>>) {
    let what = match error {
        // These mostly mean that the region has grown, or that a set was overwritten.
        Some(ReadError::NotACheckpoint | ReadError::NoSuchSet { .. }) => return,
        Some(error) if may_be_damage(error) => error.to_string(),
        None if link.doubt => "a snapshot does not verify".to_owned(),
        _ => return,
    };
    session.report_damage(&link.region.name, &what);
}

/// Whether another mirror might give another result. A damaged older set only seems to be absent.
pub(crate) fn may_be_damage(error: &ReadError<LinkError>) -> bool {
    match error {
        ReadError::Corrupt { .. } | ReadError::NotACheckpoint | ReadError::NoSuchSet { .. } => true,
        ReadError::Source { source, .. } => {
            matches!(source, LinkError::Refused(outlive_fabric::Refusal::Unreadable(_)))
        }
        _ => false,
    }
}

fn mirrors_of(view: &View) -> impl Iterator<Item = &ViewMember> {
    view.members
        .iter()
        .filter(|member| member.role == MemberRole::Mirror)
}

/// Whether a grant leaves out a mirror that the manager reaches. That happens to a unit that is
/// only a little slower than the others.
fn lacks_mirror(opened: &v1::Opened) -> bool {
    let mut members = opened.region.iter().flat_map(|region| &region.members);
    members.any(|member| {
        member.reachable
            && member.role() != v1::MemberRole::Witness
            && opened.members.iter().all(|granted| granted.unit != member.unit)
    })
}

/// The patches for the mirror that `link` reads. The reader's existing connections are tried first,
/// because they need no manager.
fn find_patches(session: &Session, link: &mut Link) -> Patches {
    let Some(mut view_check) = link.view_check.take() else {
        return Patches::default();
    };
    let (unit, mirrors, region) = (view_check.unit(), view_check.mirrors(), link.region.clone());
    let patches = view_check.with_copies(&region, |copies| {
        // Outstanding reads of the view.
        let answering = copies
            .mirrors
            .iter_mut()
            .filter_map(|copy| copy.link.drain(None).ok());
        if answering.count() + 1 == mirrors
            && let Some(patches) = copies.patches_for(session, unit, link, true)
        {
            return patches;
        }
        let mut reconnected = Copies::beside(session, link).inspect_err(|error| {
            tracing::warn!(region = region.name, %error, "cannot connect to the other mirrors");
        });
        let copies = reconnected.as_mut().unwrap_or(copies);
        copies.patches_for(session, unit, link, false).unwrap_or_default()
    });
    link.view_check = Some(view_check);
    patches
}

impl Copies {
    /// Connects again to the region that `link` reads. A mirror may have been restarted since.
    pub(crate) fn beside(session: &Session, link: &Link) -> Result<Self> {
        let name = &link.region.name;
        let began = Instant::now();
        let mut opened = session.scrubber_grant(name, Duration::ZERO)?;
        while lacks_mirror(&opened) && began.elapsed() < FOR_INTACT_MIRROR {
            std::thread::sleep(ASK_AGAIN);
            opened = session.scrubber_grant(name, Duration::ZERO)?;
        }
        let copies = connect_each(&without_rdma(session.control().transport()), opened)
            .map_err(|error| link.error(error))?;
        if copies.region.id != link.data.region {
            return Err(Error::another_region(name, link.data.region));
        }
        Ok(copies)
    }

    /// Takes the mirrors out of the connected `members`.
    fn among(region: RegionView, view: &View, members: &mut Vec<Arrival>) -> Self {
        let stale = members.iter().filter(|member| is_stale(view, member, members));
        let stale: Vec<_> = stale.map(|member| member.unit).collect();
        let copy = |member: Arrival| {
            let in_sync = is_named(view, member.unit) && !stale.contains(&member.unit);
            let (unit, round_trip, incarnation) =
                (member.unit, member.round_trip, member.unique_incarnation());
            let link = Link::over(
                member.endpoint,
                region.clone(),
                member.address,
                incarnation,
                member.is_volatile,
            );
            Some(Copy {
                unit,
                in_sync,
                round_trip,
                link: link.ok()?,
            })
        };
        let mirrors: Vec<_> = members
            .extract_if(.., |member| member.is_mirror())
            .filter_map(copy)
            .collect();
        let in_sync = mirrors_of(view)
            .filter(|mirror| mirror.in_sync)
            .map(|mirror| mirror.unit);
        let missing = in_sync.filter(|unit| mirrors.iter().all(|copy| copy.unit != *unit));
        Self {
            missing: missing.collect(),
            region,
            mirrors,
        }
    }

    /// Surveys the mirror on `unit`, over `link`, and the others, and reports their damage. With
    /// `needs_all`, returns `None` if one of them could not be read.
    fn patches_for(
        &mut self,
        session: &Session,
        unit: UnitId,
        link: &mut Link,
        needs_all: bool,
    ) -> Option<Patches> {
        let (id, len) = (link.layout_id(), link.len());
        let (mut units, mut mirrors) = (
            vec![unit],
            vec![Mirror {
                source: link,
                in_sync: true,
            }],
        );
        for Copy {
            unit: other,
            in_sync,
            link,
            ..
        } in &mut self.mirrors
        {
            if *other != unit && link.endpoint.outstanding() == 0 {
                units.push(*other);
                mirrors.push(Mirror {
                    source: link,
                    in_sync: *in_sync,
                });
            }
        }
        let mut survey = Survey::of(&mut mirrors, id, len, Scope::Everything(&[]));
        if needs_all && survey.mirrors.iter().any(|found| found.failure.is_some()) {
            return None;
        }
        for (unit, found) in units.into_iter().zip(&survey.mirrors) {
            if let Some(piece) = found.damaged.first() {
                self.report_damage(session, unit, &format!("{piece} does not verify"));
            }
        }
        // Without a control block, this may be a region that has grown.
        let is_lost = |piece: &&Piece| piece.kind != PieceKind::Control;
        if let Some(piece) = survey.lost.iter().find(is_lost) {
            self.report(
                session,
                unit,
                &format!("{piece} verifies on no mirror that can be reached"),
            );
        }
        Some(survey.mirrors.swap_remove(0).patches)
    }

    /// Logs and reports damage that a reader has worked around.
    pub(crate) fn report_damage(&self, session: &Session, unit: UnitId, what: &str) {
        let (region, host) = (&self.region.name, self.host(unit));
        tracing::warn!(region, host, what, "a mirror is damaged: reading another one");
        self.report(session, unit, what);
    }

    /// Asks the manager to have a mirror verified and repaired. Returns whether it has agreed.
    pub(crate) fn report(&self, session: &Session, unit: UnitId, what: &str) -> bool {
        let name = &self.region.name;
        let request = v1::ReportDamageRequest {
            name: name.clone(),
            region_id: self.region.id.0.to_vec(),
            unit: unit.to_vec(),
            what: what.to_owned(),
        };
        let failed =
            |error: &Error| tracing::warn!(region = name, %error, "cannot report damage to the manager");
        session.send_damage(request).inspect_err(failed).is_ok()
    }

    /// Where a member runs; its id if the manager has not said that.
    pub(crate) fn host(&self, unit: UnitId) -> String {
        let member = self.region.members.iter().find(|member| member.unit == unit);
        member.map_or_else(
            || crate::status::RegionId(unit).to_string(),
            |member| member.host.clone(),
        )
    }
}

/// Connects a reader to every mirror that answers.
fn connect_each(
    transport: &Arc<dyn Transport>,
    mut opened: v1::Opened,
) -> std::result::Result<Copies, LinkError> {
    let mut dialling = Dialling::new(transport, &mut opened, Vec::new(), &FirstReads::default());
    dialling.collect(|found| {
        let is_here = |unit| found.iter().any(|member| member.unit == unit);
        let has_all = |view: &View| mirrors_of(view).all(|mirror| is_here(mirror.unit));
        counting_view(found).is_ok_and(has_all)
    });
    let view = choose(&dialling.found, None)
        .map_err(|why| dialling.failure(&why))?
        .view;
    staleness::measure(&view, &mut dialling.found);
    let region = opened.region.unwrap_or_default().into();
    Ok(Copies::among(region, &view, &mut dialling.found))
}

impl ViewCheck {
    /// Runs a function with the connections to the other mirrors.
    fn with_copies<T>(&mut self, region: &RegionView, read: impl FnOnce(&mut Copies) -> T) -> T {
        self.others.take_late(Some(self.unit()));
        let mut copies = Copies::among(region.clone(), &self.view, &mut self.others.members);
        let done = read(&mut copies);
        let lent = copies.mirrors.into_iter();
        let lent = lent.map(|copy| Arrival::of_reader(copy.unit, copy.round_trip, copy.link));
        self.others.members.extend(lent);
        done
    }

    /// Mirrors of the region, in sync or not.
    fn mirrors(&self) -> usize {
        mirrors_of(&self.view).count()
    }
}
