//! What the tests share.

pub(crate) mod contents;
pub(crate) mod mounted;
pub(crate) mod random;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use outlive::{OpenOptions, Primary, Session, TakeoverOptions};
use outlive_run::{Change, Entry, FileId, Follower, Kind, Owned, OwnerOptions, Permissions, Time};
use outlive_testing::Server;
use tempfile::TempDir;

use self::random::own_ids;

/// The region's name in all tests.
pub(crate) const REGION: &str = "shop";
/// Long enough for every test.
const UNIT_MAY_BE_UNREACHABLE: Duration = Duration::from_secs(600);

/// A unit with an empty region, whose directory may take some 30 MiB.
pub(crate) fn server() -> Server {
    with_region(Server::in_memory("160MiB"), 64 << 20)
}

/// A unit whose region is so small that snapshots are taken all the time.
pub(crate) fn small_server() -> Server {
    with_region(Server::in_memory("32MiB"), 8 << 20)
}

pub(crate) fn with_region(server: Server, size: u64) -> Server {
    let spec = outlive_run::region(size);
    server.session().create(REGION, &spec).expect("a region");
    server
}

pub(crate) fn folder() -> TempDir {
    tempfile::tempdir().expect("a folder")
}

pub(crate) fn open(session: &Session) -> Primary {
    let options = OpenOptions {
        retry_for: Some(UNIT_MAY_BE_UNREACHABLE),
        ..OpenOptions::default()
    };
    session.primary(REGION, &options).expect("nobody owns it")
}

pub(crate) fn own(session: &Session, dir: &Path) -> Arc<Owned> {
    Owned::begin(open(session), dir, &OwnerOptions::default()).expect("a directory")
}

/// Takes the region over, with a follower that has read nothing yet.
pub(crate) fn take_over(session: &Session, dir: &Path) -> Arc<Owned> {
    let mut backup = session.backup(REGION).expect("a region");
    let follower = Follower::open(dir, &mut backup, false).expect("an empty directory");
    let taken = backup
        .takeover(&TakeoverOptions::owner("the other host"))
        .expect("the region");
    Owned::take_over(taken, follower, &OwnerOptions::default()).expect("a directory")
}

/// Creates a file in the directory itself.
pub(crate) fn create(owned: &Owned, name: &[u8]) -> FileId {
    let (file, at) = (
        owned.new_file(),
        Entry {
            folder: FileId::ROOT,
            name,
        },
    );
    let (kind, (uid, gid)) = (Kind::File, own_ids());
    let permissions = Permissions {
        mode: 0o600,
        uid,
        gid,
    };
    let created = Change::Create {
        at,
        file,
        kind,
        permissions,
        time: Time::now(),
    };
    owned.change(&created).expect("room");
    file
}
