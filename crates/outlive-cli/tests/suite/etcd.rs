//! Three units, and managers that a real etcd elects.

use std::net::SocketAddrV4;
use std::time::{Duration, Instant, SystemTime};

use outlive_chaos::etcd::Etcd;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use redis::Commands;

use crate::support::site::{Site, eventually, vacant};
use crate::support::{Process, scrape};

const USAGE: i32 = 2;
const UNREACHABLE: i32 = 10;

/// A site whose managers have one trust folder.
struct Elected {
    site: Site,
    managers: [SocketAddrV4; 2],
    /// How they reach etcd.
    etcd: Vec<String>,
}

impl Elected {
    fn new(etcd: &[&str]) -> Self {
        Self {
            site: Site::new(3),
            managers: [1, 2].map(vacant),
            etcd: etcd.iter().map(|&argument| argument.to_owned()).collect(),
        }
    }

    /// The site's first start: its units, and its first manager.
    fn start(&self) -> (Vec<Process>, Process) {
        let named = (0..3).flat_map(|host| ["--unit".to_owned(), self.site.address(host)]);
        let manager = self.manager(0, named);
        let units = (0..3).map(|host| self.site.unit(host)).collect();
        await_ready(&manager);
        (units, manager)
    }

    fn manager(&self, number: usize, more: impl IntoIterator<Item = String>) -> Process {
        let control = self.managers[number].to_string();
        let world = &self.site.world;
        let mut command = world.command(["manager", "--json", "--control", &control]);
        command
            .args(["--metrics", "127.0.0.1:0"])
            .args(&self.etcd)
            .args(more);
        for manager in self.managers {
            command.args(["--manager", &manager.to_string()]);
        }
        command.arg("--trust").arg(world.path("trust"));
        let manager = Process::start(command);
        assert_eq!(manager.json_line()["event"], "standing_by");
        manager
    }

    fn create(&self, region: &str) {
        let create = ["region", "create", region, "--size", "8MiB", "--copies", "2"];
        self.site
            .world
            .ok(&[&create[..], &["--retry-for", "60s"]].concat());
    }
}

fn await_ready(manager: &Process) -> serde_json::Value {
    let mut events = std::iter::repeat_with(|| manager.json_line());
    events.find(|event| event["event"] == "ready").unwrap()
}

#[test]
fn etcd_elects_the_managers_and_names_their_units_while_most_of_its_members_live() {
    let Some(mut etcd) = Etcd::start_or_skip(3) else {
        return;
    };
    let elected = Elected::new(&["--etcd", &etcd.endpoints().join(",")]);
    let world = &elected.site.world;
    let (_units, first) = elected.start();
    let second = elected.manager(1, []);
    elected.create("one");
    // The member that both managers ask first.
    etcd.pause(0);
    first.kill();
    elected.create("two");
    let ready = await_ready(&second);
    assert_eq!(ready["units"].as_array().unwrap().len(), 3);

    eventually(|| {
        elected
            .site
            .status()
            .contains(&format!("stops etcd: no answer from {}\n", etcd.endpoints()[0]))
    });
    etcd.kill(1);
    eventually(|| elected.site.status().contains("ETCD AWAY "));
    assert!(scrape(&ready).contains("\noutlive_etcd_reachable 0\n"));
    world.ok_with_input(&["append", "one"], b"goes on");
    let create = ["region", "create", "three", "--size", "1MiB", "--retry-for", "0s"];
    world.fails(&create, UNREACHABLE, "the etcd of the manager");
    etcd.kill(0);
    etcd.start_all();
    elected.create("three");
    eventually(|| !elected.site.status().contains("ETCD AWAY "));
}

