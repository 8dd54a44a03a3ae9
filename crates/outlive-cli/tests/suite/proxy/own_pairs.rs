//! A user's own service. The test plays its members with the library, so that it decides when each
//! one takes over and becomes ready. A former primary keeps its connections open, as a silent host
//! does.

use std::process::Command;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use outlive::membership::{MemberOrders, Membership, Profile, Reporter, Standing};
use outlive::status::{MemberKind, MemberState};
use outlive::{Backup, BackupOptions, Context, OpenOptions, Primary, Session, TakeoverOptions};
use rustix::process::Signal;

use super::{Client, Echo, Proxy};
use crate::detach::Background;
use crate::pods::probe;
use crate::support::World;
use crate::support::site::{Site, eventually};

const NAME: &str = "orders";

pub(super) struct Member {
    echo: Echo,
    session: Session,
    options: OpenOptions,
    standing: Arc<Mutex<Standing>>,
    _reporter: Reporter,
}

struct Reported(Arc<Mutex<Standing>>);

impl outlive::membership::Member for Reported {
    fn standing(&mut self, _is_last: bool) -> Option<Standing> {
        Some(self.0.lock().unwrap().clone())
    }

    fn obey(&mut self, _orders: &MemberOrders) {}
}

impl Member {
    fn start(world: &World, name: &'static str) -> Self {
        let echo = Echo::start(name);
        Self::advertising(world, &echo.address.to_string(), echo)
    }

    pub(super) fn advertising(world: &World, address: &str, echo: Echo) -> Self {
        let context = Context::discover(Some(&world.path("context.json"))).unwrap();
        let session = Session::connect(&context).unwrap();
        let standing = Arc::new(Mutex::new(Standing::new(MemberState::Starting, 0)));
        let profile = Profile::new(NAME, address, MemberKind::Service);
        let (membership, reported) = (Membership::new(Duration::ZERO), Reported(Arc::clone(&standing)));
        let reporter = Reporter::start(&session, profile, &membership, reported).unwrap();
        eventually(|| {
            let pairs = session.status().unwrap().pairs;
            pairs
                .iter()
                .flat_map(|pair| &pair.others)
                .any(|it| it.address == address)
        });
        Self {
            echo,
            session,
            options: OpenOptions {
                owner: address.to_owned(),
                ..OpenOptions::default()
            },
            standing,
            _reporter: reporter,
        }
    }

    fn own(&self) -> Primary {
        let options = OpenOptions {
            take_over: true,
            ..self.options.clone()
        };
        self.session.primary(NAME, &options).unwrap()
    }

    fn report(&self, state: MemberState, region: &Primary) {
        *self.standing.lock().unwrap() = Standing::new(state, region.generation());
    }

    fn serve(&self) -> Primary {
        let region = self.own();
        self.report(MemberState::Primary, &region);
        region
    }

    /// Returns when it could take over without a manager.
    fn stand_by(&self) -> Backup {
        let options = BackupOptions {
            stand_by: Some(self.options.clone()),
            retry_for: Some(super::PATIENCE),
            ..BackupOptions::default()
        };
        let backup = self.session.backup_with(NAME, &options).unwrap();
        eventually(|| backup.stands_by());
        backup
    }
}

#[test]
fn clients_follow_a_new_member_and_wait_until_it_is_ready() {
    let world = World::new();
    let (_server, health) = (world.serve(), world.kept_address());
    world.create_small(NAME);
    let a = Member::start(&world, "a");
    let _first = a.serve();
    let proxy = Proxy::start(&world, NAME, &["--health", &health]);
    assert_eq!(proxy.listening["kind"], "service");
    let mut old = Client::of(proxy.address());
    assert_eq!(old.ask("one"), "a one");
    eventually(|| probe(&health, "/primary").unwrap().0 == 200);

    let b = Member::start(&world, "b");
    let second = b.own();
    old.await_reset();
    let mut new = Client::of(proxy.address());
    new.say("two").unwrap();
    // Twice the time after which a proxy without a manager lets its clients through.
    assert!(b.echo.heard.recv_timeout(Duration::from_secs(1)).is_err());
    assert_eq!(
        ["/ready", "/primary"].map(|path| probe(&health, path).unwrap().0),
        [200, 503]
    );
    b.report(MemberState::Primary, &second);
    assert_eq!(new.hear().unwrap(), "b two");
    let figures = [
        "clients",
        "connections_total",
        "primary_changes_total",
        "has_primary",
    ];
    eventually(|| figures.map(|name| proxy.metric(name)) == [1, 2, 1, 1].map(Some));
}

