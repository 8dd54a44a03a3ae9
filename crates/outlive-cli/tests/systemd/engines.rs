//! A container on the next host is the one that its user would have started.

use std::collections::BTreeSet;

use outlive_harness::HostEvent::CutPower;

use crate::containers::site_with;
use crate::site::{Site, eventually, install};

const GUIDE: &str = "containers.md";
/// Where the hosts' Debian has the newest Compose, if that could be installed.
const NEWEST: &str = "/usr/local/share/newest/docker-compose";
const PROJECT: &str = "
volumes: {db: }
secrets: {password: {environment: PASSWORD}, token: {file: token}}
services:
  app: {image: wiki, ports: ['8080:8080'], init: true}
  db:
    image: redis
    secrets: [password, token]
    volumes: ['db:/data', './uploads:/uploads']
    command: [busybox, sh, -c, 'exec redis-server --appendonly yes --requirepass $$(busybox cat /run/secrets/password)']
";

#[test]
fn each_key_of_debians_compose_arrives() {
    let Some(site) = site_with("docker") else { return };
    each_key_arrives(&site, false);
}

#[test]
fn each_key_of_the_newest_compose_arrives() {
    let Some(site) = site_with("docker") else { return };
    if !use_newest(&site, 'a') || !use_newest(&site, 'b') {
        return;
    }
    each_key_arrives(&site, true);
}

fn use_newest(site: &Site, host: char) -> bool {
    let install = format!("install -D {NEWEST} /usr/local/lib/docker/cli-plugins/docker-compose");
    let installed = site.try_on(host, &install);
    installed
        .inspect_err(|_| eprintln!("SKIPPED: the newest Compose needs micromamba"))
        .is_ok()
}

/// The reference is what `docker compose up`, `stop` and `start` do on `a` without Outlive.
fn each_key_arrives(site: &Site, has_hooks: bool) {
    let within = |host, script: &str| site.on(host, &format!("mkdir -p /opt/wiki; cd /opt/wiki\n{script}"));
    let files = install("/opt/keys.py", include_str!("engines/keys.py"))
        + "echo PASSWORD=secret > .env; echo SHELF=top > settings\n";
    eprintln!("{}", within('a', &format!("{files}python3 /opt/keys.py write")));
    within(
        'b',
        &(files + &install("compose.yaml", &(within('a', "cat compose.yaml") + "\n"))),
    );
    let describe = |host| {
        BTreeSet::from_iter(
            within(host, "python3 /opt/keys.py describe")
                .lines()
                .map(str::to_owned),
        )
    };
    let take_hooks = |host| {
        within(
            host,
            "docker exec the_main_one busybox sh -c 'touch hooks; cat hooks; rm hooks'",
        )
    };
    let compose = "docker compose --profile more";

    within('a', &format!("{compose} up --detach --wait"));
    take_hooks('a');
    within('a', &format!("{compose} stop; {compose} start"));
    let (reference, hooks) = (describe('a'), take_hooks('a'));
    assert_eq!(
        hooks.starts_with("pre_stop\n") && hooks.ends_with("post_start\n"),
        has_hooks
    );

    site.follow(GUIDE, "Protect a Compose project");
    for (turn, host) in ['a', 'b', 'a'].into_iter().enumerate() {
        if turn > 0 {
            site.on('c', "outlive switchover wiki");
        }
        assert_eq!(site.await_pair(), host);
        let found = describe(host);
        let (lacking, added) = (&reference - &found, &found - &reference);
        assert!(
            lacking.is_empty() && added.is_empty(),
            "{host} lacks {lacking:#?}, and has {added:#?}"
        );
        assert_eq!(take_hooks(host), hooks, "{host}");

        let ids = within(host, "docker ps --quiet");
        within(host, &format!("{compose} up --detach"));
        assert_eq!(
            within(host, "docker ps --quiet"),
            ids,
            "Compose takes them for outdated"
        );
    }
}

fn with_project() -> Option<Site> {
    let site = site_with("docker")?;
    for host in ['a', 'b'] {
        site.on(
            host,
            &(install("/opt/wiki/compose.yaml", PROJECT)
                + "cd /opt/wiki; echo PASSWORD=secret > .env; echo one > token"),
        );
    }
    site.on('a', "cd /opt/wiki; docker compose up --detach");
    eventually("it answers", || {
        redis(&site, 'a', "secret set order paid").is_ok()
    });
    Some(site)
}

fn redis(site: &Site, host: char, password_and_command: &str) -> Result<String, String> {
    site.try_on(
        host,
        &format!("timeout 9 redis-cli -e -p 8080 --no-auth-warning -a {password_and_command}"),
    )
}

