//! The ordinary life of a Compose project and of a unit: new volumes, failing sidecars, jobs, full
//! disks, restarts and upgrades.

use outlive_harness::HostEvent::{Boot, CutPower};

use crate::containers::site_with;
use crate::site::{Site, eventually, install};

const PROJECT: &str = "
volumes: {db: }
services:
  db:
    image: redis
    command: redis-server --appendonly yes --appendfsync no --protected-mode no
    ports: ['6379:6379']
    volumes: ['db:/data']
    restart: always
  mail:
    image: redis
    command: [busybox, sh, -c, 'until [ -e /flags/away ]; do busybox sleep 0.1; done; exit 3']
    volumes: ['/opt/flags:/flags:ro']
    init: true
    restart: always
";
/// A copy of so many files takes several seconds.
const PHOTOS: u32 = 4000;

/// The project runs on `a`, and `b` is ready.
fn protected(options: &str) -> Option<Site> {
    let site = site_with("docker")?;
    for host in ['a', 'b'] {
        site.on(
            host,
            &(install("/opt/shop/compose.yaml", PROJECT) + "mkdir /opt/flags; sync -f /"),
        );
        site.on(host, &format!("outlive service enable run --name shop --dir /srv/shop --compose /opt/shop/compose.yaml {options}; sync -f /"));
    }
    assert_eq!(site.await_pair(), 'a');
    site.on('a', "redis-cli -e set order paid");
    Some(site)
}

fn serves(site: &Site, host: char) {
    eventually("it serves", || {
        site.try_on(host, "redis-cli -e get order")
            .is_ok_and(|it| it == "paid\n")
    });
}

fn compose(site: &Site, host: char, words: &str) -> String {
    site.on(host, &format!("cd /opt/shop; docker compose {words}"))
}

#[test]
fn a_new_volume_is_awaited_through_a_power_cut_and_has_no_time_limit() {
    let Some(site) = protected("--check 'redis-cli -e ping' --ready-within 8s") else {
        return;
    };
    site.on(
        'a',
        &format!(
            "mkdir /opt/shop/photos; cd /opt/shop/photos; head -c {PHOTOS}K /dev/urandom | split -b 1K -a 4"
        ),
    );
    for host in ['b', 'a'] {
        site.on(
            host,
            r#"sed -i "s|'db:/data'|&, ./photos:/photos|" /opt/shop/compose.yaml; sync -f /"#,
        );
    }
    compose(&site, 'a', "up --detach");
    site.on(
        'a',
        "until ls /srv/shop.outlive/.outlive-volumes/*/*.part/xaaab; do sleep 0.01; done",
    );
    site.apply(CutPower, &['a']);
    site.await_status("has not arrived from a");
    assert_eq!(site.on('b', "docker ps --quiet"), "");

    site.apply(Boot, &['a']);
    assert_eq!(site.await_pair(), 'a');
    let log = site.on('a', "journalctl --unit outlive-run@shop");
    assert!(!log.contains("outside the program"), "{log}");
    site.on('c', "outlive switchover shop");
    serves(&site, 'b');
    assert_eq!(
        compose(&site, 'b', "exec db busybox ls /photos").lines().count(),
        PHOTOS as usize
    );
    assert_eq!(site.on('a', "ls /opt/shop"), "compose.yaml\nphotos\n");
}

#[test]
fn a_sidecar_in_a_crash_loop_is_named_and_left_to_its_engine() {
    let Some(site) = protected("") else { return };
    let process = || site.on('a', "redis-cli -e info server | grep run_id");
    let before = process();
    site.on('a', "touch /opt/flags/away");
    site.await_status("shop-mail-1 has ended with exit code 3");
    // By then the engine has paused for 6 s.
    let restarts = || site.on('a', "docker inspect --format '{{.RestartCount}}' shop-mail-1");
    eventually("it has failed often", || {
        restarts().trim().parse::<u32>().unwrap() > 7
    });
    site.on('a', "rm /opt/flags/away");
    // A container that runs may be between two crashes, so it is named for a while longer.
    let state = || site.on('a', "docker inspect --format '{{.State.Status}}' shop-mail-1");
    eventually("it runs", || state() == "running\n");
    site.on('a', "sleep 3");
    assert!(
        site.status().contains("shop-mail-1 has ended"),
        "{}",
        site.status()
    );
    assert_eq!((site.await_pair(), process()), ('a', before.clone()));

    site.on('c', "outlive restart shop");
    assert_ne!(process(), before);
    site.on('c', "outlive restart shop --signal HUP");
    assert_eq!(site.await_pair(), 'a');
}

#[test]
fn a_takeover_follows_a_one_off_job_and_a_disk_that_was_full() {
    let Some(site) = protected("") else { return };
    let fill = "fallocate -l $(df --output=avail -B1 / | tail -1) /big
        for n in $(seq 12); do fallocate -l $((1 << 29 >> n)) /big$n || :; done; cat /dev/zero > /big0 || :";
    site.on('a', fill);
    eprintln!("{:?}", site.try_on('c', "outlive switchover shop"));
    serves(&site, 'b');
    site.on('a', "rm /big*; systemctl restart outlive-run@shop");
    assert_eq!(site.await_pair(), 'b');

    // The job's container is still there when the power fails.
    compose(
        &site,
        'b',
        "run --detach --no-deps db busybox sh -c 'echo > /data/report; busybox sleep 1000'",
    );
    site.on(
        'b',
        "until ls /srv/shop/.outlive-volumes/shop_db/data/report; do :; done",
    );
    site.apply(CutPower, &['b']);
    serves(&site, 'a');
}

#[test]
fn a_unit_is_upgraded_by_the_manuals_steps() {
    let Some(site) = Site::new() else { return };
    for host in ['a', 'b'] {
        site.on(host, "systemctl enable --now redis-server");
    }
    site.follow("units.md", "Protect Redis");
    assert_eq!(site.await_pair(), 'a');
    let upgrade = "file=$(realpath /usr/bin/redis-server); cp -p $file /new; echo >> /new; mv /new $file";
    site.on('b', upgrade);
    site.await_status("would run another program");
    site.on('a', &format!("{upgrade}; outlive restart cache"));
    assert_eq!(site.await_pair(), 'a');

    // Debian's unit mounts the executable on itself, so a replaced one has no path any more. The
    // owner looks at its processes at least every 15 s, and nothing shows that it has.
    site.on('a', &format!("{upgrade}; sleep 20"));
    assert_eq!(site.await_pair(), 'a');
    site.on('a', "systemctl restart redis-server");
    site.await_status("has replaced");
    assert!(site.try_on('c', "outlive switchover cache").is_err());
    site.on('b', upgrade);
    site.await_pair();
    site.on(
        'c',
        "outlive restart cache --signal HUP; outlive switchover cache",
    );
}
