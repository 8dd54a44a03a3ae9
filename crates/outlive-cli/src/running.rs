//! Finds the servers and members on this machine: to end one, or to help a user whose command
//! looked in the wrong place.

use std::net::{SocketAddr, ToSocketAddrs, UdpSocket};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fs, io};

use outlive::status::{MemberKind, MemberView};
use outlive_directory::processes::listening_addresses;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

/// A running `outlive serve` or `outlive manager`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RunningServer {
    pub(crate) process: u32,
    /// The context file that the server was told to write, if it can be determined.
    pub(crate) context: Option<PathBuf>,
    /// The value of `--media`.
    pub(crate) medium: Option<String>,
}

/// All servers that this user can see.
pub(crate) fn servers() -> impl Iterator<Item = RunningServer> {
    outlive_procfs::processes().filter_map(|process| {
        let arguments = words(process, "cmdline");
        is_server(&arguments).then(|| {
            // The environment is readable only for the same user.
            let environment = words(process, "environ");
            RunningServer {
                process,
                context: context(&arguments, &environment),
                medium: option(&arguments, "--media").map(str::to_owned),
            }
        })
    })
}

/// The process of the server that listens at `HOST:PORT`, if that is on this machine.
pub(crate) fn listening_at(address: &str) -> Option<u32> {
    let is_here = |address: &SocketAddr| UdpSocket::bind((address.ip(), 0)).is_ok();
    let addresses: Vec<_> = address.to_socket_addrs().ok()?.filter(is_here).collect();
    let is_meant = |it: &SocketAddr| {
        let mut named = addresses.iter();
        named.any(|named| it == named || it.ip().is_unspecified() && it.port() == named.port())
    };
    let listens = |process: &u32| listening_addresses(&[*process]).iter().any(is_meant);
    servers().map(|server| server.process).find(listens)
}

/// A process of this machine. Another one that gets its id later is not mistaken for it.
pub(crate) struct Process(OwnedFd);

impl Process {
    pub(crate) fn open(id: u32) -> io::Result<Self> {
        let id = Pid::from_raw(id.cast_signed()).ok_or(io::ErrorKind::InvalidInput)?;
        Ok(Self(pidfd_open(id, PidfdFlags::empty())?))
    }

    /// The process of a member of this pair, if that is an `outlive kv` or `outlive run` here. A
    /// user's own program may go on when its member has stopped.
    pub(crate) fn of_member(pair: &str, member: &MemberView) -> Option<Self> {
        let id = u32::try_from(member.process_id).ok()?;
        let process = Self::open(id).ok()?;
        // The id may be one of a container that has this machine's name.
        let arguments = words(id, "cmdline");
        (is_this_host(&member.host_name) && is_member(&arguments, member.kind?, pair)).then_some(process)
    }

    /// Asks it to end. Returns whether it has, within `timeout`.
    pub(crate) fn end(&self, timeout: Duration) -> io::Result<bool> {
        pidfd_send_signal(&self.0, Signal::TERM)?;
        self.ends_within(timeout)
    }

    pub(crate) fn ends_within(&self, timeout: Duration) -> io::Result<bool> {
        let mut ended = [PollFd::new(&self.0, PollFlags::IN)];
        let timeout = Timespec::try_from(timeout).ok();
        Ok(rustix::io::retry_on_intr(|| poll(&mut ended, timeout.as_ref()))? > 0)
    }
}

/// Members report at most 64 printable characters of their host's name.
pub(crate) fn is_this_host(name: &str) -> bool {
    let own = rustix::system::uname().nodename().to_string_lossy().into_owned();
    own.chars()
        .filter(char::is_ascii_graphic)
        .take(64)
        .eq(name.chars())
}

/// The strings in a file of `/proc`, each ended by a zero byte.
fn words(process: u32, file: &str) -> Vec<String> {
    let text = fs::read(format!("/proc/{process}/{file}")).unwrap_or_default();
    let words = text.split(|byte| *byte == 0).filter(|word| !word.is_empty());
    words
        .map(|word| String::from_utf8_lossy(word).into_owned())
        .collect()
}

