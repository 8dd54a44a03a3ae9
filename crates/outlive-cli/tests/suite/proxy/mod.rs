//! `outlive proxy`. Its tests with programs are in `run/relay.rs`.

mod key_value;
mod mistakes;
mod own_pairs;

use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::Duration;

use serde_json::Value;

use crate::support::{Process, World, scrape};

/// Time limit for everything that is awaited here.
const PATIENCE: Duration = Duration::from_secs(60);

/// A running `outlive proxy`.
pub(crate) struct Proxy {
    process: Process,
    listening: Value,
}

impl Proxy {
    /// Starts it with an identity that may only read the region.
    pub(crate) fn start(world: &World, name: &str, options: &[&str]) -> Self {
        let context = world.path("proxy.context.json");
        let context = context.to_str().unwrap();
        world.ok(&["access", "issue", "proxy", "--output", context]);
        world.ok(&["region", "grant", name, "--reader", "proxy"]);
        let mut command = world.command(["proxy", name, "--json", "--context", context]);
        command.args(["--metrics", "127.0.0.1:0", "--patience", "60s"]);
        if !options.contains(&"--listen") {
            command.args(["--listen", "127.0.0.1:0"]);
        }
        command.args(options);
        let process = Process::start_with(command, std::process::Stdio::inherit());
        let listening = process.json_line();
        assert_eq!(listening["event"], "listening");
        Self { process, listening }
    }

    pub(crate) fn address(&self) -> &str {
        self.listening["address"].as_str().unwrap()
    }

    /// Waits until it announces this primary.
    fn await_primary(&self, address: &str) {
        while self.process.json_line()["primary"] != address {}
    }

    fn metric(&self, name: &str) -> Option<u64> {
        let (text, start) = (scrape(&self.listening), format!("outlive_proxy_{name}{{"));
        let line = text.lines().find(|line| line.starts_with(&start))?;
        line.rsplit(' ').next()?.parse().ok()
    }
}

/// Stands for a service's own server. It answers each line with its name and that line.
pub(crate) struct Echo {
    pub(crate) address: SocketAddr,
    /// Each line before it is answered, with the address of its client.
    pub(crate) heard: Receiver<(String, SocketAddr)>,
}

impl Echo {
    pub(crate) fn start(name: &'static str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, (lines, heard)) = (listener.local_addr().unwrap(), channel());
        thread::spawn(move || {
            while let Ok((client, from)) = listener.accept() {
                let lines = lines.clone();
                thread::spawn(move || {
                    for line in BufReader::new(&client).lines().map_while(Result::ok) {
                        let answer = format!("{name} {line}\n");
                        // The test or the client may have ended.
                        drop(lines.send((line, from)));
                        drop((&client).write_all(answer.as_bytes()));
                    }
                });
            }
        });
        Self { address, heard }
    }

    pub(crate) fn next(&self) -> (String, SocketAddr) {
        self.heard.recv_timeout(PATIENCE).unwrap()
    }
}

/// A client that exchanges lines.
pub(crate) struct Client<S = TcpStream>(BufReader<S>);

pub(crate) fn connect(address: &str) -> TcpStream {
    let stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream
}

impl Client {
    pub(crate) fn of(address: &str) -> Self {
        Self(BufReader::new(connect(address)))
    }
}

impl<S: Read + Write> Client<S> {
    pub(crate) fn say(&mut self, line: &str) -> io::Result<()> {
        self.0.get_mut().write_all(format!("{line}\r\n").as_bytes())
    }

    pub(crate) fn hear(&mut self) -> io::Result<String> {
        let mut line = String::new();
        self.0.read_line(&mut line)?;
        Ok(line.trim_end().to_owned())
    }

    pub(crate) fn try_ask(&mut self, line: &str) -> io::Result<String> {
        self.say(line).and_then(|()| self.hear())
    }

    #[track_caller]
    pub(crate) fn ask(&mut self, line: &str) -> String {
        self.try_ask(line).unwrap()
    }

    #[track_caller]
    pub(crate) fn await_reset(&mut self) {
        assert_eq!(
            self.hear().map_err(|error| error.kind()),
            Err(ErrorKind::ConnectionReset)
        );
    }
}
