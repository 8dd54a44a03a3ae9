//! Where the writable volumes of a service's containers are, and where they belong.

use std::fs;
use std::path::{Component, Path, PathBuf};

use outlive_directory::is_expendable;

use super::links;
use crate::launch::is_transient;
use crate::service::ServiceError;
use crate::service::managed::cgroups::ID_DIGITS;

/// As many symbolic links as Linux follows in one path.
const MOST_LINKS: usize = 40;
/// Only the key of an anonymous volume has this sign.
const ANONYMOUS: char = '@';

/// A folder or file of the host that a container has mounted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Volume {
    /// The container's service, or else its name.
    pub(crate) part: String,
    /// Tells the container from the others of its service, alike on each host.
    pub(crate) holder: String,
    /// Its path in the container.
    pub(crate) destination: PathBuf,
    /// The name that a user has given to a volume of the engine.
    pub(crate) name: Option<String>,
    pub(crate) storage: Storage,
    pub(crate) is_writable: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Storage {
    /// A path that the user has chosen.
    Path(PathBuf),
    /// The engine's own folder, once the volume exists.
    Engine(Option<PathBuf>),
    Memory,
    /// A device, a network's file system, or a plugin.
    Foreign,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    /// At this path in the directory.
    Kept(PathBuf),
    /// The folder `source` is to move into the directory, and the volume is then at `path` there.
    ToMove {
        key: String,
        source: Option<PathBuf>,
        path: PathBuf,
    },
    /// It need not survive its host, or the container only reads it.
    Expendable,
    Lost,
}

impl Volume {
    /// The engine's own folder for it, if that exists.
    pub(crate) fn folder(&self) -> Option<PathBuf> {
        match &self.storage {
            Storage::Engine(folder) => folder.clone(),
            _ => None,
        }
    }

    /// Whether an engine has made this name up, for an anonymous volume.
    pub(crate) fn is_made_up(name: &str) -> bool {
        name.len() == ID_DIGITS && name.bytes().all(|it| it.is_ascii_hexdigit())
    }
}

impl Place {
    /// Stands for it on any host, unless it is not in the directory.
    pub(crate) fn text(&self) -> Option<String> {
        let (Self::Kept(path) | Self::ToMove { path, .. }) = self else {
            return None;
        };
        let text = PathBuf::from_iter(path.components())
            .to_string_lossy()
            .into_owned();
        // Compose does not say beforehand which container will hold an anonymous volume.
        let is_anonymous = path.starts_with(links::FOLDER) && text.contains(ANONYMOUS);
        Some(if is_anonymous { ANONYMOUS.into() } else { text })
    }
}

/// Finds the place of each volume of one service.
pub(crate) struct Places<'a> {
    pub(crate) directory: &'a Path,
    /// Paths in a container whose loss the operator has accepted.
    pub(crate) accepted: &'a [PathBuf],
    /// The folder of a Compose project, and the files that Compose needs.
    pub(crate) project: Option<(PathBuf, Vec<PathBuf>)>,
    pub(crate) volumes: Vec<&'a Volume>,
}