/// `OUTLIVE_AWAY_SECONDS=3600` makes it an hour.
#[test]
fn a_pair_commits_and_takes_over_while_etcd_and_all_managers_are_unreachable() {
    let away = std::env::var("OUTLIVE_AWAY_SECONDS").map_or(3, |seconds| seconds.parse().unwrap());
    let Some(mut etcd) = Etcd::start_or_skip(3) else {
        return;
    };
    let elected = Elected::new(&["--etcd", &etcd.endpoints().join(",")]);
    let (_units, manager) = elected.start();
    let standby = elected.manager(1, []);
    elected.create("cache");
    let member = |role| {
        let member = Process::start(elected.site.world.member("8MiB"));
        let address = member.member_address();
        member.await_role(role);
        (member, redis::Client::open(format!("redis://{address}")).unwrap())
    };
    let ((primary, at_primary), (backup, at_backup)) = (member("primary"), member("backup"));
    eventually(|| elected.site.is_whole("cache") && elected.site.status().starts_with("ok "));
    etcd.destroy();
    standby.kill();
    manager.kill();

    let (mut client, began) = (at_primary.get_connection().unwrap(), Instant::now());
    let mut acknowledged = 0_u64;
    while began.elapsed() < Duration::from_secs(away) {
        acknowledged += 1;
        assert_eq!(client.incr("count", 1), Ok(acknowledged));
        // The pace of the load, which leaves the machine to other tests.
        std::thread::sleep(Duration::from_millis(10));
    }
    primary.kill();
    backup.await_role("primary");
    let mut client = at_backup.get_connection().unwrap();
    assert_eq!(client.incr("count", 1), Ok(acknowledged + 1));
    println!("{acknowledged} commits in {away} s, then a takeover");
}

#[test]
fn a_manager_and_etcd_know_each_other_by_certificates() {
    let Some(mut etcd) = Etcd::start_or_skip(1) else {
        return;
    };
    let url = etcd.endpoints().remove(0).replace("http:", "https:");
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str, pem: String| {
        let path = folder.path().join(name);
        std::fs::write(&path, pem).unwrap();
        path.display().to_string()
    };
    let mut authority = CertificateParams::default();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    authority
        .distinguished_name
        .push(rcgen::DnType::CommonName, "authority");
    let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate().unwrap()).unwrap();
    let host = url["https://".len()..].split(':').next().unwrap().to_owned();
    let key = KeyPair::generate().unwrap();
    let mut wanted = CertificateParams::new([host]).unwrap();
    wanted.not_after = (SystemTime::now() + Duration::from_secs(24 * 3600)).into();
    let signed = wanted.signed_by(&key, &authority);
    let (ca, certificate) = (
        file("ca.pem", authority.pem()),
        file("own.pem", signed.unwrap().pem()),
    );
    let key = file("key.pem", key.serialize_pem());
    etcd.destroy();
    etcd.start_with(&[
        format!("--listen-client-urls={url}"),
        format!("--advertise-client-urls={url}"),
        format!("--cert-file={certificate}"),
        format!("--key-file={key}"),
        format!("--trusted-ca-file={ca}"),
        "--client-cert-auth".to_owned(),
    ]);
    let tls = [
        "--etcd-ca",
        &ca,
        "--etcd-certificate",
        &certificate,
        "--etcd-key",
        &key,
    ];
    let elected = Elected::new(&[&["--etcd", &url], &tls[..]].concat());
    let _running = elected.start();
    elected.create("orders");
    let _standby = elected.manager(1, []);
    for holder in [
        "the manager's --etcd-certificate expires",
        "certificate from etcd at https://",
        "a certificate of the standby manager",
    ] {
        eventually(|| elected.site.status().contains(holder));
    }
    let is_refused = || elected.site.status().contains("etcd takes no new connection");
    eventually(|| !is_refused());
    // etcd reads it at each handshake, and open connections go on.
    wanted.not_after = (SystemTime::now() - Duration::from_secs(1)).into();
    let key = KeyPair::from_pem(&std::fs::read_to_string(&key).unwrap()).unwrap();
    file("own.pem", wanted.signed_by(&key, &authority).unwrap().pem());
    eventually(is_refused);
}

#[test]
fn a_first_start_without_units_says_what_is_missing() {
    let Some(etcd) = Etcd::start_or_skip(1) else {
        return;
    };
    let world = Site::new(1).world;
    let (url, trust) = (
        etcd.endpoints().remove(0),
        world.path("trust").display().to_string(),
    );
    let manager = [
        "manager",
        "--control",
        "127.0.0.1:0",
        "--trust",
        &trust,
        "--etcd",
        &url,
    ];
    let ended = world.run(&manager);
    assert_eq!(ended.code, USAGE, "{}", ended.stderr);
    assert!(ended.stderr.contains("name them with --unit"), "{}", ended.stderr);
}

