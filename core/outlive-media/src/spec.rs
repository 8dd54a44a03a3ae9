//! The text form of a medium.

use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use thiserror::Error;

use crate::file::Holes;
use crate::redo::{self, Settling};
use crate::slowed::SlowDisk;
use crate::superblock::{BLOCK, MIN_MEDIA_LEN};
use crate::{
    Authority, DaxMedia, DaxOptions, FileMedia, Media, MediaError, Medium, MemoryMedia, Persistence, Stored,
    Superblock, Volume,
};

/// `file:PATH,size=1GiB` (size needed on first use only), `memory:size=1GiB`, or persistent memory:
/// `dax:/dev/dax0.0`, `dax:PATH,size=1GiB`.
///
/// ```
/// use outlive_media::MediaSpec;
///
/// let spec: MediaSpec = "file:/var/lib/outlive/unit.media,size=1GiB".parse()?;
/// assert_eq!(spec, MediaSpec::File { path: "/var/lib/outlive/unit.media".into(), size: Some(1 << 30) });
/// # Ok::<(), outlive_media::SpecError>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MediaSpec {
    /// A file. Placed bytes survive the unit's process, persistent bytes survive loss of power.
    File {
        /// Path of the file.
        path: PathBuf,
        /// Size in bytes, rounded up to whole blocks of 4 KiB. A smaller medium grows to it. `None`
        /// for the size of an existing file.
        size: Option<u64>,
    },
    /// The unit's own memory. Its bytes survive the clients, but not the unit.
    Memory {
        /// Size in bytes, rounded up to whole blocks of 4 KiB.
        size: u64,
        /// Whether the memory is an unnamed file that can be shared with network adapters
        /// (`shared`); see [`MediaSpec::shared`].
        shared: bool,
        /// Whether the operator declares that the memory and the unit's process survive loss of
        /// power (`declared-persistent`).
        declared: bool,
    },
    /// Persistent memory: a device DAX, or a file on a file system mounted with DAX.
    Dax {
        /// Path of the device or file.
        path: PathBuf,
        /// Size in bytes, rounded up to whole blocks of 4 KiB. `None` for the size of a device or
        /// of an existing file.
        size: Option<u64>,
        /// `format` and `declared-persistent`.
        options: DaxOptions,
    },
}

impl MediaSpec {
    /// Memory of `size` bytes, rounded up to whole blocks of 4 KiB.
    pub fn memory(size: u64) -> Self {
        Self::Memory {
            size,
            shared: false,
            declared: false,
        }
    }

    /// The same medium, but [`Media::share`] returns its bytes if its kind allows that. For units
    /// with a network adapter that accesses the bytes itself.
    #[must_use]
    pub fn shared(self) -> Self {
        match self {
            Self::Memory { size, declared, .. } => Self::Memory {
                size,
                shared: true,
                declared,
            },
            other => other,
        }
    }

    /// Its path, if it has one.
    pub fn path(&self) -> Option<&Path> {
        match self {
            Self::File { path, .. } | Self::Dax { path, .. } => Some(path),
            Self::Memory { .. } => None,
        }
    }

    /// Opens the medium, or creates it if needed. Logs a warning with everything that the operator
    /// declared about it.
    ///
    /// # Errors
    /// See [`FileMedia::open`], [`MemoryMedia::new`] and [`DaxMedia::open`].
    pub fn open(&self) -> Result<(Medium, Stored), MediaError> {
        self.open_over(Holes::Fill, |media| media)
    }

    /// Like [`open`](Self::open), with a wrapper around the backend.
    fn open_over(
        &self,
        holes: Holes,
        over: impl FnOnce(Box<dyn Media>) -> Box<dyn Media>,
    ) -> Result<(Medium, Stored), MediaError> {
        let (media, stored): (Box<dyn Media>, _) = match self {
            Self::File { path, size } => {
                let (media, stored) =
                    FileMedia::open_with(path, size.map(whole_blocks).map(redo::with_log), holes)?;
                (
                    redo::open(over(Box::new(media)), stored, Settling::Aside)?,
                    stored,
                )
            }
            Self::Memory {
                size,
                shared,
                declared,
            } => {
                let media = match shared {
                    true => MemoryMedia::shared(whole_blocks(*size)),
                    false => MemoryMedia::new(whole_blocks(*size)),
                }?;
                (over(Box::new(media.declared(*declared))), Stored::New)
            }
            Self::Dax { path, size, options } => {
                let (media, stored) = DaxMedia::open(path, size.map(whole_blocks), *options)?;
                (over(Box::new(media)), stored)
            }
        };
        if let Persistence::AfterWriteBack(Authority::Operator)
        | Persistence::WhenPlaced(Authority::Operator) = media.persistence()
        {
            tracing::warn!(
                medium = media.describe(),
                "that this memory survives loss of power is the operator's declaration; nothing confirms it, and every receipt says so"
            );
        }
        Ok((Medium::new(media), stored))
    }

