//! Several managers of the same units: one is active, and the others are standbys.

use std::cell::OnceCell;
use std::io::{Read, Write};
use std::net::{SocketAddrV4, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;

use outlive::{BackupOptions, Context, Error, OpenOptions, Session, TakeoverOptions};
use outlive_chaos::lab::{Lab, Link};
use outlive_server::health::Kind;

use crate::health::{await_ok, await_problem};
use crate::support::site::{Site, eventually, vacant};
use crate::support::{Process, World, scrape};

/// Waits until a manager is active.
const CREATE: [&str; 7] = [
    "region",
    "create",
    "orders",
    "--size",
    "1MiB",
    "--retry-for",
    "60s",
];

/// Three units, and a manager on each host.
struct Managers {
    site: Site,
    addresses: Vec<SocketAddrV4>,
    running: Vec<Option<Process>>,
    /// Where each manager has served metrics since its start.
    metrics: [OnceCell<serde_json::Value>; 3],
    units: Vec<Process>,
}

impl Managers {
    fn start() -> Self {
        let site = Site::new(3);
        let addresses = (1..=3).map(vacant).collect();
        let mut managers = Self {
            site,
            addresses,
            running: vec![None, None, None],
            metrics: Default::default(),
            units: Vec::new(),
        };
        managers.start_on(0);
        // It makes the folders that the units need, and that the other managers get a copy of.
        managers.units = (0..3).map(|host| managers.site.unit(host)).collect();
        managers.await_event(0, "ready");
        for host in 1..3 {
            let copied = Command::new("cp")
                .arg("-r")
                .args([managers.trust(0), managers.trust(host)])
                .status();
            assert!(copied.unwrap().success());
            managers.start_on(host);
        }
        managers
    }

    fn trust(&self, host: usize) -> std::path::PathBuf {
        let name = if host == 0 {
            "trust".to_owned()
        } else {
            format!("trust-{host}")
        };
        self.site.world.path(&name)
    }

    /// Starts a host's manager, which begins as a standby.
    fn start_on(&mut self, host: usize) {
        let control = self.addresses[host].to_string();
        let mut command = self.site.world.command([
            "manager",
            "--json",
            "--control",
            &control,
            "--metrics",
            "127.0.0.1:0",
        ]);
        command.arg("--trust").arg(self.trust(host));
        for address in &self.addresses {
            command.args(["--manager", &address.to_string()]);
        }
        for unit in &self.site.hosts {
            command.args(["--unit", &unit.to_string()]);
        }
        self.running[host] = Some(Process::start(command));
        self.metrics[host].take();
        self.await_event(host, "standing_by");
    }

    fn await_event(&self, host: usize, event: &str) {
        let manager = self.running[host].as_ref().unwrap();
        let mut told = manager.json_line();
        // Managers that take over at the same moment can be in each other's way. They then return
        // to standby before one of them succeeds.
        while event == "ready" && told["event"] == "standing_by" {
            told = manager.json_line();
        }
        assert_eq!(told["event"], event, "host {host}");
        // The system chooses the port, so a second bind would get another one.
        let first = self.metrics[host].get_or_init(|| told["metrics"].clone());
        assert_eq!(told["metrics"], *first, "the metrics have moved");
        let active = format!("\noutlive_manager_at_work {}\n", u8::from(event == "ready"));
        assert!(scrape(&told).contains(&active), "{}", scrape(&told));
    }

    /// The host whose manager is active: the only one that listens for clients. A standby closes
    /// the connection without an answer, and the active manager sends a TLS alert.
    fn active(&self) -> Option<usize> {
        let listens = |host: &usize| {
            TcpStream::connect(self.addresses[*host]).is_ok_and(|mut stream| {
                stream.write_all(b"not a TLS record").is_ok() && stream.read_exact(&mut [0]).is_ok()
            })
        };
        let listening: Vec<_> = (0..3).filter(listens).collect();
        match listening[..] {
            [only] => Some(only),
            _ => None,
        }
    }

    /// Waits until the status gives this text as the role of a host's manager, or as a reason.
    fn await_said(&self, host: usize, text: &str) {
        await_said(&self.addresses[host].to_string(), text, || {
            self.site.world.json(&["status", "--retry-for", "60s"]).remove(0)
        });
    }

    fn await_change_from(&self, before: usize) -> usize {
        eventually(|| self.active().is_some_and(|host| host != before));
        self.active().unwrap()
    }
}

fn await_said(address: &str, text: &str, status: impl Fn() -> serde_json::Value) {
    eventually(|| {
        let status = status();
        let mut managers = status["managers"].as_array().unwrap().iter();
        managers.any(|it| {
            let why = it["why"].as_str().unwrap_or_default();
            it["address"] == address && (it["role"] == text || it["role"] == "unfit" && why.contains(text))
        })
    });
}

#[test]
fn a_standby_holds_its_port_and_is_unfit_while_it_could_not_use_its_trust_folder() {
    let mut managers = Managers::start();
    managers.running[2].take().unwrap().kill();
    managers.await_said(1, "standby");
    assert!(TcpListener::bind(managers.addresses[1]).is_err());
    let (trust, aside) = (managers.trust(1), managers.site.world.path("aside"));
    for file in ["server.pem", "authority.key.pem"] {
        std::fs::rename(trust.join(file), &aside).unwrap();
        managers.await_said(1, file);
        await_problem(&managers.site.world, Kind::NoStandby);
        std::fs::rename(&aside, trust.join(file)).unwrap();
        managers.await_said(1, "standby");
    }
    replace_certificate(&managers, 1);
    managers.await_said(1, "would not trust its server.pem");
}

/// Gives a manager a server certificate of another authority.
fn replace_certificate(managers: &Managers, host: usize) {
    let (foreign, hosts) = (
        managers.site.world.path("foreign"),
        [managers.addresses[host].ip().to_string()],
    );
    outlive_identity::Folder::prepare(&foreign, &[outlive_identity::Party::Server], &hosts).unwrap();
    for file in ["server.pem", "server.key.pem"] {
        std::fs::rename(foreign.join(file), managers.trust(host).join(file)).unwrap();
    }
}

#[test]
fn an_active_manager_that_no_client_trusts_gives_way() {
    let managers = Managers::start();
    replace_certificate(&managers, 0);
    managers.await_event(0, "standing_by");
    managers.await_said(0, "would not trust its server.pem");
}

#[test]
fn a_session_learns_the_managers_that_its_context_file_lacks() {
    let mut managers = Managers::start();
    let (world, partial) = (&managers.site.world, managers.site.world.path("partial.json"));
    let note = "names only 1 of the 3 managers";
    let context = Context::load(&world.path("context.json")).unwrap();
    let context = context.with_other_managers(Vec::new());
    context.save(&partial).unwrap();
    assert!(!world.run(&["status"]).text().contains(note));
    assert!(
        world
            .run(&["status", "--context", partial.to_str().unwrap()])
            .text()
            .contains(note)
    );
    let session = Session::connect(&context).unwrap();
    managers.running[0].take().unwrap().kill();
    eventually(|| session.status().is_ok());
}

/// The unit's data port has an address of its own, so that a host can be cut off from just that.
#[test]
fn a_manager_that_lacks_a_data_port_gives_way_and_a_standby_that_is_not_reached_is_unfit() {
    const UNIT: usize = 0;
    const DATA: usize = 3;
    let lab = match Lab::new(4, 1) {
        Ok(lab) => lab,
        Err(error) => return eprintln!("SKIPPED: hosts of their own: {error}"),
    };
    let world = World::new();
    let program = Path::new(env!("CARGO_BIN_EXE_outlive"));
    let address = |host: usize, port: u16| format!("{}:{port}", lab.hosts()[host].address());
    let command = |host: usize, arguments: &[&str]| world.on(lab.hosts()[host].command(program), arguments);
    let (admin, data, advertised) = (address(UNIT, 7782), address(UNIT, 7781), address(DATA, 7781));
    let listener = lab.hosts()[DATA].run(|| TcpListener::bind(&advertised).unwrap());
    let managers = [1, 2].map(|host| address(host, 7780));
    let manager = |host: usize| {
        let mut command = command(host, &["manager", "--json", "--control", &managers[host - 1]]);
        command
            .args(["--unit", &admin, "--trust"])
            .arg(world.path("trust"));
        command.args(managers.iter().flat_map(|manager| ["--manager", manager]));
        let manager = Process::start(command);
        assert_eq!(manager.json_line()["event"], "standing_by");
        manager
    };
    let first = manager(1);
    let mut unit = command(UNIT, &["unit", "--json", "--admin", &admin, "--data", &data]);
    let media = format!("file:{},size=16MiB", world.medium().display());
    unit.args(["--advertise-data", &advertised, "--media", &media, "--trust"])
        .arg(world.path("trust"));
    let unit = Process::start(unit);
    unit.json_line();
    let status = || {
        let output = command(UNIT, &["status", "--json", "--retry-for", "60s"])
            .output()
            .unwrap();
        serde_json::from_slice(&output.stdout).unwrap()
    };
    let cut = |a: usize, b: usize| {
        lab.set_links(|from, to| Link {
            cut: [(a, b), (b, a)].contains(&(from, to)),
            ..Link::default()
        });
    };
    // It ends with the test's process.
    lab.hosts()[UNIT].run(|| drop(std::thread::spawn(move || forward(&listener, &data))));
    assert_eq!(first.json_line()["event"], "ready");
    let second = manager(2);
    await_said(&managers[1], "standby", status);

    cut(1, 2);
    await_said(&managers[1], "the active manager does not reach it", status);
    cut(2, DATA);
    await_said(&managers[1], "its data port", status);
    cut(1, DATA);
    assert_eq!(first.json_line()["event"], "standing_by");
    assert_eq!(second.json_line()["event"], "ready");
    await_said(&managers[0], "its data port", status);
}

/// Passes each connection on to `target`.
fn forward(listener: &TcpListener, target: &str) {
    for client in listener.incoming().flatten() {
        let Ok(server) = TcpStream::connect(target) else {
            continue;
        };
        let there = (client.try_clone().unwrap(), server.try_clone().unwrap());
        for (mut from, mut to) in [there, (server, client)] {
            std::thread::spawn(move || {
                let _ = std::io::copy(&mut from, &mut to);
                let _ = to.shutdown(std::net::Shutdown::Both);
            });
        }
    }
}

#[test]
fn another_manager_takes_the_place_of_one_that_is_gone() {
    let mut managers = Managers::start();
    assert_eq!(managers.active(), Some(0));
    managers
        .site
        .world
        .ok(&["region", "create", "first", "--size", "1MiB", "--copies", "2"]);
    let mut before = 0;
    for region in ["second", "third"] {
        managers.running[before].take().unwrap().kill();
        let create = ["region", "create", region, "--size", "1MiB", "--retry-for", "60s"];
        managers.site.world.ok(&create);
        let now = managers.await_change_from(before);
        managers.await_event(now, "ready");
        // The previous manager comes back as a standby.
        managers.start_on(before);
        assert_eq!(managers.active(), Some(now));
        before = now;
    }
    let regions = managers.site.world.json(&["region", "ls"]).remove(0);
    assert_eq!(regions.as_array().unwrap().len(), 3);
}

#[test]
fn regions_are_opened_and_created_while_the_host_of_the_active_manager_is_silent() {
    let managers = Managers::start();
    let world = &managers.site.world;
    world.ok(&CREATE);
    world.ok_with_input(&["save", "orders"], b"kept");
    let host = [managers.running[0].as_ref().unwrap(), &managers.units[0]];
    host.iter().for_each(|process| process.stop());
    assert_eq!(world.ok(&["load", "orders", "--retry-for", "60s"]), b"kept");
    world.ok(&["region", "create", "new", "--size", "1MiB", "--retry-for", "60s"]);
    let saved = world.json_with_input(&["save", "new", "--copies", "2", "--retry-for", "60s"], b"new");
    assert_eq!(saved[0]["copies"], 2);
    assert!(!managers.site.status().starts_with("ok "));
    host[1].signal(rustix::process::Signal::CONT);
    // The new region is not in use, and still gets its third member.
    eventually(|| managers.site.status().starts_with("ok "));
    managers.units[1].stop();
    assert_eq!(world.ok(&["load", "new", "--retry-for", "60s"]), b"new");
}

#[test]
fn the_status_lists_the_managers_and_is_ok_only_with_a_standby() {
    let mut managers = Managers::start();
    let roles = |managers: &Managers| {
        let status = managers.site.world.json(&["status"]).remove(0);
        let listed = status["managers"].as_array().unwrap();
        let role = |address: &SocketAddrV4| {
            let manager = listed.iter().find(|it| it["address"] == address.to_string());
            manager.unwrap()["role"].as_str().unwrap().to_owned()
        };
        managers.addresses.iter().map(role).collect::<Vec<_>>()
    };
    eventually(|| roles(&managers) == ["active", "standby", "standby"]);
    managers.running[1].take().unwrap().kill();
    eventually(|| roles(&managers) == ["active", "missing", "standby"]);
    await_ok(&managers.site.world);
    managers.running[2].take().unwrap().kill();
    await_problem(&managers.site.world, Kind::NoStandby);
    assert!(managers.site.status().starts_with("NO STANDBY "));
    managers.start_on(1);
    await_ok(&managers.site.world);
    managers.running[0].take().unwrap().kill();
    managers.site.world.ok(&CREATE);
    eventually(|| roles(&managers) == ["missing", "active", "missing"]);
}

/// As after a partition: the units have another manager before the active one notices.
#[test]
fn a_manager_that_was_replaced_while_it_was_paused_becomes_a_standby() {
    let managers = Managers::start();
    let old = managers.running[0].as_ref().unwrap();
    old.stop();
    // The units notice a silent host by its connection.
    managers.site.world.ok(&CREATE);
    old.signal(rustix::process::Signal::CONT);
    managers.await_event(0, "standing_by");
    managers.await_change_from(0);
    assert!(Path::new(&managers.site.world.path("context.json")).exists());
    managers.site.world.ok(&["region", "show", "orders"]);
}

/// Clients still reach the old manager, which cannot learn from the unit that it was replaced.
#[test]
fn a_manager_that_only_its_clients_reach_makes_way() {
    with_the_active_manager_cut_off(false);
}

/// Nor can it see its successor. A session that is connected to it, and a new one, both move on.
#[test]
fn clients_leave_a_manager_that_is_cut_off_from_units_and_managers() {
    with_the_active_manager_cut_off(true);
}

fn with_the_active_manager_cut_off(from_its_successor: bool) {
    const UNIT: usize = 0;
    const CLIENT: usize = 3;
    let lab = match Lab::new(4, 1) {
        Ok(lab) => lab,
        Err(error) => return eprintln!("SKIPPED: hosts of their own: {error}"),
    };
    let world = World::new();
    let program = Path::new(env!("CARGO_BIN_EXE_outlive"));
    let address = |host: usize, port: u16| format!("{}:{port}", lab.hosts()[host].address());
    let command = |host: usize, arguments: &[&str]| world.on(lab.hosts()[host].command(program), arguments);
    let admin = address(UNIT, 7782);
    let managers = [1, 2].map(|host| address(host, 7780));
    let manager = |host: usize| {
        let mut command = command(host, &["manager", "--json", "--control", &managers[host - 1]]);
        command
            .args(["--unit", &admin, "--trust"])
            .arg(world.path("trust"));
        command.args(managers.iter().flat_map(|manager| ["--manager", manager]));
        let manager = Process::start(command);
        assert_eq!(manager.json_line()["event"], "standing_by");
        manager
    };
    let first = manager(1);
    let mut unit = command(
        UNIT,
        &[
            "unit",
            "--json",
            "--admin",
            &admin,
            "--data",
            &address(UNIT, 7781),
        ],
    );
    let media = format!("file:{},size=16MiB", world.medium().display());
    unit.args(["--media", &media, "--trust"]).arg(world.path("trust"));
    let _unit = Process::start(unit);
    assert_eq!(first.json_line()["event"], "ready");
    let second = manager(2);

    let connect = || Session::connect(&Context::load(&world.path("context.json")).unwrap()).unwrap();
    let session = lab.hosts()[CLIENT].run(connect);
    session.status().unwrap();

    let is_lost = |host: usize| host == UNIT || (from_its_successor && host == 2);
    lab.set_links(|from, to| Link {
        cut: (from == 1 && is_lost(to)) || (to == 1 && is_lost(from)),
        ..Link::default()
    });
    let created = command(CLIENT, &CREATE).output().unwrap();
    assert!(
        created.status.success(),
        "{}",
        String::from_utf8_lossy(&created.stderr)
    );
    assert_eq!(second.json_line()["event"], "ready");
    eventually(|| session.status().is_ok_and(|status| status.regions.len() == 1));
    if !from_its_successor {
        assert_eq!(first.json_line()["event"], "standing_by");
    }
}

/// A takeover that fails gives up the connections that the backup has read over.
#[test]
fn without_a_manager_the_loser_of_a_race_reads_a_mirrored_region_again_and_takes_it_over() {
    let site = Site::new(3);
    let (mut units, manager) = site.start();
    site.world.ok(&[&CREATE[..], &["--copies=2"]].concat());
    let context = Context::load(&site.world.path("context.json")).unwrap();
    let session = Session::connect(&context).unwrap();
    let _old = session.primary("orders", &OpenOptions::default()).unwrap();
    site.await_whole("orders");
    // First, so that the backups need the tickets of both other units.
    let lost = site.host_of("orders", true);
    units.remove(lost).kill();
    let [(mut winner, wins), (mut loser, loses)] = ["winner", "loser"].map(|owner| {
        let takeover = TakeoverOptions::owner(owner);
        let options = BackupOptions {
            stand_by: Some(takeover.open.clone()),
            ..BackupOptions::default()
        };
        let backup = session.backup_with("orders", &options).unwrap();
        eventually(|| backup.stands_by());
        (backup, takeover)
    });
    manager.kill();
    let won = winner.takeover(&wins).unwrap().primary;
    let lost = loser.takeover(&loses).err();
    assert!(
        matches!(lost, Some(Error::LostRace { generation: 2, .. })),
        "{lost:?}"
    );
    won.append(b"won").unwrap().wait().unwrap();
    assert_eq!(loser.read_new().unwrap().sets[0].bytes, b"won");
    let taken = loser.takeover(&loses).unwrap();
    assert_eq!(taken.certificate.generation, 3);
    taken.primary.append(b"next").unwrap().wait().unwrap();
}

#[test]
fn a_takeover_that_no_manager_has_seen_is_not_taken_for_an_older_medium() {
    let site = Site::new(3);
    let (_units, manager) = site.start();
    let member = || {
        let member = Process::start(site.world.member("8MiB"));
        let address = member.member_address();
        (member, redis::Client::open(format!("redis://{address}")).unwrap())
    };
    let (primary, _) = member();
    primary.await_role("primary");
    let (backup, mut at_backup) = member();
    backup.await_role("backup");
    eventually(|| site.is_whole("cache") && site.status().starts_with("ok "));
    manager.kill();
    primary.kill();
    backup.await_role("primary");
    assert_eq!(redis::cmd("INCR").arg("count").query(&mut at_backup), Ok(1));
    backup.kill();
    // A member records this with its next report, which no manager has received here.
    let mut files = std::fs::read_dir(site.world.path("context.json.pairs")).unwrap();
    let file = files.find_map(|file| {
        Some(file.unwrap().path()).filter(|file| file.extension().is_some_and(|it| it == "json"))
    });
    let file = file.unwrap();
    let mut remembered: serde_json::Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
    remembered["generation"] = 2.into();
    std::fs::write(file, remembered.to_string()).unwrap();

    let _manager = site.manager();
    let (again, mut at_again) = member();
    again.await_role("primary");
    assert_eq!(redis::cmd("INCR").arg("count").query(&mut at_again), Ok(2));
}
