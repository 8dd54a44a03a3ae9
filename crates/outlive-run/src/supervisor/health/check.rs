//! Asks a program whether it answers.

use std::ffi::OsString;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream, ToSocketAddrs};
use std::process::{Command, Stdio};
use std::str::FromStr;
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use crate::supervisor::shell::Shell;
use crate::supervisor::threads::spawn;
use crate::supervisor::{Forwarding, SupervisorError};

/// A check that takes longer has failed.
const LIMIT: Duration = Duration::from_secs(5);
/// Pause between two checks.
const PAUSE: Duration = Duration::from_secs(1);
/// The first pause, which grows by a quarter with each failure until the program is ready.
const FIRST_PAUSE: Duration = Duration::from_millis(20);

/// How to tell that a program answers: `tcp:[HOST:]PORT`, `http://HOST[:PORT][/PATH]`, or a shell
/// command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Check(Kind);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Kind {
    Tcp(String),
    Http {
        address: String,
        request: String,
    },
    Command(OsString),
    /// Passes if anything accepts connections there.
    Listens(String),
}

impl FromStr for Check {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let is_port = |text: &str| text.parse::<u16>().is_ok_and(|port| port > 0);
        let has_port = |text: &str| {
            text.rsplit_once(':')
                .is_some_and(|(host, port)| !host.is_empty() && is_port(port))
        };
        let (scheme, rest) = text.split_once(':').unwrap_or_default();
        Ok(Self(
            match (
                scheme.to_ascii_lowercase().as_str(),
                rest.trim_start_matches("//"),
            ) {
                ("tcp", port) if is_port(port) => Kind::Tcp(format!("localhost:{port}")),
                ("tcp", address) if has_port(address) => Kind::Tcp(address.to_owned()),
                ("tcp", _) => return Err("expected tcp:PORT or tcp:HOST:PORT".to_owned()),
                ("http", rest) => {
                    let (host, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
                    let has_none = !host.contains(':') || host.ends_with(']');
                    let address = if has_none {
                        format!("{host}:80")
                    } else {
                        host.to_owned()
                    };
                    if !has_port(&address)
                        || host.contains('@')
                        || !rest.bytes().all(|byte| byte.is_ascii_graphic())
                    {
                        return Err("expected http://HOST:PORT/PATH, without spaces or a user".to_owned());
                    }
                    let path = path.strip_prefix('/').unwrap_or(path);
                    let request =
                        format!("GET /{path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
                    Kind::Http { address, request }
                }
                ("https", _) => {
                    return Err("for HTTPS give a command, such as 'curl -fsS https://…'".to_owned());
                }
                _ if text.trim().is_empty() => {
                    return Err("expected a command, tcp:PORT or http://…".to_owned());
                }
                _ => Kind::Command(text.into()),
            },
        ))
    }
}

/// When a check began, and how it failed if it did.
pub(in crate::supervisor) type Checked = (Instant, Result<(), String>);

impl Check {
    /// What it does, to compare it with that of another host.
    pub(in crate::supervisor) fn text(&self) -> String {
        match &self.0 {
            Kind::Tcp(address) | Kind::Listens(address) => format!("tcp:{address}"),
            Kind::Http { address, request } => format!("http:{address} {request}"),
            Kind::Command(script) => script.to_string_lossy().into_owned(),
        }
    }

    /// The same check, aimed at the program if it names the relay's port. A relay closes a silent
    /// client's connection by itself, and would pass in place of a program that hangs.
    pub(in crate::supervisor) fn past(&self, relay: Option<&Forwarding>) -> Self {
        match (&self.0, relay) {
            (Kind::Tcp(address), Some(relay)) if address.ends_with(&format!(":{}", relay.listen.port())) => {
                Self(Kind::Tcp(relay.program_address()))
            }
            _ => self.clone(),
        }
    }

    /// Passes if any process has the port of a relay's program, even one that never answers.
    pub(super) fn port_of(relay: &Forwarding) -> Self {
        Self(Kind::Listens(relay.program_address()))
    }

    /// The port that it asks, if that is one of the loopback interface.
    pub(in crate::supervisor) fn local_port(&self) -> Option<u16> {
        let (Kind::Tcp(address) | Kind::Http { address, .. }) = &self.0 else {
            return None;
        };
        match address.parse::<SocketAddr>() {
            Ok(address) => address.ip().is_loopback().then_some(address.port()),
            Err(_) => address.strip_prefix("localhost:")?.parse().ok(),
        }
    }

