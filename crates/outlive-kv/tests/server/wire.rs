//! A client that sends and receives separately, as waiting clients and subscribers do.

use std::io::Write;
use std::net::{Shutdown, TcpStream};

use crate::redis_server::Connection;
use crate::support::{Member, eventually};

pub(crate) struct Wire {
    socket: TcpStream,
    replies: Connection,
}

impl Wire {
    pub(crate) fn to(member: &Member) -> Self {
        Self::over(member.socket())
    }

    pub(crate) fn over(socket: TcpStream) -> Self {
        let replies = Connection::new(socket.try_clone().expect("a descriptor"));
        Self { socket, replies }
    }

    /// Sends inline commands, which `;` separates.
    pub(crate) fn send(&mut self, commands: &str) {
        let lines = commands.replace(';', "\r\n") + "\r\n";
        // If the server has closed the connection, the next read shows it.
        let _ = self.socket.write_all(lines.as_bytes());
    }

    /// Ends the connection now, even if a child that another test has just forked shares it.
    pub(crate) fn hang_up(self) {
        self.socket.shutdown(Shutdown::Both).expect("it was connected");
    }

    /// The next reply on one line, without the lengths of strings. `None` at the connection's end.
    pub(crate) fn receive(&mut self) -> Option<String> {
        let reply = String::from_utf8(self.replies.receive()?).expect("text");
        let lines = reply
            .lines()
            .filter(|line| !line.starts_with('$') || *line == "$-1");
        Some(lines.collect::<Vec<_>>().join(" "))
    }

    /// Sends commands, and returns the reply to the last one.
    pub(crate) fn ask(&mut self, commands: &str) -> String {
        self.send(commands);
        commands
            .split(';')
            .fold(String::new(), |_, _| self.receive().expect("a reply"))
    }

    /// Expects these replies next.
    #[track_caller]
    pub(crate) fn gets(&mut self, replies: &[&str]) {
        for reply in replies {
            assert_eq!(self.receive().as_deref(), Some(*reply));
        }
    }

    /// A field of `INFO`, from the sections that send no request to the pair.
    pub(crate) fn info(&mut self, name: &str) -> u64 {
        let info = self.ask("INFO clients stats outlive");
        let value = info
            .split(' ')
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        value.expect(name).parse().expect("a number")
    }

    pub(crate) fn await_info(&mut self, name: &str, value: u64) {
        eventually(|| (self.info(name) == value).then_some(()));
    }

    /// A further client of the member, which is blocked in one of these commands.
    pub(crate) fn blocked(member: &Member, commands: &str) -> Self {
        let (mut client, mut observer) = (Self::to(member), Self::to(member));
        let list = format!("CLIENT LIST ID {}", &client.ask("CLIENT ID")[1..]);
        client.send(commands);
        eventually(|| observer.ask(&list).contains("b db=").then_some(()));
        client
    }
}
