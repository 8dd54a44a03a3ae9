//! The commands of `kv` that release 0.1.0 lacks wait for the end of the upgrade.

use std::ffi::OsStr;
use std::process::Command;

use redis::{Connection, RedisResult, cmd};

use super::released_media::unpacked;
use super::*;

#[test]
fn new_commands_work_once_the_upgrade_is_finished() {
    let world = unpacked("0b392c33-layers.tar.xz");
    let _server = world.serve();
    let (_member, mut client) = member(&world, env!("CARGO_BIN_EXE_outlive"), "primary");
    assert_refuses_new_commands(&mut client);
    let primary = cmd("SENTINEL")
        .arg(&["GET-MASTER-ADDR-BY-NAME", "shelf"])
        .query(&mut client);
    let (host, port): (String, u16) = primary.unwrap();
    let [from, to] = [0, 1].map(|database| format!("redis://{host}:{port}/{database}"));
    world.fails(&["kv-copy", &from, &to], 2, "outlive upgrade finish");
    world.ok(&FINISH);
    eventually(|| ask(&mut client, "XADD s * a 1").is_ok());
    world.ok(&["kv-copy", &from, &to]);
}

/// Has the member refuse each kind of new request, and then add 1 to the key `n`.
fn assert_refuses_new_commands(client: &mut Connection) {
    ask(client, "OUTLIVE SESSION").unwrap();
    for line in [
        "XADD s * a 1",
        "LMPOP 1 list LEFT",
        "BRPOP list 1",
        "EVAL redis.call('XADD','s','*','a','1') 0",
        "OUTLIVE REQ 1 XADD s * a 1",
        "OUTLIVE REQ 2 XLEN s",
        "OUTLIVE REQ 3 EVAL return 0",
        "OUTLIVE REQ 4 OUTLIVE.EXEC 0 2 INCR n 2 XLEN s",
    ] {
        let refusal = ask(client, line).expect_err(line).to_string();
        assert!(refusal.contains("outlive upgrade finish"), "{line}: {refusal}");
    }
    ask(client, "OUTLIVE REQ 5 INCR n").unwrap();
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
