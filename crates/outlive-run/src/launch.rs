//! Where and under which host name a program starts, by the options and by what is remembered.
//!
//! The wrong folder or name does not make a program fail: it creates an empty database. So a region
//! goes on with those that it had, and only an option changes them.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use outlive_directory::{Chooser, RunError, Surroundings, Workdir, has_program_files, local_copy, was_owner};

use crate::enclosure;

/// Which name of its host the program sees.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Hostname {
    /// The one that it has seen before, on whichever host. At first that is the real one.
    #[default]
    Remembered,
    /// This one.
    Given(String),
    /// The real one of each host.
    Own,
}

/// What a host's command line and folders say. They are read once, before the directory is mounted.
#[derive(Debug)]
pub(crate) struct Launch {
    caller: PathBuf,
    directory: PathBuf,
    command: Vec<OsString>,
    /// The folder of `--workdir`, as [a region stores it](seen_from).
    given: Option<PathBuf>,
    hostname: Hostname,
    has_files: bool,
    /// This host has run the program last, so it is the one whose folders are remembered.
    was_owner: bool,
    /// The innermost folder above the directory that this process has created.
    new_parent: Option<PathBuf>,
}

impl Launch {
    /// `directory` is absolute, and has no links.
    pub(crate) fn of(
        command: &[OsString],
        directory: &Path,
        workdir: Option<&Path>,
        hostname: Hostname,
        new_parent: Option<PathBuf>,
    ) -> Self {
        let caller = present_folder().unwrap_or_else(|| directory.to_owned());
        // A backup host may not have fetched the directory's files yet.
        let is_file = |path: &Path| path.is_file() || resolved(path).starts_with(directory);
        Self {
            command: found_from(&caller, command, is_file),
            given: workdir.map(|folder| seen_from(directory, &caller.join(folder))),
            has_files: has_program_files(&local_copy::files_of(directory)),
            was_owner: was_owner(&local_copy::files_of(directory)),
            directory: directory.to_owned(),
            caller,
            hostname,
            new_parent,
        }
    }

    /// The command, with a program that is found from any folder.
    pub(crate) fn command(&self) -> &[OsString] {
        &self.command
    }

    /// The folder in which the program starts on this host.
    pub(crate) fn folder(&self, chosen: &Surroundings) -> PathBuf {
        let Workdir::At(path) = &chosen.workdir else {
            return self.caller.clone();
        };
        let mut folder = self.directory.clone();
        for part in path.components() {
            match part {
                Component::CurDir => {}
                Component::ParentDir => _ = folder.pop(),
                part => folder.push(part),
            }
        }
        folder
    }

    /// Whether `--workdir` names that folder.
    pub(crate) fn is_given(&self) -> bool {
        self.given.is_some()
    }

    /// Names the other folder, for a program that has failed in the directory.
    pub(crate) fn hint(&self, folder: &Path) -> Option<String> {
        (!self.is_given() && folder != self.caller && self.caller.parent().is_some()).then(|| {
            format!(
                "the program was started in {}: if it needs the files of {}, add `--workdir .`",
                folder.display(),
                self.caller.display()
            )
        })
    }

    /// Without files in the directory, a start there misses nothing, and keeps all that it writes.
    fn workdir(&self, remembered: Option<Workdir>) -> Option<Workdir> {
        let is_inside = self.caller.starts_with(&self.directory);
        let in_directory = Workdir::At(".".into());
        match (&self.given, remembered) {
            (Some(given), _) => Some(Workdir::At(given.clone())),
            (None, Some(known @ (Workdir::At(_) | Workdir::Caller))) => Some(known),
            _ if is_inside => Some(Workdir::At(seen_from(&self.directory, &self.caller))),
            (None, None) => (!self.has_files).then_some(in_directory),
            (None, Some(Workdir::ByArguments)) => (!self.names_callers_file()).then_some(in_directory),
            (None, Some(Workdir::ByCode)) => None,
        }
    }

