//! Why a directory cannot be kept in a region, or cannot follow one.

use std::io;
use std::path::{Path, PathBuf};

use outlive::Set;
use outlive::status::RegionId;
use thiserror::Error as ThisError;

use crate::change::BadRecord;
use crate::reserved::MARKER;

/// Why a directory cannot be kept in a region, or cannot follow one.
#[derive(Debug, ThisError)]
#[non_exhaustive]
pub enum RunError {
    /// The directory holds files that do not belong to the region.
    #[error("{} holds files that do not belong to region {region}: choose an empty directory, or say which of the two counts", dir.display())]
    NotEmpty {
        /// The directory.
        dir: PathBuf,
        /// The region's identity.
        region: RegionId,
    },
    /// The program may look for the directory's files from either of two folders.
    #[error("it is unclear where the program is to start, and in the wrong folder it would miss its data: add `--workdir {}` if it looks for its files in the folder where it starts or has their whole paths, or `--workdir .` if it expects to start in {}. The region remembers the choice", dir.display(), caller.display())]
    UnclearWorkdir {
        /// The directory.
        dir: PathBuf,
        /// The present folder.
        caller: PathBuf,
    },
    /// The files were private through a folder above them, and would be open to all on this host.
    #[error("on the host that ran the program, a folder above the directory keeps other users out, but all users could read {} here: give --dir a path in such a folder, or close one above it with `chmod o=`", dir.display())]
    Exposed {
        /// The directory.
        dir: PathBuf,
    },
    /// A symbolic link leads to something outside that the program may write.
    #[error("{what}")]
    Outward {
        /// The link, its target and the remedy.
        what: String,
    },
    /// The directory was changed while nothing kept it.
    #[error("{} was changed while the program was stopped ({}, for one), and nothing was touched now: say whether the directory counts, or the region", dir.display(), example.display())]
    Changed {
        /// The directory.
        dir: PathBuf,
        /// One of the files that were changed.
        example: PathBuf,
    },
    /// The directory has committed changes that the region has lost, as after an older medium.
    #[error("{} has committed changes that the region does not have any more, and nothing was touched: bring the unit's newer medium back, or say whether the directory counts, or the region", dir.display())]
    Newer {
        /// The directory.
        dir: PathBuf,
    },
    /// The directory is to be adopted, but is an unchanged, earlier state of the region.
    #[error("--adopt would roll the region back, since {0} is an earlier state of it, and nothing was touched: leave --adopt out, also in the service's options. To go back to these files on purpose, remove {0}/{MARKER} first", dir.display())]
    Rollback {
        /// The directory.
        dir: PathBuf,
    },
    /// The directory is to be adopted, but is left from the region that a restored one replaces.
    #[error("--adopt would overwrite a region that seems to be restored, since {0} is left from another region, and nothing was touched. If this host ran or followed the program after the restored time, its files are newer than the backup: to keep them, remove {0}/{MARKER}, and start with --adopt again. To go back to the backup, move the directory aside, and leave --adopt out, also in the service's options", dir.display())]
    Restored {
        /// The directory.
        dir: PathBuf,
    },
    /// Another region has taken the name while this host could not log in.
    #[error(
        "the region was replaced, as by a restore, and {0} may be newer; nothing was touched. To keep its files, remove {0}/{MARKER} on the host that ran the program last, and start that host first, once with --adopt. To use the region's files, start once with --replace",
        dir.display()
    )]
    Replaced {
        /// This host's directory.
        dir: PathBuf,
    },
    /// The directory is to fill an empty region, but another region has kept it.
    #[error(
        "the region is missing or empty, and another host may have newer files than {}, which this host {}; nothing was touched. If the earlier region is lost, start the host that ran the program last, once with --adopt. If it is on another site, join that site again, and give `run` a context file of it",
        dir.display(),
        if *was_owner { "ran the program on" } else { "only kept as a backup host" }
    )]
    Kept {
        /// This host's directory.
        dir: PathBuf,
        /// Whether this host was the owner when it last had a part in the program.
        was_owner: bool,
    },
    /// The region has lost committed changes, which the host has that owned it then.
    #[error(
        "the region has lost committed changes, as after an older medium: start the host that ran the program last with --adopt, or any host with --replace to do without them"
    )]
    Behind,
    /// The directory is not what the changes so far have made it: compare it with the region again.
    #[error("{what}")]
    Differs {
        /// What was found.
        what: String,
    },
    /// The region was owned before, but holds no directory, and this host has no files for it. The
    /// former owner may have the only copy.
    #[error(
        "region {region} holds no directory: the host that held it did not save its files completely. Start that host again, or delete the region if there is nothing to keep"
    )]
    NotImported {
        /// The region's name.
        region: String,
    },
    /// Another host has begun to fill the region, and has served meanwhile.
    #[error(
        "{host} is still filling the region, and only that host has the program's writes. If it is permanently lost, start a host that has other files once with --adopt"
    )]
    Filling {
        /// That host's name.
        host: String,
    },
    /// The directory is to fill an empty region, but its host was interrupted while it fetched it,
    /// or has crashed before its disk had everything.
    #[error("{} may be incomplete, since this host crashed, or was interrupted while it fetched or verified the files: keep the region if it has them (--replace), or start first on a host that ran or followed the program to its end. If no host has more, remove {MARKER} there to use it anyway", dir.display())]
    Partial {
        /// The directory.
        dir: PathBuf,
    },
    /// Another process wrote to the directory while it was first saved.
    #[error(
        "{what} while the directory was first saved, and nothing was touched: end that process, and start again"
    )]
    Busy {
        /// What was found.
        what: String,
    },
    /// Another process has a file of the directory open for writing. What it writes would be lost.
    #[error("{process} has {} open for writing, and nothing was touched: end that process or choose a directory without that file, and start again", path.display())]
    Open {
        /// The file.
        path: PathBuf,
        /// The process's id and name.
        process: String,
    },
    /// Another process keeps or follows this directory.
    #[error("{} is in use by another process that keeps or follows it", dir.display())]
    InUse {
        /// The directory.
        dir: PathBuf,
    },
    /// Both the directory and its [local copy](crate::local_copy) have files.
    #[error("both {} and {} have files, and nothing was touched: `run` keeps its files in the second, so move those of the first away (after `chattr -i` on it, if need be). If the first has the right ones, move the second away instead", dir.display(), copy.display())]
    TwoCopies {
        /// The directory.
        dir: PathBuf,
        /// Its local copy.
        copy: PathBuf,
    },
    /// The directory's files cannot be moved to its [local copy](crate::local_copy).
    #[error("{} is a disk's mount point, and nothing was touched: mount that disk at {} instead, or give --dir a folder on it", dir.display(), copy.display())]
    MountPoint {
        /// The directory.
        dir: PathBuf,
        /// Its local copy.
        copy: PathBuf,
    },
    /// The directory lies inside one that another process keeps or follows.
    #[error("{} is another program's directory: choose one outside of it", outer.display())]
    Nested {
        /// The other directory.
        outer: PathBuf,
    },
    /// The region was not created for a directory, or is too small for one.
    #[error(
        "region {region} was not made for a directory: let `outlive run` create it, or use `outlive region create --directory`"
    )]
    Unsuitable {
        /// The region's name.
        region: String,
    },
    /// The region has no room for the directory.
    #[error(
        "{} takes {} MiB in region {region}, which has room for {} MiB beside its present files and cannot grow: start with a larger --max-size or --size, on a unit with that room",
        dir.display(), needed.div_ceil(1 << 20), limit >> 20
    )]
    TooLarge {
        /// The directory.
        dir: PathBuf,
        /// The region's name.
        region: String,
        /// Bytes that the directory takes.
        needed: u64,
        /// Bytes that the region has for it.
        limit: u64,
    },
    /// The region must grow for the directory, and cannot now.
    #[error(
        "region {region} must grow to take this directory beside its present files, but {}, or choose another --name",
        outlive::writing::Obstacle::Mirror
    )]
    LacksMirror {
        /// The region's name.
        region: String,
    },
    /// The owner has taken another snapshot since this one was read: read the region again. If the
    /// same snapshot fails twice, the medium is damaged.
    #[error(
        "the region does not hold the files of its snapshot {sequence}: the unit's medium is damaged. The host that runs the program writes them again; if none does, start the host that ran it last with --adopt"
    )]
    Outdated {
        /// The snapshot's sequence.
        sequence: u64,
    },
    /// The region failed, or another process owns it.
    #[error(transparent)]
    Region(#[from] outlive::Error),
    /// A set does not contain changes of a directory.
    #[error("set {sequence}: {reason}")]
    Set {
        /// The set's sequence.
        sequence: u64,
        /// What is wrong with it.
        reason: BadRecord,
    },
    /// There is no snapshot before this set, or the follower met an error before.
    #[error("the directory has no state to which set {sequence} belongs: read the region from the beginning")]
    NoSnapshot {
        /// The set's sequence.
        sequence: u64,
    },
    /// A change could not be made in the directory.
    #[error("{} cannot follow set {sequence}: {source}", dir.display())]
    Change {
        /// The directory.
        dir: PathBuf,
        /// The set's sequence.
        sequence: u64,
        /// What the system said.
        source: io::Error,
    },
    /// An operation on the directory failed.
    #[error("{}: {source}", path.display())]
    Directory {
        /// The file or directory.
        path: PathBuf,
        /// What the system said.
        source: io::Error,
    },
}

impl RunError {
    /// An operation on this path has failed.
    pub fn at(path: impl AsRef<Path>, source: io::Error) -> Self {
        Self::Directory {
            path: path.as_ref().to_owned(),
            source,
        }
    }
}

/// Adds a file's path below the directory to an error.
pub(super) fn naming(inside: &Path, error: io::Error) -> io::Error {
    if inside.as_os_str().is_empty() {
        return error;
    }
    io::Error::new(error.kind(), format!("{}: {error}", inside.display()))
}

/// The error for a set that holds no changes of a directory.
pub(super) fn broken(set: &Set, reason: BadRecord) -> RunError {
    RunError::Set {
        sequence: set.sequence,
        reason,
    }
}