/// Whether a command line starts a member of this kind and pair, whatever the command is called.
fn is_member(arguments: &[String], kind: MemberKind, pair: &str) -> bool {
    let (command, flag) = match kind {
        MemberKind::KeyValue => ("kv", "--pair"),
        MemberKind::Program => ("run", "--name"),
        _ => return false,
    };
    arguments.iter().any(|word| word == command) && option(arguments, flag) == Some(pair)
}

fn is_server(arguments: &[String]) -> bool {
    let Some((program, rest)) = arguments.split_first() else {
        return false;
    };
    // This command may have another name than `outlive`.
    let own = env::args_os().next().map(PathBuf::from).unwrap_or_default();
    let name = Path::new(program).file_name();
    name.is_some_and(|it| it.as_encoded_bytes().starts_with(b"outlive") || name == own.file_name())
        && rest.iter().any(|word| word == "serve" || word == "manager")
        // Servers of `demo` and `bench` are for those commands only.
        && !rest.iter().any(|word| word.starts_with("--die-with-parent"))
}

fn context(arguments: &[String], environment: &[String]) -> Option<PathBuf> {
    let variable = || {
        let mut variables = environment.iter();
        variables.find_map(|word| word.strip_prefix("OUTLIVE_CONTEXT="))
    };
    let path = option(arguments, "--context").or_else(variable)?;
    // A relative path is valid only in the folder where the server was started.
    Some(PathBuf::from(path)).filter(|path| path.is_absolute())
}

/// The value of `--name VALUE` or `--name=VALUE`.
fn option<'a>(arguments: &'a [String], name: &str) -> Option<&'a str> {
    let mut words = arguments.iter().enumerate();
    words.find_map(|(index, word)| match word.strip_prefix(name)? {
        "" => arguments.get(index + 1).map(String::as_str),
        joined => joined.strip_prefix('='),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(text: &str) -> Vec<String> {
        text.split(' ').map(str::to_owned).collect()
    }

    #[test]
    fn only_servers_of_their_own_are_found() {
        for (text, is_one) in [
            ("/usr/bin/outlive serve --media file:a", true),
            ("outlive --json manager --unit a:1", true),
            ("outlive --die-with-parent 7 serve", false),
            ("/opt/outlive-0.1.0 serve", true),
            ("outlive status", false),
            ("vim serve", false),
        ] {
            assert_eq!(is_server(&line(text)), is_one, "{text}");
        }
        assert!(!is_server(&[]));
    }

    #[test]
    fn a_member_is_known_by_its_kind_and_not_by_its_programs_name() {
        for (text, kind, is_one) in [
            ("/opt/renamed kv --pair cache", MemberKind::KeyValue, true),
            (
                "outlive run --name=cache -- redis-server",
                MemberKind::Program,
                true,
            ),
            ("outlive kv --pair other", MemberKind::KeyValue, false),
            ("outlive-shop run --pair cache", MemberKind::Service, false),
            ("outlive-shop --pair cache", MemberKind::KeyValue, false),
        ] {
            assert_eq!(is_member(&line(text), kind, "cache"), is_one, "{text}");
        }
    }

    #[test]
    fn the_context_is_the_one_that_the_server_was_told() {
        let found = |arguments, environment| context(&line(arguments), &line(environment));
        let path = |text: &str| Some(PathBuf::from(text));
        assert_eq!(
            found("outlive serve --context /a", "OUTLIVE_CONTEXT=/b"),
            path("/a")
        );
        assert_eq!(found("outlive --context=/a serve", ""), path("/a"));
        assert_eq!(found("outlive serve", "A=1 OUTLIVE_CONTEXT=/b"), path("/b"));
        assert_eq!(found("outlive serve --context a", ""), None);
        assert_eq!(found("outlive serve", "HOME=/"), None);
    }
}