    /// Opens the medium as a volume: formats it on first use, and raises its incarnation.
    ///
    /// # Errors
    /// See [`Volume::start`]; [`MediaError::SizeMismatch`] if an existing medium would have to
    /// shrink, or is no file and has another size; [`MediaError::CannotGrow`].
    pub fn open_volume(&self) -> Result<Volume, MediaError> {
        self.start(self.open()?)
    }

    /// Like [`open_volume`](Self::open_volume), on a slowed disk.
    ///
    /// # Errors
    /// The same.
    pub fn open_volume_on(&self, disk: &SlowDisk) -> Result<Volume, MediaError> {
        self.start(self.open_over(Holes::Fill, |media| disk.slow(media))?)
    }

    /// Like [`open_volume`](Self::open_volume), for a file that grows by itself, optionally on a
    /// slowed disk. The space that it has [given back](Volume::trim) is not allocated again.
    ///
    /// # Errors
    /// The same, except that the file may have grown beyond its size.
    pub fn open_growing_volume(&self, disk: Option<&SlowDisk>) -> Result<Volume, MediaError> {
        let over = |media| match disk {
            Some(disk) => disk.slow(media),
            None => media,
        };
        let open = |spec: &Self| spec.start(spec.open_over(Holes::Keep, over)?);
        let volume = match open(self) {
            Err(MediaError::SizeMismatch { path, .. }) => open(&Self::File { path, size: None }),
            opened => opened,
        };
        volume.map(Volume::growing_by_itself)
    }

    fn start(&self, (medium, stored): (Medium, Stored)) -> Result<Volume, MediaError> {
        if let (
            Self::File {
                path,
                size: Some(asked),
            }
            | Self::Dax {
                path,
                size: Some(asked),
                ..
            },
            Stored::Before,
        ) = (self, stored)
        {
            let found = Superblock::read(&medium)?.geometry.media_len;
            let asked = whole_blocks(*asked);
            if found < asked && matches!(self, Self::File { .. }) {
                let volume = Volume::start(medium, stored)?;
                return volume.grow_to(asked).map(|()| volume);
            }
            if found != asked {
                return Err(MediaError::SizeMismatch {
                    path: path.clone(),
                    asked,
                    found,
                });
            }
        }
        Volume::start(medium, stored)
    }
}

impl FromStr for MediaSpec {
    type Err = SpecError;

    fn from_str(text: &str) -> Result<Self, SpecError> {
        let bad = || SpecError::Form(text.to_owned());
        let (kind, rest) = text.split_once(':').ok_or_else(bad)?;
        let known: &[&str] = match kind {
            "file" => &[SIZE],
            "memory" => &[SIZE, SHARED, DECLARED],
            "dax" => &[SIZE, FORMAT, DECLARED],
            _ => return Err(bad()),
        };
        // Memory has no path, so an empty one is inserted.
        let rest = if kind == "memory" {
            &format!(",{rest}")
        } else {
            rest
        };
        let (path, options) = split_options(rest, known);
        let has = |wanted: &str| options.contains(&wanted);
        let mut sizes = options.iter().filter_map(|option| option.strip_prefix(SIZE));
        let size = sizes.next().map(parse_size).transpose()?;
        if path.is_empty() != (kind == "memory") || sizes.next().is_some() {
            return Err(bad());
        }
        let path = at_home(path, std::env::home_dir())?;
        Ok(match kind {
            "file" => Self::File { path, size },
            "memory" => Self::Memory {
                size: size.ok_or_else(bad)?,
                shared: has(SHARED),
                declared: has(DECLARED),
            },
            _ => Self::Dax {
                path,
                size,
                options: DaxOptions {
                    format: has(FORMAT),
                    declared: has(DECLARED),
                },
            },
        })
    }
}

const SIZE: &str = "size=";
const SHARED: &str = "shared";
const FORMAT: &str = "format";
const DECLARED: &str = "declared-persistent";

/// Splits known options off the end, since the path before them may contain commas.
fn split_options<'a>(mut rest: &'a str, known: &[&str]) -> (&'a str, Vec<&'a str>) {
    let is_known = |option: &str| {
        let mut known = known.iter();
        known.any(|known| option == *known || known.ends_with('=') && option.starts_with(known))
    };
    let mut options = Vec::new();
    while let Some((before, option)) = rest.rsplit_once(',').filter(|(_, option)| is_known(option)) {
        options.push(option);
        rest = before;
    }
    (rest, options)
}

impl fmt::Display for MediaSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut options = Vec::new();
        match self {
            Self::File { path, size } => {
                write!(f, "file:{}", path.display())?;
                options.extend(size.map(|size| format!(",size={size}")));
            }
            Self::Memory {
                size,
                shared,
                declared,
            } => {
                write!(f, "memory:size={size}")?;
                options.extend(shared.then(|| format!(",{SHARED}")));
                options.extend(declared.then(|| format!(",{DECLARED}")));
            }
            Self::Dax {
                path,
                size,
                options: of,
            } => {
                write!(f, "dax:{}", path.display())?;
                options.extend(size.map(|size| format!(",size={size}")));
                options.extend(of.format.then(|| format!(",{FORMAT}")));
                options.extend(of.declared.then(|| format!(",{DECLARED}")));
            }
        }
        f.write_str(&options.concat())
    }
}