#[test]
fn a_takeover_is_followed_without_a_manager_and_without_a_mirror() {
    for lost in [None, Some(0), Some(1)] {
        let site = Site::new(3);
        let (world, (units, manager)) = (&site.world, site.start());
        world.ok(&[
            "region",
            "create",
            NAME,
            "--size",
            "8MiB",
            "--copies",
            "2",
            "--retry-for",
            "50s",
        ]);
        let [a, b] = ["a", "b"].map(|name| Member::start(world, name));
        let first = a.serve();
        first.save(&b"state"[..]).unwrap().wait().unwrap();
        site.await_whole(NAME);
        let mut backup = b.stand_by();
        backup.read_all().unwrap();
        // Its first tickets leave out a unit that answers late.
        eventually(|| backup.await_failure(Duration::ZERO).is_ok() && backup.incarnations().count() == 3);
        let proxy = Proxy::start(world, NAME, &[]);
        let mut old = Client::of(proxy.address());
        assert_eq!(old.ask("one"), "a one");
        eventually(|| {
            let connections = a.session.address_context(NAME).unwrap().connections;
            connections.iter().filter(|it| it.identity == "proxy").count() >= 2
        });

        let mirrors = site.hosts_of(NAME, false);
        manager.stop();
        lost.into_iter()
            .for_each(|mirror: usize| units[mirrors[mirror]].stop());
        assert_eq!(old.ask("two"), "a two");
        let options = TakeoverOptions {
            open: b.options.clone(),
            ..TakeoverOptions::default()
        };
        let _second = backup.takeover(&options).unwrap();
        old.await_reset();
        assert_eq!(Client::of(proxy.address()).ask("three"), "b three", "{lost:?}");
        // So that the members can end.
        units
            .iter()
            .chain([&manager])
            .for_each(|it| it.signal(Signal::CONT));
    }
}

#[test]
fn a_region_that_is_created_again_is_followed() {
    let world = World::new();
    let _server = world.serve();
    world.create_small(NAME);
    let [a, b] = ["a", "b"].map(|name| Member::start(&world, name));
    a.own().close().unwrap();
    let first = a.serve();
    let proxy = Proxy::start(&world, NAME, &[]);
    let mut old = Client::of(proxy.address());
    assert_eq!(old.ask("one"), "a one");
    first.close().unwrap();
    old.await_reset();
    a.session.delete(NAME).unwrap();
    world.ok(&["region", "create", NAME, "--size", "8MiB", "--reader", "proxy"]);
    let _second = b.serve();
    assert_eq!(Client::of(proxy.address()).ask("two"), "b two");
}

#[test]
fn a_client_of_another_host_does_not_look_local() {
    let in_own_network = || {
        let set_up = "ip link set lo up && ip address add 10.77.9.1/32 dev lo";
        let is_set_up = nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).is_ok()
            && Command::new("sh")
                .args(["-c", set_up])
                .status()
                .is_ok_and(|it| it.success());
        if !is_set_up {
            return eprintln!("SKIPPED: it needs `ip` and a network namespace");
        }
        let world = World::new();
        let _server = world.serve();
        world.create_small(NAME);
        let a = Member::start(&world, "a");
        let _region = a.serve();
        let proxy = Proxy::start(&world, NAME, &["--listen", "10.77.9.1:0", "--insecure"]);
        assert_eq!(Client::of(proxy.address()).ask("one"), "a one");
        assert_eq!(a.echo.next().1.ip().to_string(), "10.77.9.1");
    };
    thread::spawn(in_own_network).join().unwrap();
}

#[test]
fn a_detached_proxy_serves_until_it_is_signalled() {
    let world = World::new();
    let (_server, address) = (world.serve(), world.kept_address());
    world.create_small(NAME);
    let a = Member::start(&world, "a");
    let _region = a.serve();
    let start = ["proxy", NAME, "--listen", &address, "--detach"];
    let said = String::from_utf8(world.ok(&start)).unwrap();
    let background = Background::of(&said);
    assert_eq!(Client::of(&address).ask("one"), "a one");
    world.fails(&start, 1, "another process listens there");
    let log = said.trim_end().rsplit(' ').next().unwrap();
    eventually(|| std::fs::read_to_string(log).unwrap().contains(&a.options.owner));
    background.end(Signal::TERM);
    assert!(std::net::TcpStream::connect(&address).is_err());
}