    /// Checks again and again, until the receiver is dropped. `shell` makes a command that runs
    /// beside the program.
    pub(in crate::supervisor) fn repeat(
        &self,
        shell: impl FnOnce(&OsString) -> Result<Command, String>,
    ) -> Result<Receiver<Checked>, SupervisorError> {
        let mut check: Box<dyn FnMut() -> Result<(), String> + Send> = match self.0.clone() {
            Kind::Tcp(address) => Box::new(move || tcp(&address).map_err(|error| in_words(&address, &error))),
            Kind::Http { address, request } => {
                Box::new(move || http(&address, &request).map_err(|error| in_words(&address, &error)))
            }
            Kind::Listens(address) => Box::new(move || {
                connect(&address)
                    .map(drop)
                    .map_err(|error| in_words(&address, &error))
            }),
            Kind::Command(script) => {
                let mut command = shell(&script);
                Box::new(move || {
                    let command = command.as_mut().map_err(|error| error.clone())?;
                    // The status shows neither command nor output, which may hold a password.
                    Shell::start(command.stdout(Stdio::null()).stderr(Stdio::null()))
                        .and_then(|shell| shell.wait(LIMIT, &|| true))
                        .map_err(|how| format!("the command of --check has failed ({how})"))
                })
            }
        };
        let (results, received) = sync_channel(1);
        spawn("run-check", move || {
            let mut pause = FIRST_PAUSE;
            loop {
                thread::sleep(pause);
                let checked = (Instant::now(), check());
                pause = if checked.1.is_ok() {
                    PAUSE
                } else {
                    PAUSE.min(pause + pause / 4)
                };
                if results.send(checked).is_err() {
                    return;
                }
            }
        })?;
        Ok(received)
    }
}

/// The kernel accepts connections for a program that hangs. So the program must also answer, or
/// close a connection whose client has nothing to say.
fn tcp(address: &str) -> io::Result<()> {
    let mut stream = connect(address)?;
    match stream
        .shutdown(Shutdown::Write)
        .and_then(|()| stream.read(&mut [0]))
    {
        Err(error) if !matches!(error.kind(), ErrorKind::ConnectionReset | ErrorKind::NotConnected) => {
            Err(error)
        }
        _ => Ok(()),
    }
}

fn http(address: &str, request: &str) -> io::Result<()> {
    let mut stream = connect(address)?;
    stream.write_all(request.as_bytes())?;
    let mut begin = *b"HTTP/1.1 200";
    stream.read_exact(&mut begin)?;
    // Some servers log a client that leaves before the end of their answer.
    drop(stream.read(&mut [0; 4096]));
    match begin {
        [b'H', b'T', b'T', b'P', .., b'2' | b'3', _, _] => Ok(()),
        _ => Err(io::Error::other(format!("it answers {}", begin.escape_ascii()))),
    }
}

fn connect(address: &str) -> io::Result<TcpStream> {
    let mut connected = Err(ErrorKind::NotFound.into());
    for address in address.to_socket_addrs()? {
        connected = connected.or_else(|_| TcpStream::connect_timeout(&address, LIMIT));
    }
    let stream = connected?;
    stream.set_read_timeout(Some(LIMIT))?;
    Ok(stream)
}

fn in_words(address: &str, error: &io::Error) -> String {
    match error.kind() {
        ErrorKind::WouldBlock | ErrorKind::TimedOut => format!("{address} does not answer within {LIMIT:?}"),
        _ => format!("{address}: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn what_looks_like_an_address_is_never_run_as_a_command() {
        let kind = |text: &str| text.parse::<Check>().map(|check| check.0);
        assert_eq!(kind("tcp:80"), Ok(Kind::Tcp("localhost:80".into())));
        assert_eq!(kind("TCP://[::1]:80"), Ok(Kind::Tcp("[::1]:80".into())));
        assert_eq!(kind("nc -z a:1"), Ok(Kind::Command("nc -z a:1".into())));
        let Ok(Kind::Http { address, request }) = kind("http://a?x") else {
            panic!("no address")
        };
        assert!(address == "a:80" && request.starts_with("GET /?x "));
        for bad in [
            "",
            "tcp:",
            "tcp:99999",
            "tcp:a",
            "http://",
            "http://a:b/",
            "http://a/\r\nX: y",
            "https://a",
        ] {
            assert!(kind(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_server_passes_only_by_answering() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        for (status, passes) in [(200, true), (302, true), (503, false)] {
            thread::scope(|scope| {
                scope.spawn(|| {
                    let (mut client, _) = listener.accept().unwrap();
                    client.read_exact(&mut [0]).unwrap();
                    client
                        .write_all(format!("HTTP/1.0 {status} X\r\n\r\n").as_bytes())
                        .unwrap();
                });
                assert_eq!(http(&address, "G").is_ok(), passes);
            });
        }
        thread::scope(|scope| {
            scope.spawn(|| drop(listener.accept()));
            tcp(&address).unwrap();
        });
        for hung in [tcp(&address), http(&address, "G")] {
            assert!(in_words(&address, &hung.unwrap_err()).contains("does not answer"));
        }
    }
}
