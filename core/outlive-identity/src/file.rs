//! Reads certificates and keys from files. A file that any user can change is refused, and so is a
//! key that other users can read.

use std::fs;
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use rustix::process::geteuid;
use zeroize::Zeroizing;

use crate::IdentityError;

#[cfg(feature = "server")]
mod kept;
#[cfg(feature = "server")]
pub(crate) use kept::{check_folder, private_folder, read_lists, write};

/// Longest file of certificates or keys: enough for some thousand certificates.
const MAX_FILE_BYTES: u64 = 4 << 20;
/// Permission bits of the group and of other users.
const OTHERS: u32 = 0o077;
/// The permission bit that lets every user change a file.
const OTHERS_CHANGE: u32 = 0o002;
/// The superuser's id.
const ROOT: u32 = 0;

/// Reads a text that is not secret. A file that every user can change is refused.
pub(crate) fn read(path: &Path) -> Result<String, IdentityError> {
    let bytes = read_public(path, MAX_FILE_BYTES)?;
    let text =
        String::from_utf8(bytes).map_err(|_| io::Error::new(io::ErrorKind::InvalidData, "it is not text"));
    text.map_err(IdentityError::file("read", path))
}

/// Reads the whole file. A file that is too long is refused, not cut: the newest entries are at its
/// end.
fn read_public(path: &Path, max_bytes: u64) -> Result<Vec<u8>, IdentityError> {
    let failed = || IdentityError::file("read", path);
    let file = fs::File::open(path).map_err(failed())?;
    let mode = file.metadata().map_err(failed())?.permissions().mode() & 0o7777;
    if mode & OTHERS_CHANGE != 0 {
        return Err(IdentityError::Exposed {
            path: path.to_owned(),
            mode,
            want: "o-w",
        });
    }
    let mut bytes = Vec::new();
    file.take(max_bytes + 1)
        .read_to_end(&mut bytes)
        .map_err(failed())?;
    if bytes.len() as u64 > max_bytes {
        let problem = format!(
            "it is longer than {} MiB: take out what is not needed any more",
            max_bytes >> 20
        );
        return Err(failed()(io::Error::new(io::ErrorKind::FileTooLarge, problem)));
    }
    Ok(bytes)
}

/// Reads a private key. A file that other users can read is refused.
pub(crate) fn read_private(path: &Path) -> Result<Zeroizing<String>, IdentityError> {
    let failed = || IdentityError::file("read", path);
    let mut file = fs::File::open(path).map_err(failed())?;
    let metadata = file.metadata().map_err(failed())?;
    check_owner(path, metadata.uid(), geteuid().as_raw())?;
    let mode = metadata.permissions().mode() & 0o7777;
    if crate::exposed_mode(path, &metadata) & OTHERS != 0 {
        return Err(IdentityError::Exposed {
            path: path.to_owned(),
            mode,
            want: "600",
        });
    }
    // Allocate the whole buffer up front: growing it would leave copies of the key that are not
    // wiped.
    let room = usize::try_from(metadata.len().min(MAX_FILE_BYTES)).unwrap_or(0);
    let mut text = Zeroizing::new(String::with_capacity(room + 1));
    (&mut file)
        .take(MAX_FILE_BYTES)
        .read_to_string(&mut text)
        .map_err(failed())?;
    Ok(text)
}

/// Refuses a file or folder of another user, who could change it at any time. For example, another
/// user may have created the folder in a shared place before this process started. The superuser is
/// accepted: it can change every file anyway.
fn check_owner(path: &Path, owner: u32, us: u32) -> Result<(), IdentityError> {
    if owner == us || owner == ROOT {
        return Ok(());
    }
    Err(IdentityError::Foreign {
        path: path.to_owned(),
        owner,
        us,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_belongs_to_us_or_the_superuser_is_trusted_and_nothing_else() {
        let path = Path::new("trust");
        for (owner, us) in [(1000, 1000), (ROOT, 1000), (ROOT, ROOT)] {
            check_owner(path, owner, us).unwrap();
        }
        for (owner, us) in [(1000, ROOT), (1000, 1001)] {
            let error = check_owner(path, owner, us).unwrap_err().to_string();
            assert!(
                error.contains(&format!("user {owner}")) && error.contains("chown"),
                "{error}"
            );
        }
    }
}
