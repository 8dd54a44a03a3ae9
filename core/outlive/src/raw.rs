//! Raw regions, and raw parts of other regions: plain memory whose meaning only the owner knows.

use std::time::{Duration, Instant};

use outlive_layout::head::Head;
use outlive_layout::{ExtentMap, Geometry, Source as _};

use crate::control::Backoff;
use crate::link::{Granted, Link, LinkError};
use crate::mirror::{Copies, ViewCheck};
use crate::status::{RegionId, RegionMetadata};
use crate::writing::RegionKind;
use crate::{Error, Level, Receipt, Result, Session};

/// How long a dropped owner tries to give up the region. A drop must not hang, and another process
/// can succeed an owner without a connection anyway.
const DROP_TIMEOUT: Duration = Duration::from_millis(500);

/// Damage is reported once in this time, however many reads meet it. One repair covers all of it.
const REPORT_EVERY: Duration = Duration::from_secs(10);

/// Options for opening a raw region for writing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RawOptions {
    /// Take over the region even if its owner is alive.
    pub take_over: bool,
    /// How to name this owner to others: an address or a label.
    pub owner: String,
}

/// A region, or the [raw part](crate::RegionSpec::raw_part) of one, as plain memory, with access at
/// any offset and length. Use it from one thread at a time. Dropping it gives up ownership.
///
/// If the connection is lost, the next call reconnects and repeats only its own operation. A write
/// is placed when `write` returns, so nothing is outstanding between calls.
///
/// ```
/// # use outlive_testing::Server;
/// # fn main() -> Result<(), outlive::Error> {
/// # use outlive::{OpenOptions, RegionSpec, TakeoverOptions, RawOptions};
/// # let server = Server::in_memory("64MiB");
/// # let session = server.session();
/// session.create("table", &RegionSpec::raw(1 << 20))?;
/// let mut raw = session.raw("table", &RawOptions::default())?;
/// raw.write(12_345, b"any offset, any length")?;
/// let mut found = [0; 3];
/// raw.read(12_349, &mut found)?;
/// assert_eq!(&found, b"off");
/// # Ok(())
/// # }
/// ```
pub struct RawRegion {
    session: Session,
    name: String,
    id: RegionId,
    link: Option<Link>,
    /// The address at which a raw part begins, and the map for it. A whole region begins at 0.
    start: u64,
    map: ExtentMap,
    size: u64,
    generation: u64,
    /// The label of that generation's owner.
    owner: String,
    writable: bool,
    retry_for: Duration,
    /// The unit's incarnation at the first write since the last persist. Another incarnation may
    /// have lost such writes.
    placed_in: Option<u64>,
    ended: Option<Error>,
    /// All mirrors, once a [verified read](Self::read_verified) has needed another one.
    copies: Option<Copies>,
    /// When damage was reported last.
    reported: Option<Instant>,
}

pub(crate) fn open(session: &Session, name: &str, options: &RawOptions) -> Result<RawRegion> {
    let region = session.describe(name)?;
    if region.kind != RegionKind::Raw {
        let reason = "it is a checkpoint region; raw writes could damage its sets".to_owned();
        return Err(Error::Range {
            region: name.to_owned(),
            reason,
        });
    }
    let retry_for = session.options().retry_for;
    let granted = session.open_primary(name, options.take_over, &options.owner, retry_for)?;
    Ok(RawRegion::over(session, name, granted, true, retry_for))
}

pub(crate) fn open_reader(session: &Session, name: &str) -> Result<RawRegion> {
    let retry_for = session.options().retry_for;
    let granted = session.open_reader(name, retry_for)?;
    Ok(RawRegion::over(session, name, granted, false, retry_for))
}

/// A reader of the plain memory behind a checkpoint region's sets.
pub(crate) fn open_part(
    session: &Session,
    (name, id): (&str, RegionId),
    (geometry, map): (&Geometry, ExtentMap),
    retry_for: Duration,
) -> Result<RawRegion> {
    let start = geometry.raw_part().ok_or_else(|| Error::Range {
        region: name.to_owned(),
        reason: "it was created without a raw part".to_owned(),
    })?;
    let granted = session.reconnect_reader(name, id, retry_for)?;
    let mut part = RawRegion::over(session, name, granted, false, retry_for);
    (part.start, part.map) = (start, map);
    part.size = part.size.saturating_sub(start);
    Ok(part)
}

