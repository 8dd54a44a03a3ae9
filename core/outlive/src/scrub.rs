//! Verifies the contents of regions while they are in use.
//!
//! A scrub reads one-sidedly with the rights of a reader, as a backup does. The unit serves it
//! from the device, and not from the page cache. A set that is overwritten during the scrub does
//! not count as damage. The read rate is limited, so that a scrub can run all day.
//!
//! Each mirror of a region is verified, and one that is older than the others is named. Damage of a
//! mirror is reported to the manager, which has the region's owner repair it from another one.
//! Damage of a region without mirrors is reported, too, so that the status shows it.

mod by_manager;
mod mirrors;
mod pace;
mod paced;
mod report;

use std::ops::ControlFlow;
use std::time::Instant;

use outlive_layout::metadata::METADATA_PAGE_BYTES;
use outlive_layout::survey::PieceKind;
use outlive_layout::{ReadError, Reader};

pub use self::pace::Pace;
pub use self::paced::{Paced, PacedError};
pub use self::report::{ScrubFinding, ScrubReport, ScrubbedSet};
use crate::control::Backoff;
use crate::link::{Link, LinkError, describe, is_out_of_memory};
use crate::mirror::Copies;
use crate::writing::RegionKind;
use crate::{Error, Result, Session};

/// Regions that are opened in a second. A manager allows an identity twice as many, and its other
/// processes need some to reconnect or take over.
const OPENS_PER_SECOND: u64 = 125;

/// Options for a scrub.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScrubOptions {
    /// Most bytes read per second. `None`: no limit.
    pub rate: Option<u64>,
}

impl ScrubOptions {
    /// Default read rate in bytes per second. It verifies 10 GiB in five and a half minutes, and
    /// takes a quarter of a gigabit link and a few hundredths of a core.
    pub const DEFAULT_RATE: u64 = 32 << 20;
}

impl Default for ScrubOptions {
    fn default() -> Self {
        Self {
            rate: Some(Self::DEFAULT_RATE),
        }
    }
}

/// Scrubs regions one after the other, with one rate limit for all. Use it from one thread at a
/// time.
///
/// ```
/// # use outlive_testing::Server;
/// # fn main() -> Result<(), outlive::Error> {
/// # use std::ops::ControlFlow;
/// # use outlive::{OpenOptions, RegionSpec, ScrubOptions, Scrubber};
/// # let server = Server::in_memory("64MiB");
/// # let session = server.session();
/// # session.create("r", &RegionSpec::checkpoint(1 << 20))?;
/// let primary = session.primary("r", &OpenOptions::default())?;
/// primary.append(b"one")?.wait()?;
/// let mut scrubber = Scrubber::new(&session, ScrubOptions::default());
/// let report = scrubber.region("r", &mut |_| ControlFlow::Continue(()))?;
/// assert!(report.is_clean() && report.sets >= 2);
/// # Ok(())
/// # }
/// ```
pub struct Scrubber {
    session: Session,
    pace: Pace,
    opens: Pace,
    rate: Option<u64>,
    read_by_manager: u64,
}

/// The connections to a region.
#[expect(clippy::large_enum_variant, reason = "there is one at a time")]
enum Opened {
    Only(Box<Link>),
    Mirrors(Copies),
}

/// Called with the number of bytes just read. Also called with 0 while the scrub waits. Return
/// [`ControlFlow::Break`] to end the scrub.
pub type ScrubProgress<'a> = dyn FnMut(u64) -> ControlFlow<()> + 'a;

impl Scrubber {
    /// A scrubber for the regions that this session may read.
    pub fn new(session: &Session, options: ScrubOptions) -> Self {
        Self {
            session: session.clone(),
            pace: Pace::new(options.rate),
            opens: Pace::new(Some(OPENS_PER_SECOND)),
            rate: options.rate,
            read_by_manager: 0,
        }
    }

    /// Bytes read so far.
    pub fn bytes_read(&self) -> u64 {
        self.pace.bytes() + self.read_by_manager
    }

    /// Verifies the whole contents of a region. If the connection is lost, reconnects and starts
    /// the region again.
    ///
    /// Verifies each mirror that is in sync. If one is damaged, waits until the region's owner, or
    /// the manager, has repaired it, and verifies them again.
    ///
    /// # Errors
    /// [`Error::NoSuchRegion`], [`Error::NoAccess`]; [`Error::Unreachable`] if the unit stays
    /// unreachable longer than the session retries; [`Error::Closed`] if `progress` ended the
    /// scrub. Damage is not an error: it is in the report.
    pub fn region(&mut self, name: &str, progress: &mut ScrubProgress<'_>) -> Result<ScrubReport> {
        let mut first = match self.open(name)? {
            Opened::Mirrors(copies) => return self.mirrors(copies, progress),
            Opened::Only(link) => Some(*link),
        };
        let report = self.scrub(name, progress, &mut |scrubber| {
            first.take().map_or_else(|| scrubber.open_reader(name), Ok)
        })?;
        if let Some(damage) = report.findings.iter().find(|finding| finding.damaged) {
            self.session.report_damage(name, &damage.message);
        }
        Ok(report)
    }