#[test]
fn a_host_with_another_image_store_and_compose_is_ready_only_with_the_same_declarations() {
    let Some(site) = with_project() else { return };
    let store = install(
        "/etc/docker/daemon.json",
        "{\"features\": {\"containerd-snapshotter\": true}}\n",
    );
    site.on('b', &(store + "systemctl restart docker"));
    site.copy_images("docker", "redis wiki");
    use_newest(&site, 'b');
    let id = |host| site.on(host, "docker image inspect --format '{{.Id}}' redis");
    assert_ne!(id('a'), id('b'));
    site.follow(GUIDE, "Protect a Compose project");
    site.await_pair();

    for (host, change, cause) in [
        (
            'b',
            "echo PASSWORD=old > .env",
            "db differs from that on a in its secrets",
        ),
        (
            'a',
            "echo two > token",
            "db differs from that on a in its secrets",
        ),
        ('b', ": > .env", "comes from the variable PASSWORD"),
        (
            'b',
            "sed -i 's/init: true/&, read_only: true/' compose.yaml",
            "app differs from that on a in its read_only",
        ),
        (
            'a',
            "echo '  broken' >> compose.yaml",
            "the project could not start again on this host",
        ),
    ] {
        site.on(
            host,
            &format!("cd /opt/wiki; tar -cf ../files.tar .env compose.yaml token; {change}"),
        );
        site.await_status(cause);
        site.on(host, "cd /opt/wiki; tar -xf ../files.tar");
        site.await_pair();
    }
    site.apply(CutPower, &['a']);
    eventually("b answers", || {
        redis(&site, 'b', "secret get order").is_ok_and(|it| it == "paid\n")
    });
    assert!(site.try_on('b', "redis-cli -e -p 8080 get order").is_err());
}

#[test]
fn no_container_of_the_project_starts_on_a_backup_host_and_all_others_do() {
    let Some(site) = with_project() else { return };
    site.follow(GUIDE, "Protect a Compose project");
    // The first backup host has never had the containers, and the second has.
    for backup in ['b', 'a'] {
        assert_ne!(site.await_pair(), backup);
        let since = site.on(backup, "date +%s.%N");
        for command in [
            "up --detach",
            "down; docker compose up --detach app",
            "run --rm -T app busybox true",
        ] {
            let tried = site.try_on(backup, &format!("cd /opt/wiki; docker compose {command}"));
            assert!(tried.is_err(), "{command} on {backup}");
        }
        let starts = format!(
            "docker events --filter event=start --since {} --until $(date +%s.%N)",
            since.trim()
        );
        assert_eq!(site.on(backup, &starts), "");
        site.on(
            backup,
            "docker run --rm wiki busybox true; test -z \"$(systemctl --failed --no-legend | grep outlive)\"",
        );
        site.await_pair();
        site.on('c', "outlive switchover wiki");
        eventually("it answers", || {
            redis(&site, backup, "secret get order").is_ok_and(|it| it == "paid\n")
        });
    }
}

#[test]
fn what_a_takeover_could_not_continue_is_refused_while_the_project_runs() {
    let Some(site) = with_project() else { return };
    let ids = || site.on('a', "docker inspect --format '{{.State.StartedAt}}' wiki-db-1");
    let (before, start) = (ids(), "docker run --detach --init --name other --volume");
    let provided = "sed -i 's/^services:/&\\n  cloud: {provider: {type: cloud}}/; s/init: true/&, depends_on: [cloud]/' compose.yaml";
    let mut cases = vec![
        (
            format!("{start} /opt/wiki/uploads/new:/in wiki"),
            "the container other also uses /opt/wiki/uploads",
        ),
        (
            format!("{start} /opt/wiki:/in:ro wiki"),
            "the container other also uses /opt/wiki/uploads",
        ),
        ("rm .env".to_owned(), "comes from the variable PASSWORD"),
    ];
    cases.extend(use_newest(&site, 'a').then(|| (provided.to_owned(), "has the key provider")));
    for (change, cause) in cases {
        site.on(
            'a',
            &format!("cd /opt/wiki; tar -cf ../files.tar .env compose.yaml token; {change}"),
        );
        let refusal = site.try_on(
            'a',
            "timeout 60 outlive run --name wiki --dir /srv/wiki --compose /opt/wiki/compose.yaml",
        );
        assert!(
            refusal.as_ref().is_err_and(|it| it.contains(cause)),
            "{cause}: {refusal:?}"
        );
        assert_eq!(ids(), before, "{cause}");
        site.on('a', "cd /opt/wiki; tar -xf ../files.tar; docker rm --force other");
    }
}

#[test]
fn a_replaced_container_has_time_to_pass_the_check_and_the_others_go_on() {
    let Some(site) = with_project() else { return };
    let check = "--check 'redis-cli -e -p 8080 -a secret ping' --compose";
    site.follow_with(GUIDE, "Protect a Compose project", |it| {
        it.replace("--compose", check)
    });
    site.await_pair();
    let started = || site.on('a', "docker inspect --format '{{.State.StartedAt}}' wiki-db-1");
    let (before, slowly) = (
        started(),
        "command: [busybox, sh, -c, \"busybox sleep 12; exec busybox nc -ll -p 8080 -e busybox nc db 6379\"]",
    );
    for host in ['b', 'a'] {
        site.on(
            host,
            &format!("sed -i 's/init: true/&, {slowly}/' /opt/wiki/compose.yaml"),
        );
    }
    site.on('a', "cd /opt/wiki; docker compose up --detach");
    eventually("it answers again", || redis(&site, 'a', "secret ping").is_ok());
    assert_eq!((site.await_pair(), started()), ('a', before));
}

#[test]
fn a_project_moves_with_its_address() {
    let Some(site) = with_project() else { return };
    let address = format!("{}00", outlive_harness::Machines::address('a'));
    site.follow_with(GUIDE, "Protect a Compose project", |it| {
        it.replace("--compose", &format!("--address {address}/24 --compose"))
    });
    let has_order =
        || redis(&site, 'c', &format!("secret -h {address} get order")).is_ok_and(|it| it == "paid\n");
    site.await_pair();
    assert!(has_order());
    site.on('c', "outlive switchover wiki");
    assert_eq!(site.await_pair(), 'b');
    assert!(has_order());
    site.apply(CutPower, &['b']);
    eventually("a answers at the address", has_order);
}