#[test]
fn the_status_names_what_is_wrong_with_the_members_that_managers_name() {
    let Some(etcd) = Etcd::start_or_skip(4) else {
        return;
    };
    let mut elected = Elected::new(&["--etcd", &etcd.endpoints()[..3].join(",")]);
    let _running = elected.start();
    // Three of four are a bare majority, and nothing is known of the fourth.
    eventually(|| elected.site.status().contains(" (not in --etcd)\n"));
    elected.etcd[1].clone_from(&etcd.endpoints()[0]);
    let _standby = elected.manager(1, []);
    eventually(|| {
        elected
            .site
            .status()
            .contains("names only one of etcd's 4 members")
    });
}

#[test]
fn members_of_different_clusters_are_no_cluster() {
    let [Some(one), Some(other)] = [1, 1].map(Etcd::start_or_skip) else {
        return;
    };
    let elected = Elected::new(&["--etcd", &[one.endpoints(), other.endpoints()].concat().join(",")]);
    let _running = elected.start();
    eventually(|| elected.site.status().contains("members of different clusters"));
    let create = ["region", "create", "one", "--size", "1MiB", "--retry-for", "0s"];
    elected
        .site
        .world
        .fails(&create, UNREACHABLE, "--initial-cluster");
}

#[test]
fn one_address_of_several_members_is_not_ok() {
    let Some(etcd) = Etcd::start_or_skip(3) else {
        return;
    };
    let elected = Elected::new(&["--etcd", &etcd.endpoints()[0]]);
    let _running = elected.start();
    eventually(|| elected.site.status().contains("with all members in --etcd"));
    assert!(crate::health::kinds(&elected.site.world).contains(&"etcd_no_spare".to_owned()));
}

#[test]
fn a_standby_with_another_prefix_is_unfit_and_deposes_nobody() {
    let Some(etcd) = Etcd::start_or_skip(1) else {
        return;
    };
    let elected = Elected::new(&["--etcd", &etcd.endpoints()[0]]);
    let _running = elected.start();
    let named = (0..3).flat_map(|host| ["--unit".to_owned(), elected.site.address(host)]);
    let _standby = elected.manager(1, named.chain(["--etcd-prefix=/typo".to_owned()]));
    let is_named = || elected.site.status().contains("its etcd has nothing at /typo/");
    eventually(is_named);
    // A deposal would come within this time, and fill the prefix.
    std::thread::sleep(2 * outlive_manager::limits::VACANT);
    eventually(is_named);
}

#[test]
fn a_standby_that_etcd_would_not_let_write_is_unfit() {
    let Some(etcd) = Etcd::start_or_skip(1) else {
        return;
    };
    let elected = Elected::new(&["--etcd", &etcd.endpoints()[0]]);
    let _running = (elected.start(), elected.manager(1, []));
    eventually(|| elected.site.status().starts_with("ok "));
    // etcd refuses writes for an alarm as it does for a missing right.
    let alarm = r#"{"action":"ACTIVATE","memberID":"1","alarm":"NOSPACE"}"#;
    etcd.http(0, "POST /v3/maintenance/alarm", alarm);
    eventually(|| elected.site.status().contains("is unfit: etcd refuses writes"));
}

#[test]
fn a_standby_keeps_its_units_when_etcd_loses_them() {
    let Some(mut etcd) = Etcd::start_or_skip(1) else {
        return;
    };
    let elected = Elected::new(&["--etcd", &etcd.endpoints()[0]]);
    let ((_units, first), standby) = (elected.start(), elected.manager(1, []));
    eventually(|| elected.site.status().starts_with("ok "));
    etcd.destroy();
    first.kill();
    etcd.start_all();
    assert_eq!(await_ready(&standby)["units"].as_array().unwrap().len(), 3);
}
