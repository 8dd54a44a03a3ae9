//! The user that a command runs as.

use std::ffi::{CString, OsStr, OsString};
use std::io;
use std::path::Path;
use std::str::FromStr;

use nix::unistd::{User, getgrouplist};
use rustix::fs::{Gid, Uid};
use rustix::thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid};

/// The argument of a stage that keeps its user.
const NOBODY_ELSE: &str = "-";

/// User, group and supplementary groups as numbers. They are looked up by the caller, because the
/// lookup may start threads, and the process that assumes them must have one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    uid: u32,
    gid: u32,
    groups: Vec<u32>,
}

/// What is known of a user.
pub(crate) struct Account {
    pub(crate) identity: Identity,
    /// `HOME`, `USER` and others, as a service manager sets them.
    pub(crate) environment: [(&'static str, OsString); 4],
}

impl Account {
    /// Finds a user by name. `None` if there is no such user.
    pub(crate) fn find(name: &str) -> io::Result<Option<Self>> {
        let Some(user) = User::from_name(name)? else {
            return Ok(None);
        };
        let groups = getgrouplist(&CString::new(name)?, user.gid)?;
        let identity = Identity {
            uid: user.uid.as_raw(),
            gid: user.gid.as_raw(),
            groups: groups.into_iter().map(|group| group.as_raw()).collect(),
        };
        let environment = [
            ("HOME", user.dir.into_os_string()),
            ("USER", OsString::from(name)),
            ("LOGNAME", OsString::from(name)),
            ("SHELL", user.shell.into_os_string()),
        ];
        Ok(Some(Self {
            identity,
            environment,
        }))
    }

    /// The identity to assume, if this process runs as another user.
    pub(crate) fn to_assume(&self) -> Option<Identity> {
        Some(self.identity.clone()).filter(Identity::is_other)
    }
}

impl Identity {
    pub(crate) fn uid(&self) -> u32 {
        self.uid
    }

    /// Whether this process runs as another user.
    pub(crate) fn is_other(&self) -> bool {
        self.uid != rustix::process::geteuid().as_raw()
    }

    /// Makes the user and its group the owners of a file.
    pub(crate) fn give(&self, path: &Path) -> io::Result<()> {
        std::os::unix::fs::chown(path, Some(self.uid), self.is_other().then_some(self.gid))
    }

    /// Makes this process run as the user, permanently.
    pub(crate) fn assume(&self) -> io::Result<()> {
        let groups: Vec<Gid> = self.groups.iter().copied().map(Gid::from_raw).collect();
        let (uid, gid) = (Uid::from_raw(self.uid), Gid::from_raw(self.gid));
        // The user last: it takes the right to change groups with it.
        set_thread_groups(&groups)?;
        set_thread_res_gid(gid, gid, gid)?;
        set_thread_res_uid(uid, uid, uid)?;
        Ok(())
    }

    /// An argument for a stage: `UID,GID,GROUP...`, or `-` to remain who it is.
    pub(crate) fn to_argument(identity: Option<&Self>) -> OsString {
        let Some(Self { uid, gid, groups }) = identity else {
            return NOBODY_ELSE.into();
        };
        let numbers = [uid, gid].into_iter().chain(groups);
        numbers.map(u32::to_string).collect::<Vec<_>>().join(",").into()
    }

    /// The outer `None` stands for a malformed argument.
    pub(crate) fn from_argument(argument: &OsStr) -> Option<Option<Self>> {
        if argument == NOBODY_ELSE {
            return Some(None);
        }
        let mut numbers = argument.to_str()?.split(',').map(u32::from_str);
        let (uid, gid) = (numbers.next()?.ok()?, numbers.next()?.ok()?);
        let groups = numbers.collect::<Result<_, _>>().ok()?;
        Some(Some(Self { uid, gid, groups }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_identity_passes_as_an_argument() {
        let passed = |identity: Option<&Identity>| Identity::from_argument(&Identity::to_argument(identity));
        assert_eq!(passed(None), Some(None));
        for groups in [vec![], vec![7], vec![7, 8]] {
            let identity = Identity {
                uid: 5,
                gid: 6,
                groups,
            };
            assert_eq!(passed(Some(&identity)), Some(Some(identity.clone())));
        }
        for malformed in ["", "5", "5,x"] {
            assert_eq!(Identity::from_argument(malformed.as_ref()), None);
        }
    }

    #[test]
    fn root_is_found_and_an_unknown_user_is_not() {
        let root = Account::find("root").unwrap().expect("every system has it");
        assert_eq!((root.identity.uid, root.identity.gid), (0, 0));
        assert!(Account::find("no such user").unwrap().is_none());
    }
}