    /// Verifies the unit's catalog. For administrators.
    ///
    /// # Errors
    /// As for [`region`](Self::region).
    pub fn catalog(&mut self, progress: &mut ScrubProgress<'_>) -> Result<ScrubReport> {
        self.scrub(CATALOG, progress, &mut |scrubber| {
            Ok(scrubber.paced_session().open_catalog()?.link)
        })
    }

    fn open(&mut self, name: &str) -> Result<Opened> {
        let link = self.open_reader(name)?;
        Ok(match link.view_check {
            Some(_) => Opened::Mirrors(Copies::beside(self.paced_session(), &link)?),
            None => Opened::Only(Box::new(link)),
        })
    }

    fn open_reader(&mut self, name: &str) -> Result<Link> {
        let session = self.paced_session();
        Ok(session.open_scrubber(name, session.options().retry_for)?.link)
    }

    /// The session, as soon as another region may be opened.
    fn paced_session(&mut self) -> &Session {
        std::thread::sleep(self.opens.take(1, Instant::now()));
        &self.session
    }

    fn scrub(
        &mut self,
        name: &str,
        progress: &mut ScrubProgress<'_>,
        open: &mut dyn FnMut(&mut Self) -> Result<Link>,
    ) -> Result<ScrubReport> {
        let mut backoff = Backoff::new(self.session.options().retry_for);
        loop {
            let mut link = open(self)?;
            let size = link.len();
            let before = self.pace.bytes();
            let lost = match self.over(name, &mut link, progress) {
                Ok(report) => return Ok(report),
                Err(ReadError::Source {
                    source: PacedError::Stopped,
                    ..
                }) => return Err(Error::Closed),
                Err(ReadError::Source {
                    source: PacedError::Source(LinkError::Lost(error)),
                    ..
                }) if !is_out_of_memory(&error) => describe(&error),
                Err(ReadError::NotACheckpoint) if self.session.has_grown(name, size)? => {
                    "the region has grown".to_owned()
                }
                Err(error) => return ScrubReport::of_failure(name, &link, error),
            };
            if self.pace.bytes() > before {
                backoff = Backoff::new(self.session.options().retry_for);
            }
            let pause = backoff.for_unit(&link.address, lost)?;
            if progress(0).is_break() {
                return Err(Error::Closed);
            }
            std::thread::sleep(pause);
        }
    }

    fn over(
        &mut self,
        name: &str,
        link: &mut Link,
        progress: &mut ScrubProgress<'_>,
    ) -> std::result::Result<ScrubReport, ReadError<PacedError<LinkError>>> {
        let mut report = ScrubReport::new(name, link.len());
        report.metadata(&metadata(link)?);
        let raw = link.region.kind == RegionKind::Raw;
        // Under a living owner, the mirrors end at different places all the time.
        let is_idle_mirror = !link.region.members.is_empty() && !link.region.owner_alive;
        let (id, len) = (link.layout_id(), link.len());
        let mut source = Paced::new(link, &mut self.pace, progress);
        if raw {
            report.raw(&outlive_layout::unread::scan(&mut source, 0..len)?);
        } else {
            let mut reader = Reader::open(&mut source, id, len)?;
            let mut scrubbed = reader.scrub(&mut source, &mut |_| {})?;
            if name == CATALOG {
                scrubbed.forget_history();
            }
            if is_idle_mirror {
                report.gap = reader.gap(&mut source, &scrubbed)?;
            }
            report.checkpoint(scrubbed);
            if reader.geometry().has_raw_part {
                let survey = source.survey_raw_part(id, len)?;
                // The region may have grown since the reader was opened.
                if survey.lost.iter().any(|piece| piece.kind == PieceKind::Control) {
                    return Err(ReadError::NotACheckpoint);
                }
                report.raw_part(&survey);
            }
        }
        Ok(report)
    }
}

/// The catalog's name in a report. No region can have it.
const CATALOG: &str = "the catalog";

/// What is wrong with the metadata page, if anything.
fn metadata(link: &mut Link) -> std::result::Result<Option<String>, ReadError<PacedError<LinkError>>> {
    link.check_metadata().map_err(|error| ReadError::Source {
        offset: 0,
        len: METADATA_PAGE_BYTES as u64,
        source: PacedError::Source(error),
    })
}