impl RawRegion {
    /// Its bytes.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Generation in which it was opened.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Writes `bytes` at `offset`. They are placed when this returns.
    ///
    /// # Errors
    /// [`Error::Range`], [`Error::Fenced`], [`Error::NoAccess`] on a reader.
    pub fn write(&mut self, offset: u64, bytes: &[u8]) -> Result<()> {
        if !self.writable {
            return Err(Error::NoAccess {
                reason: format!("{} was opened for reading only", self.name),
                missing: Some("owner".into()),
            });
        }
        self.check(offset, bytes.len() as u64)?;
        let at = self.start + offset;
        let incarnation = self.with_link(|link| link.write(at, bytes).map(|()| link.incarnation))?;
        self.placed_in.get_or_insert(incarnation);
        Ok(())
    }

    /// Reads `into.len()` bytes at `offset`.
    ///
    /// # Errors
    /// [`Error::Range`].
    pub fn read(&mut self, offset: u64, into: &mut [u8]) -> Result<()> {
        self.check(offset, into.len() as u64)?;
        let (at, map) = (self.start + offset, self.map.clone());
        self.with_link(|link| map.over(link).read_at(at, into))
    }

    /// Like [`read`](Self::read), for bytes whose checksum the caller knows. If `verifies` refuses
    /// them, or the device cannot read them, the other mirrors of the region are tried, and the
    /// damage is reported for repair. Returns whether `into` verifies.
    ///
    /// # Errors
    /// As for [`read`](Self::read).
    pub fn read_verified(
        &mut self,
        offset: u64,
        into: &mut [u8],
        verifies: impl Fn(&[u8]) -> bool,
    ) -> Result<bool> {
        let read = self.read(offset, into).map(|()| verifies(into));
        let is_damaged = matches!(read, Ok(false) | Err(Error::Unreadable { .. }));
        if !is_damaged || outlive_layout::bugs::is_made("reader-stays-on-damage") {
            return read;
        }
        if self.follow_expansion()? {
            return self.read_verified(offset, into, verifies);
        }
        // Connections that are kept from an earlier read may be lost by now.
        let attempts = 1 + usize::from(self.copies.is_some());
        for _ in 0..attempts {
            if self.read_elsewhere(self.start + offset, into, &verifies)? {
                return Ok(true);
            }
            self.copies = None;
        }
        read
    }

    /// Makes all earlier writes persistent.
    ///
    /// # Errors
    /// [`Error::Level`] if the medium cannot promise that; [`Error::Restarted`] if the unit was
    /// restarted since the first write that was not persistent yet. It is then not known which
    /// writes it still holds.
    pub fn persist(&mut self) -> Result<Receipt> {
        if !self.writable {
            return Err(Error::NoAccess {
                reason: format!("{} was opened for reading only", self.name),
                missing: Some("owner".into()),
            });
        }
        let began = Instant::now();
        let (incarnation, method) = self.with_link(|link| {
            link.persist()?;
            Ok((link.incarnation, link.persist))
        })?;
        if self.placed_in.take().is_some_and(|placed| placed != incarnation) {
            return Err(Error::Restarted {
                region: self.name.clone(),
            });
        }
        Ok(Receipt {
            region: self.id,
            level: Level::Persistent,
            copies: 1,
            method,
            incarnation,
            generation: self.generation,
            sequence: 0,
            bytes: self.size,
            took: began.elapsed(),
        })
    }

    /// Reads the region's metadata page one-sidedly from the unit's memory.
    ///
    /// # Errors
    /// [`Error::Unreachable`].
    pub fn metadata(&mut self) -> Result<RegionMetadata> {
        self.with_link(Link::read_metadata).map(RegionMetadata::from)
    }

    /// Gives up ownership. A reader only disconnects.
    ///
    /// # Errors
    /// [`Error::Unreachable`] after `timeout`.
    pub fn close(mut self, timeout: Duration) -> Result<()> {
        self.release(timeout)
    }
}

impl RawRegion {
    fn over(session: &Session, name: &str, granted: Granted, writable: bool, retry_for: Duration) -> Self {
        let link = granted.link;
        Self {
            session: session.clone(),
            name: name.to_owned(),
            id: link.data.region,
            start: 0,
            map: ExtentMap::default(),
            size: link.len(),
            generation: link.data.generation,
            owner: link.region.owner.clone(),
            writable,
            retry_for,
            placed_in: None,
            link: Some(link),
            ended: None,
            copies: None,
            reported: None,
        }
    }

