//! The folder in which a command starts: the kept directory, unless the command needs the caller's.
//!
//! [`Start`] judges by the command line alone. [`Launch`] adds what the region remembers.

mod code;
mod launch;

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

pub(crate) use self::launch::Launch;

/// How to start a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Start {
    pub(crate) workdir: PathBuf,
    /// The command, with a program that is still found from there.
    pub(crate) command: Vec<OsString>,
    /// Says why it is the caller's folder, if it is.
    pub(crate) remark: Option<String>,
}

impl Start {
    /// `directory` is absolute, and has no links. `given` decides outright.
    pub(crate) fn of(command: &[OsString], directory: &Path, given: Option<&Path>) -> Self {
        Self::called_in(&caller_or(directory), command, directory, given)
    }

    fn called_in(caller: &Path, command: &[OsString], directory: &Path, given: Option<&Path>) -> Self {
        let mut command = command.to_vec();
        if let Some(program) = command
            .first_mut()
            .filter(|program| program.as_bytes().contains(&b'/'))
            && caller.join(&program).is_file()
        {
            *program = caller.join(&program).components().collect::<PathBuf>().into();
        }
        let names_itself = names_itself(&command);
        // Services start in the root, where the word in `npm run` happens to name a folder.
        let is_word = |path: &Path| caller.parent().is_none() && !path.as_os_str().as_bytes().contains(&b'/');
        let named = paths_of(&command).find(|path| !names_itself && !is_word(path) && is_meant(caller, path));
        let (workdir, remark) = match given {
            Some(given) => (caller.join(given), None),
            None if caller.starts_with(directory) => (caller.to_owned(), None),
            None => match named {
                Some(path) => {
                    let remark = format!(
                        "the command starts in {}, since it names {} there; what it writes outside {} is not kept (--workdir chooses the folder)",
                        caller.display(),
                        path.display(),
                        directory.display()
                    );
                    (caller.to_owned(), Some(remark))
                }
                None => (directory.to_owned(), None),
            },
        };
        Self {
            workdir,
            command,
            remark,
        }
    }
}

/// The present folder. A deleted one has no path, and no files.
fn caller_or(directory: &Path) -> PathBuf {
    std::env::current_dir().unwrap_or_else(|_| directory.to_owned())
}

/// A command that works on `.` means the directory, whatever else is in the caller's folder.
pub(crate) fn names_itself(command: &[OsString]) -> bool {
    paths_of(command).any(|path| path == Path::new("."))
}

fn paths_of(command: &[OsString]) -> impl Iterator<Item = &Path> {
    command.iter().skip(1).flat_map(|argument| paths_in(argument))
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

/// Whether a relative path begins with something in the caller's folder. Its file may be yet to be
/// made.
fn is_meant(caller: &Path, path: &Path) -> bool {
    match path.components().find(|part| *part != Component::CurDir) {
        Some(first @ (Component::Normal(_) | Component::ParentDir)) => {
            caller.join(first).symlink_metadata().is_ok()
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_callers_folder_stays_only_for_a_command_that_names_something_in_it() {
        let caller = tempfile::tempdir().unwrap();
        let caller = caller.path();
        std::fs::create_dir(caller.join("data")).unwrap();
        std::fs::write(caller.join("app.py"), "").unwrap();
        let start = |command: &[&str], given: Option<&str>| {
            let command: Vec<_> = command.iter().map(OsString::from).collect();
            Start::called_in(caller, &command, "/srv/x".as_ref(), given.map(Path::new))
        };
        for argument in [
            "app.py",
            "./app.py",
            "--file=app.py",
            "data",
            "data/new.db",
            "../x",
            "exec python3 app.py",
        ] {
            let start = start(&["x", argument], None);
            assert!(start.workdir == caller && start.remark.is_some(), "{argument}");
        }
        for argument in [".", "./", "", "new.db", "/etc/passwd", "echo data", "--dir=."] {
            assert_eq!(
                start(&["x", argument], None).workdir,
                Path::new("/srv/x"),
                "{argument}"
            );
        }
        assert_eq!(
            start(&["tar", "cf", "app.py", "./"], None).workdir,
            Path::new("/srv/x")
        );
        let service = Start::called_in("/".as_ref(), &["x".into(), "etc".into()], "/srv/x".as_ref(), None);
        assert_eq!(service.workdir, Path::new("/srv/x"));
        let found = start(&["./app.py"], None);
        assert_eq!(
            (found.workdir, found.command),
            ("/srv/x".into(), vec![caller.join("app.py").into()])
        );
        assert_eq!(
            start(&["./in-the-directory"], None).command,
            ["./in-the-directory"]
        );
        assert_eq!(start(&["x", "app.py"], Some("/opt")).workdir, Path::new("/opt"));
    }
}