impl Places<'_> {
    pub(crate) fn of(&self, volume: &Volume) -> Place {
        if let Storage::Path(path) | Storage::Engine(Some(path)) = &volume.storage
            && let Some(inside) = within(path, self.directory)
        {
            return Place::Kept(inside);
        }
        match &volume.storage {
            _ if self.is_accepted(volume) => Place::Expendable,
            Storage::Engine(source) => {
                let anonymous = || format!("{}{ANONYMOUS}{}", volume.holder, escaped(&volume.destination));
                let key = volume.name.clone().unwrap_or_else(anonymous);
                let (path, source) = (links::path_of(&key), source.clone());
                Place::ToMove { key, source, path }
            }
            Storage::Path(path) => self.of_path(path),
            Storage::Memory => Place::Expendable,
            Storage::Foreign => Place::Lost,
        }
    }

    /// The key and the folder of each volume that is to move into the directory.
    pub(crate) fn due(&self) -> Vec<(String, PathBuf)> {
        let mut due = Vec::<(String, PathBuf)>::new();
        for volume in &self.volumes {
            if let Place::ToMove {
                key,
                source: Some(source),
                ..
            } = self.of(volume)
                && due.iter().all(|(_, other)| *other != source)
            {
                due.push((key, source));
            }
        }
        due
    }

    /// Whether a container writes to the volume of this key, and is to keep it.
    pub(crate) fn keeps(&self, key: &str) -> bool {
        let kept = self.volumes.iter().filter(|it| !self.is_accepted(it));
        kept.map(|it| self.of(it)).any(|place| {
            matches!(place, Place::Kept(path) | Place::ToMove { path, .. } if path.starts_with(links::path_of(key)))
        })
    }

    /// Fails if a volume would be lost with this host, or if nothing would be kept.
    pub(crate) fn refuse_loss(&self) -> Result<(), ServiceError> {
        let directory = self.directory.display();
        let lost = self
            .volumes
            .iter()
            .filter(|it| self.of(it) == Place::Lost)
            .map(|it| {
                let source = match &it.storage {
                    Storage::Path(path) => path.display().to_string(),
                    _ => format!("the volume {}", it.name.as_deref().unwrap_or("of a driver")),
                };
                format!("{} of {} (from {source})", it.destination.display(), it.part)
            });
        if let Some(lost) = lost.reduce(|first, next| format!("{first}, {next}")) {
            return Err(ServiceError::Refused(format!(
                "these writable volumes would not survive this host, which refuses a start: {lost}. Mount each from a folder in {directory}, make it read-only, or accept its loss with `--not-kept PATH_IN_CONTAINER`"
            )));
        }
        match self
            .volumes
            .iter()
            .any(|it| it.is_writable && self.of(it).text().is_some())
        {
            true => Ok(()),
            false => Err(ServiceError::Refused(format!(
                "no container has a writable volume, so none of the service's data would be kept: give it a named volume, or mount {directory} into it"
            ))),
        }
    }

    /// Names a path that a container mounts, and that neither this host nor the directory has.
    pub(crate) fn missing(&self) -> Option<(&Volume, &Path)> {
        let due = self.due();
        self.volumes.iter().find_map(|volume| {
            let Storage::Path(path) = &volume.storage else {
                return None;
            };
            let is_hosts =
                self.of(volume) == Place::Expendable && due.iter().all(|(_, it)| !path.starts_with(it));
            (is_hosts && !is_transient(path) && !path.exists()).then_some((*volume, &**path))
        })
    }

    fn is_accepted(&self, volume: &Volume) -> bool {
        !volume.is_writable || self.accepted.iter().any(|it| volume.destination.starts_with(it))
    }

    fn of_path(&self, path: &Path) -> Place {
        // An engine makes a folder where nothing is.
        let is_special = path.metadata().is_ok_and(|it| !it.is_dir() && !it.is_file());
        if is_special || is_transient(path) || is_expendable(path) {
            return Place::Expendable;
        }
        let own = self
            .volumes
            .iter()
            .filter(|it| !self.is_accepted(it))
            .filter_map(|it| match &it.storage {
                Storage::Path(outer) if path.starts_with(outer) => Some((outer, self.in_project(outer)?)),
                _ => None,
            });
        own.min().map_or(Place::Lost, |(outer, relative)| {
            let key = format!("+{}", escaped(relative));
            Place::ToMove {
                path: links::path_of(&key).join(path.strip_prefix(outer).unwrap_or(path)),
                source: Some(outer.clone()),
                key,
            }
        })
    }

    /// The relative path of a folder in the project's own that can move, such as `./data`.
    fn in_project<'p>(&self, path: &'p Path) -> Option<&'p Path> {
        let (folder, files) = self.project.as_ref()?;
        let is_needed = self.directory.starts_with(path) || files.iter().any(|it| it.starts_with(path));
        let is_folder = path.symlink_metadata().ok().is_none_or(|it| it.is_dir());
        let relative = path.strip_prefix(folder).ok()?;
        (is_folder && !is_needed && path != folder).then_some(relative)
    }
}