    /// Whether [`Workdir::ByArguments`] stands for the present folder.
    fn names_callers_file(&self) -> bool {
        let paths = || self.command.iter().skip(1).flat_map(|word| paths_in(word));
        // Services start in the root, where the word in `npm run` happens to name a folder.
        let is_word =
            |path: &Path| self.caller.parent().is_none() && !path.as_os_str().as_bytes().contains(&b'/');
        let is_there = |path: &Path| match path.components().find(|part| *part != Component::CurDir) {
            Some(first @ (Component::Normal(_) | Component::ParentDir)) => {
                self.caller.join(first).symlink_metadata().is_ok()
            }
            _ => false,
        };
        paths().all(|path| path != Path::new(".")) && paths().any(|path| !is_word(path) && is_there(path))
    }
}

impl Chooser for Launch {
    fn choose(&self, remembered: Option<Surroundings>) -> Result<Surroundings, RunError> {
        let unclear = || RunError::UnclearWorkdir {
            dir: self.directory.clone(),
            caller: self.caller.clone(),
        };
        let workdir = self.workdir(remembered.as_ref().map(|it| it.workdir.clone()));
        let remembered = remembered.unwrap_or_default();
        let hostname = match &self.hostname {
            Hostname::Remembered => remembered.hostname.or_else(|| Some(real_hostname())),
            Hostname::Given(name) => Some(name.clone()),
            Hostname::Own => None,
        };
        let enclosure = enclosure::adopt(&self.directory, remembered.enclosure, self.new_parent.as_deref())?;
        if remembered.enclosure.is_some() && enclosure.is_none() && !self.was_owner {
            let dir = self.directory.clone();
            return Err(RunError::Exposed { dir });
        }
        Ok(Surroundings {
            workdir: workdir.ok_or_else(unclear)?,
            hostname,
            enclosure,
        })
    }
}

pub(crate) fn real_hostname() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Tells hosts of the same name apart.
pub(crate) fn machine_id() -> u64 {
    xxhash_rust::xxh3::xxh3_64(&std::fs::read("/etc/machine-id").unwrap_or_default())
}

/// The present folder as a program sees it. A deleted one has no path.
pub(crate) fn present_folder() -> Option<PathBuf> {
    Some(local_copy::as_seen(&std::env::current_dir().ok()?))
}

/// The command, with the whole path of a program that it names by one from `caller`.
pub(crate) fn found_from(
    caller: &Path,
    command: &[OsString],
    is_file: impl Fn(&Path) -> bool,
) -> Vec<OsString> {
    let mut command = command.to_vec();
    if let Some(program) = command.first_mut()
        && program.as_bytes().contains(&b'/')
        && is_file(&caller.join(&program))
    {
        *program = caller.join(&program).components().collect::<PathBuf>().into();
    }
    command
}

/// Where this host has the file that the program finds at `path`, while nothing is mounted.
pub(crate) fn on_this_host(directory: &Path, path: &Path) -> PathBuf {
    match resolved(path).strip_prefix(directory) {
        Ok(inside) => local_copy::files_of(directory).join(inside),
        Err(_) => path.to_owned(),
    }
}

/// Whether the files at this path are gone after a reboot, or are made again.
pub(crate) fn is_transient(path: &Path) -> bool {
    const TRANSIENT: [&str; 5] = ["/dev", "/proc", "/run", "/sys", "/var/cache"];
    TRANSIENT.iter().any(|folder| path.starts_with(folder))
}

/// The path without links, as far as it exists.
pub(crate) fn resolved(path: &Path) -> PathBuf {
    let from = |above: &Path| Some(above.canonicalize().ok()?.join(path.strip_prefix(above).ok()?));
    // Without the slash that an empty rest leaves at the end.
    path.ancestors()
        .find_map(from)
        .map_or_else(|| path.to_owned(), |it| it.components().collect())
}

/// The argument, and its parts that may be paths: the value of an option, or words of a script.
pub(crate) fn paths_in(argument: &OsStr) -> impl Iterator<Item = &Path> {
    let bytes = argument.as_bytes();
    let value = bytes.splitn(2, |byte| *byte == b'=').nth(1);
    let words = bytes.split(|byte| byte.is_ascii_whitespace() || b";&|<>='\"".contains(byte));
    let words = words.filter(|word| word.contains(&b'/') || word.contains(&b'.'));
    [bytes]
        .into_iter()
        .chain(value)
        .chain(words)
        .map(|path| Path::new(OsStr::from_bytes(path)))
}

