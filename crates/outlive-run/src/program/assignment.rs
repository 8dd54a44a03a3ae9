//! What the supervisor tells the stage, as the arguments of its process.

use std::ffi::OsString;
use std::path::PathBuf;

use super::Alias;
use crate::identity::Identity;

const PRIVATE: &str = "private";
const SHARED: &str = "shared";
const NONE: &str = "-";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Assignment {
    pub(super) directory: PathBuf,
    /// The folder that the program starts in.
    pub(super) workdir: PathBuf,
    pub(super) shared_mount: bool,
    /// The user to run as, if it is not the present one.
    pub(super) identity: Option<Identity>,
    pub(super) umask: Option<u32>,
    pub(super) open_files: Option<u64>,
    /// The host's name as the program sees it, if that is not the real one.
    pub(super) alias: Option<Alias>,
    pub(super) command: Vec<OsString>,
}

impl Assignment {
    pub(super) fn to_arguments(&self) -> Vec<OsString> {
        let mount = if self.shared_mount { SHARED } else { PRIVATE };
        let identity = Identity::to_argument(self.identity.as_ref());
        let umask = self
            .umask
            .map_or_else(|| NONE.into(), |umask| format!("{umask:o}").into());
        let open_files = self
            .open_files
            .map_or_else(|| NONE.into(), |most| most.to_string().into());
        let (directory, workdir) = (self.directory.clone().into(), self.workdir.clone().into());
        let hostname = self.alias.as_ref().map(Alias::to_argument).unwrap_or_default();
        let mut arguments = vec![
            mount.into(),
            identity,
            umask,
            open_files,
            directory,
            workdir,
            hostname,
        ];
        arguments.extend(self.command.iter().cloned());
        arguments
    }

    pub(super) fn from_arguments(arguments: &[OsString]) -> Option<Self> {
        let [
            mount,
            identity,
            umask,
            open_files,
            directory,
            workdir,
            hostname,
            command @ ..,
        ] = arguments
        else {
            return None;
        };
        Some(Self {
            directory: directory.into(),
            workdir: workdir.into(),
            shared_mount: mount == SHARED,
            identity: Identity::from_argument(identity)?,
            umask: match umask.to_str()? {
                NONE => None,
                umask => Some(u32::from_str_radix(umask, 8).ok()?),
            },
            open_files: match open_files.to_str()? {
                NONE => None,
                most => Some(most.parse().ok()?),
            },
            alias: Alias::from_argument(hostname),
            command: command.to_vec(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_assignment_passes_as_arguments() {
        let mut assignment = Assignment {
            directory: "/srv/a b".into(),
            workdir: "/".into(),
            shared_mount: false,
            identity: None,
            umask: None,
            open_files: None,
            alias: None,
            command: vec!["server".into(), "-".into(), "--".into()],
        };
        let passed = |assignment: &Assignment| Assignment::from_arguments(&assignment.to_arguments());
        assert_eq!(passed(&assignment).as_ref(), Some(&assignment));
        assignment.shared_mount = true;
        assignment.identity = Identity::from_argument("5,6,7".as_ref()).unwrap();
        assignment.umask = Some(0o027);
        assignment.open_files = Some(1024);
        assignment.alias = Some(Alias {
            name: "mq".into(),
            addresses: vec![[192, 0, 2, 1].into(), [0; 16].into()],
        });
        assert_eq!(passed(&assignment).as_ref(), Some(&assignment));
    }
}
