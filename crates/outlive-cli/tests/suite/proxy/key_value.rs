//! A key-value pair behind the real command. `outlive-kv` tests what happens to each command.

use std::fs::{self, Permissions};
use std::io::BufReader;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::thread;

use outlive_kv::transfer::ClientTls;
use rustix::process::{Pid, Resource, Rlimit, prlimit};
use rustls::{ClientConnection, StreamOwned};

use super::{Client, Proxy, connect};
use crate::support::site::{Site, eventually};
use crate::support::{Process, World};

/// Writes a certificate for 127.0.0.1, its key and a password. Returns their paths.
fn secrets(world: &World) -> [String; 3] {
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let files = [
        ("kv.pem", made.cert.pem()),
        ("kv.key.pem", made.signing_key.serialize_pem()),
        ("password", "secret".to_owned()),
    ];
    files.map(|(name, text)| {
        let path = world.path(name);
        fs::write(&path, text).unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
        path.to_str().unwrap().to_owned()
    })
}

fn member(world: &World, options: &[&str], role: &str) -> (Process, String) {
    let mut command = world.member("8MiB");
    command.args(options);
    let member = Process::start(command);
    let address = member.member_address();
    member.await_role(role);
    (member, address)
}

#[test]
fn one_connection_with_tls_and_a_password_outlives_every_member() {
    let world = World::new();
    let _server = world.serve();
    let [certificate, key, password] = secrets(&world);
    let tls = ["--tls-certificate", &certificate, "--tls-key", &key];
    let protected = [&tls[..], &["--password-file", &password]].concat();
    let (mut primary, _) = member(&world, &protected, "primary");
    let proxy = Proxy::start(&world, "cache", &[&tls[..], &["--tls-ca", &certificate]].concat());
    assert_eq!(proxy.listening["kind"], "kv");

    let trusted = ClientTls::from_pem(Some(&fs::read(&certificate).unwrap()), None).unwrap();
    let session = ClientConnection::new(trusted.config(), "127.0.0.1".try_into().unwrap()).unwrap();
    let mut client = Client(BufReader::new(StreamOwned::new(
        session,
        connect(proxy.address()),
    )));
    assert!(client.ask("INCR n").starts_with("-NOAUTH"));
    assert!(client.ask("AUTH wrong").starts_with("-WRONGPASS"));
    assert_eq!(client.ask("AUTH secret"), "+OK");
    let mut count = 0;
    for _ in 0..2 {
        // It has a new address, which the proxy learns from the manager.
        let (backup, address) = member(&world, &protected, "backup");
        (0..100).for_each(|_| client.say("INCR n").unwrap());
        primary.kill();
        client.say("INCR n").unwrap();
        for _ in 0..=100 {
            count += 1;
            assert_eq!(client.hear().unwrap(), format!(":{count}"));
        }
        proxy.await_primary(&address);
        primary = backup;
    }
    let figures = [
        "connections_total",
        "primary_changes_total",
        "failed_commands_total",
    ];
    eventually(|| figures.map(|name| proxy.metric(name)) == [1, 2, 0].map(Some));
}

#[test]
#[cfg(target_env = "gnu")]
fn long_replies_need_no_new_pages() {
    const CLIENTS: u64 = 30;
    const ROUNDS: u64 = 40;
    let world = World::new();
    let _server = world.serve();
    let (primary, _) = member(&world, &[], "primary");
    let proxy = Proxy::start(&world, "cache", &[]);
    let mut clients = Vec::from_iter((0..CLIENTS).map(|_| Client::of(proxy.address())));
    assert_eq!(clients[0].ask("SETRANGE long 199999 x"), ":200000");
    let mut faults_after = |rounds| {
        for _ in 0..rounds {
            clients.iter_mut().for_each(|it| it.say("GET long").unwrap());
            for client in &mut clients {
                assert_eq!(client.hear().unwrap(), "$200000");
                assert_eq!(client.hear().unwrap().len(), 200_000);
            }
        }
        let stat = |process: &Process| outlive_procfs::read::<outlive_procfs::Stat>(process.id(), "stat");
        [&primary, &proxy.process].map(|process| stat(process).unwrap().minflt)
    };
    let (before, after) = (faults_after(10), faults_after(ROUNDS));
    for (before, after) in before.into_iter().zip(after) {
        // A reply has 49 pages.
        assert!(after - before < 5 * CLIENTS * ROUNDS, "{} faults", after - before);
    }
}

#[test]
fn a_connection_outlives_the_primary_while_no_manager_answers() {
    let site = Site::new(3);
    let (world, (_units, manager)) = (&site.world, site.start());
    let (primary, _) = member(world, &["--retry-for", "50s"], "primary");
    let _backup = member(world, &[], "backup");
    eventually(|| world.json(&["status"])[0]["pairs"][0]["members"][1].is_object());
    let proxy = Proxy::start(world, "cache", &[]);
    let mut client = Client::of(proxy.address());
    assert_eq!(client.ask("INCR n"), ":1");
    manager.kill();
    eventually(|| proxy.metric("has_manager") == Some(0));
    primary.kill();
    assert_eq!(client.ask("INCR n"), ":2");
}