/// The way down from `folder` to `path`. The root has none, since everything is below it.
fn path_below(folder: &Path, path: &Path) -> Option<PathBuf> {
    let below = path.strip_prefix(folder).ok()?;
    let descends = below
        .components()
        .all(|part| matches!(part, Component::Normal(_)));
    (descends && folder.parent().is_some()).then(|| below.to_owned())
}

/// `folder` in a form that also holds for a host whose directory is elsewhere.
fn seen_from(directory: &Path, folder: &Path) -> PathBuf {
    let real = resolved(folder);
    if let Some(below) = path_below(directory, &real) {
        return Path::new(".").join(below).components().collect();
    }
    match path_below(&real, directory) {
        Some(down) => down.iter().map(|_| Component::ParentDir).collect(),
        // With its links, since one such as `current` may be meant to move.
        None => folder.components().collect(),
    }
}

#[cfg(test)]
mod tests {
    use outlive_directory::History;

    use super::*;

    fn launch(caller: &Path, directory: &str, command: &str, given: Option<&str>) -> Launch {
        let directory = caller.join(directory);
        Launch {
            command: command.split(' ').map(OsString::from).collect(),
            given: given.map(|folder| seen_from(&directory, &caller.join(folder))),
            caller: caller.to_owned(),
            directory,
            hostname: Hostname::Remembered,
            has_files: true,
            was_owner: false,
            new_parent: None,
        }
    }

    fn folder(host: &Launch, remembered: Option<Surroundings>) -> Option<PathBuf> {
        host.choose(remembered).ok().map(|chosen| host.folder(&chosen))
    }

    #[test]
    fn a_first_start_is_refused_only_where_existing_files_could_be_missed() {
        let mut host = launch("/app".as_ref(), "data", "shop -D /app/data", None);
        assert_eq!(folder(&host, None), None);
        host.has_files = false;
        assert_eq!(folder(&host, None), Some("/app/data".into()));
        let inside = launch("/app/data/db".as_ref(), "/app/data", "shop", None);
        assert_eq!(folder(&inside, None), Some("/app/data/db".into()));
    }

    #[test]
    fn a_given_folder_holds_on_a_host_with_other_paths() {
        let other = launch("/".as_ref(), "/b/app/kept", "shop", None);
        for (given, there) in [
            (".", "/b/app"),
            ("data", "/b/app/kept"),
            ("data/x", "/b/app/kept/x"),
            ("/c/code", "/c/code"),
            ("/", "/"),
        ] {
            let first = launch("/a".as_ref(), "data", "shop", Some(given));
            let stored = serde_json::to_vec(&first.choose(None).unwrap()).unwrap();
            let remembered = serde_json::from_slice(&stored).unwrap();
            assert_eq!(folder(&other, Some(remembered)), Some(there.into()));
        }
    }

    #[test]
    fn a_region_of_each_release_keeps_its_folder_unless_that_was_a_guess() {
        let app = tempfile::tempdir().unwrap();
        let (app, data) = (app.path(), app.path().join("data"));
        std::fs::write(app.join("redis.conf"), "").unwrap();
        let with = |workdir| format!(r#"{{"owners":[{{"owner":1,"sequence":0}}],"workdir":"{workdir}"}}"#);
        for (stored, command, expected) in [
            (String::new(), "shop", Some(app)),
            (with(""), "shop", Some(&data)),
            (with(""), "shop . redis.conf", Some(&data)),
            (with(""), "redis-server redis.conf", None),
            (with("code"), "npm start", None),
            (with(".."), "shop", Some(app)),
        ] {
            let remembered = History::decode(stored.as_bytes()).surroundings();
            let host = launch(app, "data", command, None);
            assert_eq!(
                folder(&host, Some(remembered)).as_deref(),
                expected,
                "{stored} {command}"
            );
        }
    }
}