/// A path as one name.
fn escaped(path: &Path) -> String {
    let text = PathBuf::from_iter(path.components())
        .to_string_lossy()
        .into_owned();
    text.replace('%', "%25")
        .replace('/', "%2F")
        .replace(ANONYMOUS, "%40")
}

/// Where a path leads in the directory. It follows links also where they dangle, since the
/// directory is empty on a backup host, and it never asks the mount.
fn within(path: &Path, directory: &Path) -> Option<PathBuf> {
    let mut path = path.to_owned();
    for _ in 0..MOST_LINKS {
        if let Ok(inside) = path.strip_prefix(directory) {
            return Some(inside.to_owned());
        }
        let mut outermost_first = Vec::from_iter(path.ancestors()).into_iter().rev();
        let (link, target) = outermost_first.find_map(|it| Some((it, fs::read_link(it).ok()?)))?;
        let mut next = link.parent()?.to_owned();
        for part in target
            .components()
            .chain(path.strip_prefix(link).ok()?.components())
        {
            match part {
                Component::ParentDir => drop(next.pop()),
                part => next.push(part),
            }
        }
        path = next;
    }
    None
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    /// The place of the first of these paths, in a project whose folder is `root`.
    fn place(root: &Path, sources: &[&str]) -> Place {
        let volumes = Vec::from_iter(sources.iter().map(|source| Volume {
            part: "db".to_owned(),
            holder: "db1".to_owned(),
            destination: Path::new("/in").join(source.trim_start_matches('/')),
            name: None,
            storage: Storage::Path(root.join(source)),
            is_writable: true,
        }));
        let places = Places {
            directory: &root.join("shop"),
            accepted: &["/in/cache".into()],
            project: Some((root.to_owned(), vec![root.join("settings/.env")])),
            volumes: volumes.iter().collect(),
        };
        places.of(&volumes[0])
    }

    #[test]
    fn a_path_is_kept_in_the_directory_also_through_links_and_while_that_is_empty() {
        let folder = tempfile::tempdir().unwrap();
        let root = &folder.path().canonicalize().unwrap();
        fs::create_dir(root.join("sub")).unwrap();
        for (link, target) in [("whole", "shop"), ("sub/part", "../whole/db"), ("loop", "loop")] {
            symlink(target, root.join(link)).unwrap();
        }
        for (source, inside) in [("shop", ""), ("whole/db", "db"), ("sub/part/files", "db/files")] {
            assert_eq!(place(root, &[source]), Place::Kept(inside.into()), "{source}");
        }
        assert_eq!(place(root, &["loop"]), Place::Lost);
    }

    #[test]
    fn only_folders_of_the_project_move_and_an_inner_one_moves_with_the_outer() {
        let folder = tempfile::tempdir().unwrap();
        let root = &folder.path().canonicalize().unwrap();
        fs::write(root.join("app.conf"), "").unwrap();
        let text = |sources| place(root, sources).text();
        assert_eq!(text(&["data/db"]).unwrap(), ".outlive-volumes/+data%2Fdb/data");
        assert_eq!(
            text(&["data/db", "data"]).unwrap(),
            ".outlive-volumes/+data/data/db"
        );
        for lost in ["app.conf", "settings", "", "/srv/other"] {
            assert_eq!(place(root, &[lost]), Place::Lost, "{lost}");
        }
        for expendable in ["cache", "/run/docker.sock", "/dev/null"] {
            assert_eq!(place(root, &[expendable]), Place::Expendable, "{expendable}");
        }
    }
}
