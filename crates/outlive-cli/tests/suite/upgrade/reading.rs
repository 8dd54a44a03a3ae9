//! Reads the pairs and the directories that a release has stored.

use std::process::Command;

use redis::{Client, cmd};

use super::*;

/// A `kv` pair of one member.
pub(super) struct Kv {
    _member: Process,
    connection: redis::Connection,
}

impl Kv {
    pub(super) fn start(world: &World, pair: &str) -> Self {
        let member =
            Process::start(world.command(["kv", "--json", "--pair", pair, "--listen", "127.0.0.1:0"]));
        let client = Client::open(format!("redis://{}", member.member_address())).unwrap();
        member.await_role("primary");
        Self {
            _member: member,
            connection: client.get_connection().unwrap(),
        }
    }

    /// The words of the replies to requests that are separated by semicolons.
    pub(super) fn ask(&mut self, requests: &str) -> String {
        let replies = requests.split("; ").flat_map(|request| {
            let request = Vec::from_iter(request.split(' '));
            words(
                cmd(request[0])
                    .arg(&request[1..])
                    .query(&mut self.connection)
                    .unwrap(),
            )
        });
        replies.collect::<Vec<_>>().join(" ")
    }
}

fn words(reply: redis::Value) -> Vec<String> {
    match reply {
        redis::Value::Nil | redis::Value::Okay => Vec::new(),
        redis::Value::Array(items) => items.into_iter().flat_map(words).collect(),
        redis::Value::Int(number) => vec![number.to_string()],
        redis::Value::BulkString(bytes) => vec![String::from_utf8(bytes).unwrap()],
        other => panic!("{other:?}"),
    }
}

pub(super) fn shell(folder: &Path, script: &str) -> Command {
    let mut shell = Command::new("sh");
    shell.args(["-ec", script]).current_dir(folder).env("LC_ALL", "C");
    shell
}

/// Reads the directory `files` through a new backup, which needs no mount.
pub(super) fn directory(world: &World) -> PathBuf {
    let [backup, folder] = ["today", "files"].map(|name| world.path(name).display().to_string());
    world.ok(&["backup", "files", "--to", &backup]);
    world.ok(&["restore", &backup, "--into", &folder]);
    folder.into()
}