    /// Returns whether the raw part has other addresses now. Space that was unused when it was
    /// opened may have gone to the slots and the journal since.
    fn follow_expansion(&mut self) -> Result<bool> {
        if self.start == 0 {
            return Ok(false);
        }
        let (head, len) = self.with_link(|link| {
            let (id, len) = (link.layout_id(), link.len());
            Ok((Head::with_map(link, id, len).ok(), len))
        })?;
        let found = head.and_then(|(head, map)| Some((head.control.geometry.raw_part()?, map)));
        let Some((start, map)) = found.filter(|(start, _)| *start > self.start) else {
            return Ok(false);
        };
        (self.start, self.map, self.size) = (start, map, len.saturating_sub(start));
        Ok(true)
    }

    /// Reads from the first other mirror on which the bytes verify. Returns whether there is one.
    fn read_elsewhere(&mut self, at: u64, into: &mut [u8], verifies: impl Fn(&[u8]) -> bool) -> Result<bool> {
        let Some(link) = &self.link else { return Ok(false) };
        let Some(own) = link.view_check.as_ref().map(ViewCheck::unit) else {
            return Ok(false);
        };
        let copies = match &mut self.copies {
            Some(copies) => copies,
            none => none.insert(Copies::beside(&self.session, link)?),
        };
        let mut others = copies.mirrors.iter_mut().filter(|copy| copy.unit != own);
        let whole = others.find_map(|copy| {
            (self.map.over(&mut copy.link).read_at(at, into).is_ok() && verifies(into))
                .then_some(copy.in_sync)
        });
        // Only a stale mirror keeps what the owner has overwritten since.
        let is_damage =
            whole == Some(true) && copies.mirrors.iter().any(|copy| copy.unit == own && copy.in_sync);
        if is_damage
            && self
                .reported
                .is_none_or(|reported| reported.elapsed() >= REPORT_EVERY)
        {
            copies.report_damage(
                &self.session,
                own,
                &format!("a chunk at offset {} does not verify", self.map.offset(at)),
            );
            self.reported = Some(Instant::now());
        }
        Ok(whole.is_some())
    }

    fn check(&self, offset: u64, len: u64) -> Result<()> {
        match offset.checked_add(len) {
            Some(end) if end <= self.size => Ok(()),
            _ => Err(Error::Range {
                region: self.name.clone(),
                reason: format!(
                    "{len} bytes at offset {offset} do not lie inside its {} bytes",
                    self.size
                ),
            }),
        }
    }

    /// Runs `act` on the connection. If the connection is lost, reconnects within the session's
    /// `retry_for` and runs it again, with the same bytes at the same place.
    fn with_link<T>(
        &mut self,
        mut act: impl FnMut(&mut Link) -> std::result::Result<T, LinkError>,
    ) -> Result<T> {
        let mut backoff = Backoff::new(self.retry_for);
        loop {
            if let Some(error) = &self.ended {
                return Err(error.clone());
            }
            let mut link = match self.link.take() {
                Some(link) => link,
                None => self.reconnect()?,
            };
            let reason = match act(&mut link) {
                Ok(done) => {
                    self.link = Some(link);
                    return Ok(done);
                }
                Err(error) if let Some(reason) = link.reason_to_leave(&error) => reason,
                Err(LinkError::Refused(refusal)) => {
                    let error = Error::from_refusal(&refusal, &self.name);
                    if error.is_fenced() {
                        self.ended = Some(error.clone());
                    } else {
                        self.link = Some(link);
                    }
                    return Err(error);
                }
                Err(error) => return Err(link.error(error)),
            };
            let pause = backoff.for_unit(&link.address, reason)?;
            drop(link);
            std::thread::sleep(pause);
        }
    }

    fn reconnect(&mut self) -> Result<Link> {
        let retry_for = self.retry_for;
        let granted = if self.writable {
            self.session
                .reconnect_primary(&self.name, self.id, (self.generation, &self.owner), retry_for)
        } else {
            self.session.reconnect_reader(&self.name, self.id, retry_for)
        };
        match granted {
            Ok(granted) => Ok(granted.link),
            Err(error) => {
                if error.is_fenced() {
                    self.ended = Some(error.clone());
                }
                Err(error)
            }
        }
    }

    fn release(&mut self, timeout: Duration) -> Result<()> {
        let owned = self.writable && self.ended.is_none();
        self.ended = Some(Error::Closed);
        // Tell the manager first, then close the connection. The other way round it would look like
        // a failure.
        let closed = if owned {
            self.session
                .close_region(&self.name, self.id, self.generation, timeout)
        } else {
            Ok(())
        };
        self.link = None;
        closed
    }
}

impl Drop for RawRegion {
    fn drop(&mut self) {
        if let Err(error) = self.release(DROP_TIMEOUT) {
            tracing::debug!(region = self.name, %error, "dropped without giving up ownership");
        }
    }
}