#[test]
fn a_proxy_says_that_it_does_not_trust_the_members() {
    let world = World::new();
    let (_server, log) = (world.serve(), world.path("proxy.log"));
    let [certificate, key, _] = secrets(&world);
    let _member = member(
        &world,
        &["--tls-certificate", &certificate, "--tls-key", &key],
        "primary",
    );
    let _proxy = Process::start_logging(world.command(["proxy", "cache", "--listen", "127.0.0.1:0"]), &log);
    eventually(|| {
        fs::read_to_string(&log)
            .unwrap()
            .contains("invalid peer certificate")
    });
}

#[test]
fn a_pair_without_a_password_is_not_offered_to_other_hosts() {
    let in_own_network = || {
        let is_set_up = nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).is_ok()
            && Command::new("ip")
                .args(["link", "set", "lo", "up"])
                .status()
                .is_ok_and(|it| it.success());
        if !is_set_up {
            return eprintln!("SKIPPED: it needs `ip` and a network namespace");
        }
        let world = World::new();
        let _server = world.serve();
        let [certificate, key, _] = secrets(&world);
        let _member = member(&world, &[], "primary");
        eventually(|| world.json(&["status"])[0]["pairs"][0]["members"][0]["role"] == "primary");
        let refuses =
            |options: &[&str], words| world.fails(&[&["proxy", "cache"], options].concat(), 2, words);
        refuses(
            &[
                "--listen",
                "0.0.0.0:0",
                "--tls-certificate",
                &certificate,
                "--tls-key",
                &key,
            ],
            "--password-file",
        );
        refuses(
            &["--listen", "127.0.0.1:0", "--tls-ca", &certificate],
            "do not use TLS",
        );
    };
    thread::spawn(in_own_network).join().unwrap();
}

/// Lets a member take so many more MiB than it has now.
fn limit_memory(member: &Process, address: &str, mib: u64) {
    let bytes = Some((member.status_field("VmData:") << 10) + (mib << 20));
    let limit = Rlimit {
        current: bytes,
        maximum: bytes,
    };
    prlimit(Pid::from_raw(member.id().cast_signed()), Resource::Data, limit).unwrap();
    let mut connection = redis::Client::open(format!("redis://{address}")).unwrap();
    let info: redis::InfoDict = redis::cmd("INFO").arg("memory").query(&mut connection).unwrap();
    assert_eq!(info.get("memory_limit"), bytes);
}

#[test]
fn no_request_exhausts_the_memory_of_a_member() {
    let world = World::with_media("512MiB");
    let _server = world.serve();
    let start = |role| {
        let member = Process::start(world.member("400MiB"));
        let address = member.member_address();
        member.await_role(role);
        (member, address)
    };
    let members = [start("primary"), start("backup")];
    let proxy = Proxy::start(&world, "cache", &[]);
    let mut client = Client::of(proxy.address());
    let script = |code: &str| format!("EVAL \"{code}\" 0");
    let fill = "for n = 1, 500 do redis.call('SADD', 'set', n .. string.rep('x', 4000)) end";
    assert_eq!(client.ask(&script(fill)), "$-1");
    // Each rollback below needs memory to replay this entry.
    let long = "redis.call('SET', 'long', string.rep('x', 14e6)) redis.call('DEL', 'long')";
    assert_eq!(client.ask(&script(long)), "$-1");
    assert_eq!(client.ask("SETRANGE text 4000000 x"), ":4000001");
    members
        .iter()
        .for_each(|(member, address)| limit_memory(member, address, 100));

    let unions = String::from_iter((0..200).map(|n| format!(" 3 SUNIONSTORE copy{n} set")));
    for request in [
        format!("OUTLIVE.EXEC 0{unions}"),
        format!("MGET{}", " text".repeat(100)),
        script("for n = 1, 1000 do redis.call('COPY', 'text', 'copy' .. n) end"),
        script("local all = {} for n = 1, 100 do all[n] = string.rep('x', 2^20) .. n end"),
    ] {
        let reply = client.ask(&request);
        assert!(
            reply.starts_with("-OOM this member"),
            "{request:.60}: {reply:.200}"
        );
        assert_eq!(client.ask("DBSIZE"), ":2");
    }

    // Ordinary writes end at the reserve, and go on after a deletion.
    let push = script("return redis.call('RPUSH', 'list', string.rep('x', 100000))");
    eventually(|| client.ask(&push) == ":1");
    let mut pushed = 1;
    eventually(|| {
        let accepted = (0..2000).find(|_| client.ask(&push).starts_with("-OOM this member"));
        pushed += accepted.unwrap();
        world.run(&["status"]).text().contains("nearly used up")
    });
    assert!(pushed > 100, "{pushed}");
    let [(primary, _), _backup] = members;
    primary.kill();
    assert_eq!(client.ask("LLEN list"), format!(":{pushed}"));
    assert_eq!(client.ask("DEL list"), ":1");
    eventually(|| client.ask("SUNIONSTORE copy set") == ":500");
}
