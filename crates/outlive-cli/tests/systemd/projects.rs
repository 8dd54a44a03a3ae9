//! Compose projects as people have them are protected while they run, as in
//! `docs/guides/containers.md`, and with no change to their files.

use std::cell::Cell;

use outlive_harness::HostEvent::{Boot, CutPower, ShutDown};

use crate::site::{Site, eventually, install};

const GUIDE: &str = "containers.md";
/// No registry is reachable, so the containers mount the host's `/usr`.
const FILES: &str = "cd $(mktemp -d); chmod 755 .; mkdir -m 1777 tmp; mkdir usr etc
    install -do postgres var/lib/postgresql; chmod 755 var var/lib
    cp -P /bin /sbin /lib* .; cp /etc/{nsswitch.conf,passwd,group} etc; tar -cf /opt/image.tar .
    docker import --change 'VOLUME /data' /opt/image.tar broker";
/// Only this file publishes the port.
const OVERRIDE: &str = "services: {web: {ports: ['8000:8000']}}\n";

#[test]
fn a_wiki_with_postgresql() {
    survives("wiki", include_str!("projects/wiki.yaml"), "up --detach");
}

#[test]
fn a_password_manager_with_sqlite() {
    survives("vault", include_str!("projects/vault.yaml"), "up --detach");
}

#[test]
fn a_queue_with_workers() {
    let up = "--profile live up --detach --scale worker=2";
    survives("queue", include_str!("projects/queue.yaml"), up);
}

struct Project<'a> {
    site: &'a Site,
    /// It has acknowledged the numbers from one to this.
    written: Cell<u32>,
}

fn survives(name: &str, file: &str, up: &str) {
    let Some(site) = Site::new() else { return };
    let files = [
        (
            "/usr/lib/python3/dist-packages/sets.py",
            include_str!("gate/sets.py"),
        ),
        (
            "/usr/lib/python3/dist-packages/applications.py",
            include_str!("projects/applications.py"),
        ),
        (&format!("/opt/{name}/compose.yaml"), file),
        (&format!("/opt/{name}/compose.override.yaml"), OVERRIDE),
        (&format!("/opt/{name}/.env"), "PASSWORD='se$cret'\n"),
    ];
    let files = files.map(|(path, text)| install(path, text)).concat();
    for host in ['a', 'b'] {
        site.on(host, &format!("{files}systemctl enable --now docker"));
    }
    let release =
        |number| format!("docker import --change 'ENV RELEASE={number}' /opt/image.tar application");
    let follow = |section| {
        site.follow_with(GUIDE, section, |it| {
            it.replace("wiki", name).replace("up --detach", up)
        });
    };
    let compose = |host, words: &str| site.on(host, &format!("cd /opt/{name}; docker compose {words}"));
    let runs = |host| site.on(host, "docker ps --format '{{.Names}}' | sort");
    let project = Project {
        site: &site,
        written: Cell::new(0),
    };
    site.on('a', &format!("{FILES}; {}", release(1)));
    site.copy_images("docker", "application broker");
    site.on('a', &format!("mkdir /opt/{name}/data"));
    compose('a', up);
    project.serves('a');
    let (containers, ids) = (runs('a'), site.on('a', "docker ps --all --quiet"));

    follow("Protect a Compose project");
    assert_eq!(site.await_pair(), 'a');
    project.serves('a');
    assert_eq!(site.on('a', "docker ps --all --quiet"), ids);

    site.on('a', &release(2));
    follow("Upgrade it");
    project.serves('a');
    site.await_status("docker pull application");
    assert!(site.try_on('c', &format!("outlive switchover {name}")).is_err());
    assert!(
        !site
            .on('a', &format!("journalctl --unit outlive-run@{name}"))
            .contains("the program failed")
    );
    site.copy_images("docker", "application");
    site.await_pair();

    site.on('c', &format!("outlive switchover {name}"));
    project.serves('b');
    assert_eq!(compose('b', "exec web printenv RELEASE"), "2\n");
    assert_eq!(runs('b'), containers);

    // No restart policy starts anything at the boot.
    for (fault, owner, other) in [(CutPower, 'b', 'a'), (ShutDown, 'a', 'b')] {
        assert_eq!(site.await_pair(), owner);
        site.on(owner, "sync -f /etc");
        site.apply(fault, &[owner]);
        project.serves(other);
        site.apply(Boot, &[owner]);
        assert_eq!(site.await_pair(), other);
        let log = site.on(owner, &format!("journalctl --boot --unit outlive-run@{name}"));
        assert!(runs(owner).is_empty() && !log.contains("was killed"), "{log}");
        assert_eq!(runs(other), containers);
    }

    site.on('c', &format!("outlive switchover {name}"));
    project.serves('a');
    follow("Undo it");
    project.serves('a');
    site.on('a', &format!("test -z \"$(ls /srv/{name})\"; ! find /opt/{name} /var/lib/docker/volumes -maxdepth 2 -type l | grep ."));
}

impl Project<'_> {
    /// The project answers on this host, takes a write, and has all earlier ones.
    fn serves(&self, host: char) {
        let number = self.written.get() + 1;
        eventually("it takes a write", || self.ask(host, "PUT", number));
        eventually("it has the write", || self.ask(host, "GET", number));
        self.written.set(number);
        for earlier in 1..number {
            assert!(self.ask(host, "GET", earlier), "{host} lacks {earlier}");
        }
    }

    fn ask(&self, host: char, method: &str, number: u32) -> bool {
        let request = format!(
            "exec 3<> /dev/tcp/{host}.example/8000; printf '{method} /{number} HTTP/1.0\\r\\n\\r\\n' >&3; timeout 20 head -1 <&3"
        );
        self.site
            .try_on('c', &request)
            .is_ok_and(|it| it.contains(" 200 "))
    }
}
