//! A pair on an old medium has all commands of `kv`, also before the upgrade is finished.

use std::ffi::OsStr;
use std::process::Command;

use redis::{Connection, RedisResult, cmd};

use super::released_media::unpacked;
use super::*;

#[test]
fn a_pair_on_an_old_medium_has_the_commands_of_later_releases() {
    let world = unpacked("0b392c33-layers.tar.xz");
    let _server = world.serve();
    let (_member, mut client) = member(&world, env!("CARGO_BIN_EXE_outlive"), "primary");
    ask(&mut client, "XADD s * a 1").unwrap();
    let primary = cmd("SENTINEL")
        .arg(&["GET-MASTER-ADDR-BY-NAME", "shelf"])
        .query(&mut client);
    let (host, port): (String, u16) = primary.unwrap();
    let [from, to] = [0, 1].map(|database| format!("redis://{host}:{port}/{database}"));
    world.ok(&["kv-copy", &from, &to]);
}

pub(super) fn member(world: &World, program: impl AsRef<OsStr>, role: &str) -> (Process, Connection) {
    let line = "--json kv --pair shelf --size 32MiB --suspect-after 5s --listen 127.0.0.1:0";
    let process = Process::start(world.on(Command::new(program), &Vec::from_iter(line.split(' '))));
    let client = redis::Client::open(format!("redis://{}", process.member_address())).unwrap();
    process.await_role(role);
    (process, client.get_connection().unwrap())
}

pub(super) fn ask(client: &mut Connection, line: &str) -> RedisResult<()> {
    let words = Vec::from_iter(line.split(' '));
    cmd(words[0]).arg(&words[1..]).exec(client)
}
