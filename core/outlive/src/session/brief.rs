//! Saves round trips for a command that connects, writes to one region, and ends.

use outlive_layout::{Reader, recognise};

use super::{Session, SessionOptions};
use crate::layers::{Content, Declaration, Duty};
use crate::link::Link;
use crate::primary::{Brought, give_up};
use crate::status::RegionView;
use crate::writing::RegionKind;
use crate::{Context, Error, OpenOptions, Primary, Result};

/// A new session, and the region for which it was made.
pub struct BriefUse {
    /// The session.
    pub session: Session,
    /// The region, as it was when the session connected.
    pub region: RegionView,
    is_unattended: bool,
}

impl BriefUse {
    /// Connects, and asks for the region in the same round trip.
    ///
    /// # Errors
    /// As for [`Session::connect`] and [`Session::describe`].
    pub fn connect(context: &Context, options: SessionOptions, name: &str) -> Result<Self> {
        let session = Session::unconnected(context.transport(), context.control(), options)?;
        let described = session.control.begin_describe(name);
        session.check_in()?;
        let region = described.recv().or_else(|_| session.described(name, false))?;
        Ok(Self {
            session,
            is_unattended: region.is_unattended,
            region: region.into(),
        })
    }

    /// Whether the region is mirrored and closed, and is new or declared as plain checkpoints with
    /// this duty. Opening it then disturbs no process, and changes no declaration.
    pub fn is_plain(&self, duty: Duty) -> bool {
        let (region, purpose) = (&self.region, &self.region.purpose);
        let is_alike = match purpose.content {
            None => region.generation == 0,
            Some(content) => content == Content::Checkpoints && purpose.duty == Some(duty),
        };
        let is_closed = region.owner.is_empty() && region.lost_owner.is_empty() && self.is_unattended;
        let is_mirrored = region.kind == RegionKind::Checkpoint && !region.members.is_empty();
        is_mirrored && is_closed && is_alike && purpose.parent.is_empty() && purpose.members == 0
    }

    /// Opens a [plain](Self::is_plain) region, and checks its bytes over the owner's connections.
    /// Returns `None`, and has written nothing, if the region needs a closer look after all.
    ///
    /// # Errors
    /// As for [`Session::primary`].
    pub fn open_plain(&self, duty: Duty, options: &OpenOptions) -> Result<Option<Primary>> {
        let name = &self.region.name;
        let session = self
            .session
            .declaring(Declaration::of(Content::Checkpoints).duty(duty));
        let session = session.admitted_to(&self.region, options)?;
        let retry_for = options.retry_for.unwrap_or(session.options.retry_for);
        let mut link = match session.open_primary(name, false, &options.owner, retry_for) {
            Ok(granted) => granted.link,
            // Another process has opened the region since, or has declared another content.
            Err(Error::Owned { .. } | Error::Invalid { .. }) => return Ok(None),
            Err(error) => return Err(error),
        };
        link.read_for_open();
        if link.data.generation > 1 && has_plain_bytes(&mut link) != Some(true) {
            give_up(
                &session,
                name,
                (link.data.region, link.data.generation),
                Error::Closed,
            );
            return Ok(None);
        }
        Primary::begin(&session, name, options, link, Brought::default())
            .inspect_err(|error| session.report_if_damage(name, error))
            .map(Some)
    }
}

/// `None` if they cannot be read.
fn has_plain_bytes(link: &mut Link) -> Option<bool> {
    let (id, len) = (link.layout_id(), link.len());
    let mut reader = Reader::open(link, id, len).ok()?;
    let content = recognise::region(&mut reader, link, id).ok()?;
    Some(reader.geometry().raw_part().is_none() && content.is_none_or(|it| it == Content::Checkpoints))
}