/// Why a text does not specify a medium.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum SpecError {
    /// It has none of the known forms.
    #[error(
        "\"{0}\" is not a medium; write file:PATH,size=1GiB, memory:size=1GiB, or for persistent memory dax:/dev/dax0.0 or dax:PATH,size=1GiB"
    )]
    Form(String),
    /// The size is not a number of bytes.
    #[error("\"{0}\" is not a size; write for example 512MiB or 1GiB")]
    Size(String),
    /// It begins with `~`, and the home folder is unknown.
    #[error(
        "\"{0}\" begins with ~, which is not known here; write the whole path, or ./{0} for a file of that name"
    )]
    Home(String),
    /// The size is too small for a superblock, a catalog and some regions.
    #[error("a medium needs at least {minimum} bytes (8 MiB), not {size}")]
    TooSmall {
        /// Bytes given.
        size: u64,
        /// Bytes needed.
        minimum: u64,
    },
}

/// Replaces `~` in a path. The shell does so only at the beginning of a word.
fn at_home(path: &str, home: Option<PathBuf>) -> Result<PathBuf, SpecError> {
    let Some(behind) = path.strip_prefix('~') else {
        return Ok(path.into());
    };
    match (home, behind.strip_prefix('/')) {
        (Some(home), Some(inside)) if home.is_absolute() => Ok(home.join(inside)),
        _ => Err(SpecError::Home(path.to_owned())),
    }
}

fn whole_blocks(size: u64) -> u64 {
    size.checked_next_multiple_of(BLOCK).unwrap_or(size)
}

/// Parses a size, and rounds it up to whole blocks.
fn parse_size(text: &str) -> Result<u64, SpecError> {
    let bad = || SpecError::Size(text.to_owned());
    let size = parse_size::parse_size(text).map_err(|_| bad())?;
    let size = size
        .checked_next_multiple_of(BLOCK)
        .filter(|size| i64::try_from(*size).is_ok())
        .ok_or_else(bad)?;
    if size < MIN_MEDIA_LEN {
        return Err(SpecError::TooSmall {
            size,
            minimum: MIN_MEDIA_LEN,
        });
    }
    Ok(size)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_are_understood() {
        let parse = |text: &str| text.parse::<MediaSpec>();
        assert_eq!(parse("memory:size=8MiB"), Ok(MediaSpec::memory(8 << 20)));
        assert_eq!(
            parse("file:a,b,size=1GiB"),
            Ok(MediaSpec::File {
                path: "a,b".into(),
                size: Some(1 << 30)
            })
        );
        assert_eq!(
            parse("file:x"),
            Ok(MediaSpec::File {
                path: "x".into(),
                size: None
            })
        );
        assert_eq!(parse("memory:size=10000001"), Ok(MediaSpec::memory(10_002_432)));
        for spec in [
            "file:x,size=8388608",
            "file:x",
            "memory:size=8388608",
            "memory:size=8388608,shared",
            "memory:size=8388608,shared,declared-persistent",
            "dax:/dev/dax0.0",
            "dax:/dev/dax0.0,format,declared-persistent",
            "dax:a,b,size=8388608",
        ] {
            assert_eq!(parse(spec).map(|spec| spec.to_string()), Ok(spec.to_owned()));
        }
    }

    #[test]
    fn a_tilde_is_the_home_folder_and_no_folder_of_that_name() {
        let home = || Some(PathBuf::from("/home/me"));
        assert_eq!(at_home("~/a/b", home()), Ok("/home/me/a/b".into()));
        assert_eq!(at_home("./~/a", home()), Ok("./~/a".into()));
        assert_eq!(at_home("a~", home()), Ok("a~".into()));
        for (path, home) in [
            ("~", home()),
            ("~you/a", home()),
            ("~/a", None),
            ("~/a", Some("".into())),
        ] {
            assert_eq!(at_home(path, home), Err(SpecError::Home(path.to_owned())));
        }
        let spec: MediaSpec = "file:~/m,size=8MiB".parse().unwrap();
        assert!(spec.path().unwrap().is_absolute());
    }

    #[test]
    fn bad_forms_say_what_is_wrong() {
        let error = |text: &str| text.parse::<MediaSpec>().expect_err("bad");
        for text in [
            "",
            "file:",
            "file:,size=1GiB",
            "file:x,size=1GiB,size=2GiB",
            "memory:",
            "memory:1GiB",
            "memory:shared",
            "memory:x,size=1GiB",
            "memory:size=1GiB,format",
            "dax:",
            "dax:,format",
            "disk:x",
        ] {
            assert_eq!(error(text), SpecError::Form(text.to_owned()));
        }
        for size in [
            "",
            "x",
            "-1",
            "18446744073709551615",
            "9EiB",
            "99999999999999999999999GiB",
        ] {
            assert_eq!(
                error(&format!("memory:size={size}")),
                SpecError::Size(size.to_owned())
            );
        }
        assert_eq!(
            error("memory:size=1MiB"),
            SpecError::TooSmall {
                size: 1 << 20,
                minimum: MIN_MEDIA_LEN
            }
        );
    }
}
