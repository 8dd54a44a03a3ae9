//! Why a backup or a restore fails.

use std::io;
use std::path::{Path, PathBuf};

use thiserror::Error as ThisError;

/// The result type of this crate.
pub type Result<T> = std::result::Result<T, Error>;

/// Why a backup or a restore fails.
#[derive(Debug, ThisError)]
#[non_exhaustive]
pub enum Error {
    /// The request cannot work. The text says what to do instead.
    #[error("{0}")]
    Refused(String),
    /// A new retention would remove most of the backup.
    #[error(
        "--keep-for would give up {percent} % of the time that the backup covers, so nothing was stored or deleted: name a longer time, or run this once with --shorten"
    )]
    Shortens {
        /// The share that would go.
        percent: u8,
    },
    /// The store holds nothing to restore.
    #[error("there is no complete backup in {0}: check the name, or run `outlive backup NAME --to {0}`")]
    NoBackup(String),
    /// A place that has held a backup is empty.
    #[error(
        "the backup in {place} has vanished: mount it again or, to begin a new one there, run `outlive backup forget {subject} --to '{place}'` and then start this command anew"
    )]
    Vanished {
        /// The folder or URL.
        place: String,
        /// The region's name, or the option for the whole site.
        subject: String,
    },
    /// A site has these raw regions, which the user has not excluded.
    #[error(
        "a backup cannot hold the bytes of a raw region, and so lacks {}: keep such bytes with `outlive region read`, and give `outlive backup --all` the option --skip-raw {}",
        .0.join(", "),
        .0.join(",")
    )]
    Raw(Vec<String>),
    /// A restore would replace this region or folder.
    #[error("{0}, and nothing was replaced: choose another name, or move it away first")]
    Exists(String),
    /// The backup does not have the wanted time.
    #[error("the backup does not have that time")]
    NoSuchTime {
        /// The nearest earlier time that it has, in milliseconds since 1970.
        before_ms: Option<u64>,
        /// The nearest later one.
        after_ms: Option<u64>,
    },
    /// The object store does not answer.
    #[error("the store cannot be used ({0}): check its address, the bucket and the network")]
    Unreachable(String),
    /// The object store answers that it is busy or out of order.
    #[error("the store answers {0}")]
    Unavailable(String),
    /// The object store cannot serve the request, and repeating it would not help.
    #[error("{0}")]
    Rejected(String),
    /// The object store refuses the credentials.
    #[error(
        "the store denies access ({0}): check the credentials, which a backup uses to list, read and write, and with --keep-for to delete"
    )]
    Denied(String),
    /// Any other failure of the store, such as a full disk.
    #[error("the backup cannot be read or written: {0}")]
    Store(String),
    /// The store has taken the commits, but keeps data that has expired.
    #[error("new commits are stored, but --keep-for cannot delete old data")]
    Undeleted(#[source] Box<Error>),
    /// An object is missing, or does not verify.
    #[error("the backup is damaged: {0}")]
    Damaged(String),
    /// The key does not suit the backup.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// A later release wrote the backup.
    #[error("the backup was written by a newer release (format version {0}): upgrade this program")]
    Version(u16),
    /// Another process has committed to the store.
    #[error("another process now backs up to the same place")]
    Superseded,
    /// The region has no snapshot and no update.
    #[error("region {0} holds nothing yet, so nothing was copied")]
    Empty(String),
    /// No whole state of the region could be read.
    #[error(
        "region {0} overwrites its state faster than it can be copied: give it more slots or a larger size, save less often, or use a faster target"
    )]
    Outpaced(String),
    /// A checkpoint of several ranks lacks a part.
    #[error(
        "no step of {0} is complete on all ranks: wait for one, and check that this identity may read every region {0}+..."
    )]
    Incomplete(String),
    /// A directory's newest snapshot refers to chunks that no mirror has.
    #[error("files in region {0} are damaged: run `outlive scrub {0}`")]
    SourceDamaged(String),
    /// The caller has asked to stop.
    #[error("interrupted: run the same command again to finish")]
    Interrupted,
    /// A local file or folder cannot be used.
    #[error("cannot use {}", path.display())]
    File {
        /// Its path.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// A region with a raw part holds no valid directory.
    #[error(transparent)]
    Directory(#[from] outlive_directory::BadRecord),
    /// A key or a certificate for the site's clients cannot be made.
    #[error(transparent)]
    Identity(#[from] outlive_identity::IdentityError),
    /// A region cannot be read or written.
    #[error(transparent)]
    Region(#[from] outlive::Error),
}

/// Why a key does not suit a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ThisError)]
#[non_exhaustive]
pub enum KeyError {
    /// No key was given.
    #[error("the backup is encrypted: name its key with --key-file")]
    Needed,
    /// The key opens no envelope.
    #[error(
        "the key is wrong for this backup: name the one with which it was begun, or the new one after `outlive backup change-key`"
    )]
    Wrong,
    /// A key was given for a plain backup.
    #[error(
        "the backup in this place is not encrypted: begin an encrypted one in a new place, or use this one without --key-file and OUTLIVE_BACKUP_KEY_FILE"
    )]
    NotEncrypted,
    /// The store has no intact envelope.
    #[error(
        "the backup is encrypted, but its objects keys/1 and keys/2 are missing or damaged: put one back from a copy, or from the bucket's earlier versions"
    )]
    Lost,
    /// An envelope holds the data key of another backup.
    #[error(
        "keys/1 or keys/2 belongs to another backup now: unless a new backup was begun in this place, put the right ones back"
    )]
    Replaced,
}

impl Error {
    pub(crate) fn if_any_raw(names: impl Iterator<Item = String>) -> Result<()> {
        let names = Vec::from_iter(names);
        if names.is_empty() {
            Ok(())
        } else {
            Err(Self::Raw(names))
        }
    }

    pub(crate) fn file(path: &Path) -> impl Fn(io::Error) -> Self {
        |source| Self::File {
            path: path.to_owned(),
            source,
        }
    }
}
