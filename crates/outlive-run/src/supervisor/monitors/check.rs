//! Asks a program whether it answers.

use std::ffi::OsString;
use std::io::{self, ErrorKind, Read};
use std::net::{Shutdown, SocketAddr, TcpStream, ToSocketAddrs};
use std::process::{Command, Stdio};
use std::str::FromStr;
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread;
use std::time::Duration;

use outlive_directory::clock;
use ureq::http::Uri;

use crate::shell::Shell;
use crate::supervisor::{Forwarding, SupervisorError};
use crate::threads::spawn;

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
        url: Uri,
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
                    let wrong = || "expected http://HOST:PORT/PATH, without spaces or a user".to_owned();
                    let url: Uri = format!("http://{rest}").parse().map_err(|_| wrong())?;
                    let (host, port) = (url.host().ok_or_else(wrong)?, url.port_u16().unwrap_or(80));
                    let address = format!("{host}:{port}");
                    // The parser takes a port that is no number for none.
                    if url.authority().is_none_or(|it| *it != *host && *it != *address) || !has_port(&address)
                    {
                        return Err(wrong());
                    }
                    Kind::Http { address, url }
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

/// When a check began by the [`clock`], and how it failed if it did.
pub(crate) type Checked = (Duration, Result<(), String>);

impl Check {
    /// What it does, to compare it with that of another host.
    pub(crate) fn text(&self) -> String {
        match &self.0 {
            Kind::Tcp(address) | Kind::Listens(address) => format!("tcp:{address}"),
            // Regions store a digest of this text, so its form is fixed.
            Kind::Http { address, url } => {
                let whole = url.to_string();
                let (host, path) = whole["http://".len()..].split_once('/').unwrap_or_default();
                format!("http:{address} GET /{path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n")
            }
            Kind::Command(script) => script.to_string_lossy().into_owned(),
        }
    }

    /// The same check, aimed at the program if it names the relay's port. A relay closes a silent
    /// client's connection by itself, and would pass in place of a program that hangs.
    pub(crate) fn past(&self, relay: Option<&Forwarding>) -> Self {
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
    pub(crate) fn local_port(&self) -> Option<u16> {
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
    pub(crate) fn repeat(
        &self,
        shell: impl FnOnce(&OsString) -> Result<Command, String>,
    ) -> Result<Receiver<Checked>, SupervisorError> {
        let mut check: Box<dyn FnMut() -> Result<(), String> + Send> = match self.0.clone() {
            Kind::Tcp(address) => Box::new(move || tcp(&address).map_err(|error| in_words(&address, &error))),
            Kind::Http { address, url } => {
                Box::new(move || http(&url).map_err(|error| in_words(&address, &error)))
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
                let checked = (clock::now(), check());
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

fn http(url: &Uri) -> io::Result<()> {
    let request = ureq::get(url).config();
    let request = request.proxy(None).max_redirects(0).timeout_global(Some(LIMIT));
    match request.build().call() {
        // Some servers log a client that leaves before the end of their answer.
        Ok(answer) => drop(answer.into_body().into_reader().read(&mut [0; 4096])),
        Err(ureq::Error::Timeout(_)) => return Err(ErrorKind::TimedOut.into()),
        Err(ureq::Error::StatusCode(code)) => {
            return Err(io::Error::other(format!("it answers HTTP/1.1 {code}")));
        }
        Err(error) => return Err(error.into_io()),
    }
    Ok(())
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
    use std::io::Write;
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn what_looks_like_an_address_is_never_run_as_a_command() {
        let kind = |text: &str| text.parse::<Check>().map(|check| check.0);
        assert_eq!(kind("tcp:80"), Ok(Kind::Tcp("localhost:80".into())));
        assert_eq!(kind("TCP://[::1]:80"), Ok(Kind::Tcp("[::1]:80".into())));
        assert_eq!(kind("nc -z a:1"), Ok(Kind::Command("nc -z a:1".into())));
        let stored = "http:a:80 GET /?x HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n";
        assert_eq!(Check(kind("http://a?x").unwrap()).text(), stored);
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
        let url = format!("http://{address}").parse().unwrap();
        for (status, passes) in [(200, true), (302, true), (503, false)] {
            thread::scope(|scope| {
                scope.spawn(|| {
                    let (mut client, _) = listener.accept().unwrap();
                    assert!(client.read(&mut [0; 4096]).unwrap() > 0);
                    client
                        .write_all(format!("HTTP/1.0 {status} X\r\n\r\n").as_bytes())
                        .unwrap();
                });
                assert_eq!(http(&url).is_ok(), passes);
            });
        }
        thread::scope(|scope| {
            scope.spawn(|| drop(listener.accept()));
            tcp(&address).unwrap();
        });
        for hung in [tcp(&address), http(&url)] {
            assert!(in_words(&address, &hung.unwrap_err()).contains("does not answer"));
        }
    }
}
