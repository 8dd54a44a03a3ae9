//! When the rights of a file's group give no other user access.
//!
//! Kubernetes gives a pod's volumes and secrets to a group of the pod (`fsGroup`), and adds rights
//! for that group at each start. A mounted Secret is open to all by default, but only inside its
//! pod.

use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::StatVfsMountFlags;
use rustix::io::Errno;
use rustix::process::{getegid, geteuid, getgroups};

/// The extended attribute that holds a file's access control list.
const ACL: &str = "system.posix_acl_access";
/// The link through which the kubelet replaces all files of a mounted Secret at once.
const SECRET_LINK: &str = "..data";

/// The file's permission bits, without those of its group if that stands for this process alone.
/// A file that this user has opened to the group for reading only is meant for someone else.
#[doc(hidden)]
#[must_use]
pub fn exposed_mode(path: &Path, metadata: &Metadata) -> u32 {
    let (mode, us) = (metadata.mode() & 0o7777, geteuid().as_raw());
    if is_mounted_secret(path, metadata) {
        return mode & !0o077;
    }
    let (of_owner, of_group) = (mode >> 6 & 0o7, mode >> 3 & 0o7);
    let is_for_us = of_group != 0 && (of_group == of_owner || metadata.uid() != us);
    if is_for_us && lacks_acl(path) && is_ours_alone(metadata.gid(), us).unwrap_or(false) {
        mode & !0o070
    } else {
        mode
    }
}

/// Whether the path is on a read-only mount.
#[doc(hidden)]
#[must_use]
pub fn is_read_only(path: &Path) -> bool {
    rustix::fs::statvfs(path).is_ok_and(|found| found.f_flag.contains(StatVfsMountFlags::RDONLY))
}

/// Whether this is the folder of a mounted Secret, or a file in it.
fn is_mounted_secret(path: &Path, metadata: &Metadata) -> bool {
    let folder = if metadata.is_dir() {
        Some(path)
    } else {
        path.parent()
    };
    folder.is_some_and(|folder| folder.join(SECRET_LINK).is_symlink()) && is_read_only(path)
}

/// With an access control list, the group's bits are the limit for any users that it names.
fn lacks_acl(path: &Path) -> bool {
    let found = rustix::fs::getxattr(path, ACL, &mut [0_u8; 0][..]);
    matches!(found, Err(Errno::NODATA | Errno::NOTSUP))
}

fn is_ours_alone(group: u32, us: u32) -> io::Result<bool> {
    let mut ours = getgroups()?.into_iter().chain([getegid()]);
    // An image may have none of these files.
    let read = |path| match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
        read => read.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()),
    };
    Ok(ours.any(|our| our.as_raw() == group)
        && lists_all_accounts(&read("/etc/nsswitch.conf")?)
        && !has_other_member(group, us, &read("/etc/passwd")?, &read("/etc/group")?))
}

/// Whether no accounts come from a directory service, whose groups cannot be checked here.
fn lists_all_accounts(nsswitch: &str) -> bool {
    let databases = nsswitch.lines().filter_map(|line| line.trim().split_once(':'));
    databases
        .filter(|(name, _)| matches!(*name, "passwd" | "group"))
        .flat_map(|(_, sources)| sources.split_whitespace())
        .all(|source| matches!(source, "files" | "systemd"))
}

fn has_other_member(group: u32, us: u32, passwd: &str, groups: &str) -> bool {
    let (group, us) = (group.to_string(), us.to_string());
    let lines = groups.lines().map(|line| line.split(':').collect::<Vec<_>>());
    let listed: Vec<&str> = lines
        .filter(|fields| fields.len() > 3 && fields[2] == group)
        .flat_map(|fields| fields[3].split(','))
        .collect();
    passwd
        .lines()
        .any(|line| match line.split(':').collect::<Vec<_>>()[..] {
            // The superuser reads every file anyway.
            [name, _, user, primary, ..] => {
                user != us && user != "0" && (primary == group || listed.contains(&name))
            }
            _ => false,
        })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_group_with_another_account_is_not_ours_alone() {
        let passwd = "root:x:0:0::/:\nme:x:1000:1000::/:\nother:x:1001:100::/:\n";
        let groups = "users:x:100:me\nstaff:x:50:me,other\nme:x:1000:root\n";
        let is_shared = |group| has_other_member(group, 1000, passwd, groups);
        assert_eq!([100, 50, 1000, 2000].map(is_shared), [true, true, false, false]);
        assert!(lists_all_accounts("") && lists_all_accounts("passwd: files systemd\nhosts: dns"));
        assert!(!lists_all_accounts("passwd: files sss") && !lists_all_accounts("group: ldap"));
    }

    #[test]
    fn the_modes_of_a_pod_expose_nothing() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let exposed = |mode| {
            fs::set_permissions(&file, fs::Permissions::from_mode(mode)).unwrap();
            exposed_mode(file.path(), &fs::metadata(&file).unwrap()) & 0o077
        };
        assert_eq!([0o600, 0o640].map(exposed), [0, 0o040]);
        assert_ne!(exposed(0o664), 0);
        let group = fs::metadata(&file).unwrap().gid();
        let is_alone = is_ours_alone(group, geteuid().as_raw()).unwrap();
        assert_eq!([0o660, 0o440].map(|mode| exposed(mode) == 0), [is_alone; 2]);
    }

    #[test]
    fn a_right_of_another_user_is_not_taken_for_the_groups() {
        let file = tempfile::NamedTempFile::new().unwrap();
        // Kind, rights and id for the owner, user 4242, the group, the limit and all others.
        let entries: [(u16, u16, u32); 5] = [(1, 6, !0), (2, 6, 4242), (4, 0, !0), (16, 6, !0), (32, 0, !0)];
        let mut acl = 2_u32.to_le_bytes().to_vec();
        for (kind, rights, id) in entries {
            acl.extend([&kind.to_le_bytes()[..], &rights.to_le_bytes(), &id.to_le_bytes()].concat());
        }
        if rustix::fs::setxattr(file.path(), ACL, &acl, rustix::fs::XattrFlags::empty()).is_err() {
            return println!("SKIPPED: no access control lists here");
        }
        assert_eq!(exposed_mode(file.path(), &fs::metadata(&file).unwrap()), 0o660);
    }
}
