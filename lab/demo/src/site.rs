//! Three units and their manager, in a process each: a region can be mirrored here, and continues
//! when any one unit is gone.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

use outlive::{Context, Session, UnitSpec};

use crate::child_process::ChildProcess;
use crate::host::Host;
use crate::{Failure, Interrupt};

/// The size of the medium of the unit that only votes.
const WITNESS_BYTES: u64 = 16 << 20;

/// Its processes are killed when it is dropped.
pub(crate) struct Site {
    /// The third unit only votes.
    units: Vec<Host>,
    media: Media,
    _manager: ChildProcess,
    folder: PathBuf,
    /// The administrator's context file.
    pub(crate) context: PathBuf,
}

/// Where the units keep mirrors, and how many bytes each has.
#[derive(Clone, Copy)]
pub(crate) enum Media {
    File(u64),
    Memory(u64),
}

impl Site {
    /// Starts all processes with their files in `folder`, and the manager with `more` arguments.
    pub(crate) fn start(
        media: Media,
        more: impl IntoIterator<Item = OsString>,
        folder: &Path,
        interrupt: &Interrupt,
    ) -> Result<Self, Failure> {
        let (first, context) = (
            start_unit(1, media, folder, interrupt)?,
            folder.join("context.json"),
        );
        let mut arguments = first.place.manager([&first.place], &folder.join("trust"));
        arguments.extend([
            "--audit-log=off".into(),
            "--context".into(),
            context.clone().into(),
        ]);
        arguments.extend(more);
        let manager = ChildProcess::start("the manager", &arguments, &folder.join("manager.log"))?;
        manager.event::<outlive_harness::Event>("serve", interrupt)?;
        let mut site = Self {
            units: vec![first],
            media,
            _manager: manager,
            folder: folder.to_owned(),
            context,
        };
        site.add_unit(interrupt)?;
        site.add_unit(interrupt)?;
        Ok(site)
    }

    /// A session of the administrator.
    pub(crate) fn session(&self) -> Result<Session, Failure> {
        Ok(Session::connect(&Context::load(&self.context)?)?)
    }

    /// The two units that hold mirrors at first.
    pub(crate) fn mirrors(&mut self) -> &mut [Host] {
        &mut self.units[..2]
    }

    /// Starts another unit, and returns its host.
    pub(crate) fn add_unit(&mut self, interrupt: &Interrupt) -> Result<&Host, Failure> {
        let number = u8::try_from(self.units.len() + 1).expect("a few units");
        let witness = number == 3;
        let media = if witness {
            Media::Memory(WITNESS_BYTES)
        } else {
            self.media
        };
        let unit = start_unit(number, media, &self.folder, interrupt)?;
        let mut spec = UnitSpec::new(unit.place.admin.to_string());
        spec.witness = witness;
        self.session()?.add_unit(&spec)?;
        Ok(self.units.push_mut(unit))
    }
}

fn start_unit(number: u8, media: Media, folder: &Path, interrupt: &Interrupt) -> Result<Host, Failure> {
    let (Media::File(bytes) | Media::Memory(bytes)) = media;
    let mut host = Host::new(number, folder, bytes);
    fs::create_dir_all(&host.disk).map_err(|error| Failure::file("create", &host.disk, &error))?;
    if let Media::Memory(_) = media {
        host.place.media = format!("memory:size={bytes}");
    }
    // All processes share one trust folder, which remembers one medium only.
    host.arguments = host.place.unit(&folder.join("trust"));
    host.arguments
        .extend(["--new-medium".into(), "--audit-log=off".into()]);
    host.start(&[], interrupt)?;
    Ok(host)
}
