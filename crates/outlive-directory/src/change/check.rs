//! What the types of a change do not say. The follower passes names to the system only after this.

use super::{Change, Entry, Kind, Permissions};

/// Longest name in a folder, and longest name of an extended attribute, as in Linux.
pub const NAME_BYTES: usize = 255;
/// Longest target of a symbolic link, as in Linux.
const TARGET_BYTES: usize = 4095;
/// Largest value of an extended attribute, as in Linux.
const VALUE_BYTES: usize = 64 << 10;

impl Change<'_> {
    /// Whether the change is possible in some directory.
    pub(crate) fn check(&self) -> Result<(), &'static str> {
        match self {
            Self::Create {
                at,
                kind,
                permissions,
                time,
                ..
            } => {
                at.check()?;
                kind.check()?;
                permissions.check()?;
                time.check()
            }
            Self::Link { at, time, .. } | Self::Remove { at, time } => {
                at.check()?;
                time.check()
            }
            Self::Rename { from, to, time, .. } => {
                from.check()?;
                to.check()?;
                time.check()
            }
            Self::Write {
                offset, bytes, time, ..
            } => {
                check_range(*offset, bytes.len() as u64)?;
                time.check()
            }
            Self::Zero {
                offset, length, time, ..
            } => {
                check_range(*offset, *length)?;
                time.check()
            }
            Self::Size { size, time, .. } => {
                check_range(*size, 0)?;
                time.check()
            }
            Self::Permissions { permissions, .. } => permissions.check(),
            Self::Times {
                accessed, modified, ..
            } => {
                accessed.check()?;
                modified.check()
            }
            Self::Attribute { name, value, .. } => {
                check_bytes(name, NAME_BYTES)?;
                match value {
                    Some(value) if value.len() > VALUE_BYTES => Err("an attribute is too large"),
                    _ => Ok(()),
                }
            }
        }
    }
}

impl Entry<'_> {
    fn check(&self) -> Result<(), &'static str> {
        check_bytes(self.name, NAME_BYTES)?;
        if self.name.contains(&b'/') || matches!(self.name, b"." | b"..") {
            return Err("a name leads elsewhere");
        }
        Ok(())
    }
}

impl Kind<'_> {
    fn check(&self) -> Result<(), &'static str> {
        match self {
            Self::Symlink { target } => check_bytes(target, TARGET_BYTES),
            _ => Ok(()),
        }
    }
}

impl Permissions {
    /// `chown` takes the highest number for "leave it".
    fn check(&self) -> Result<(), &'static str> {
        if self.mode > 0o7777 || self.uid == u32::MAX || self.gid == u32::MAX {
            return Err("permissions are impossible");
        }
        Ok(())
    }
}

fn check_bytes(bytes: &[u8], most: usize) -> Result<(), &'static str> {
    if bytes.is_empty() || bytes.len() > most || bytes.contains(&0) {
        return Err("a name is impossible");
    }
    Ok(())
}

/// Linux addresses files with signed numbers.
fn check_range(offset: u64, length: u64) -> Result<(), &'static str> {
    match offset.checked_add(length) {
        Some(end) if end <= i64::MAX as u64 => Ok(()),
        _ => Err("a range is outside every file"),
    }
}
