//! Containers and a Compose project under `outlive run`, as in `docs/guides/containers.md`.

use crate::client::Counter;
use crate::faults::Protected;
use crate::site::{Site, eventually};

const GUIDE: &str = "containers.md";
/// No registry is reachable, so the images are made of the host's own files. The application
/// `wiki` passes its clients on to its database.
const IMAGES: &str = r#"
cd "$(mktemp -d)"; chmod 755 .; mkdir bin data etc tmp
cp -L /usr/bin/{busybox,redis-server,redis-cli} bin
ldd bin/redis-* | grep -o '/[^ ]*\.so[^ ]*' | sort -u | xargs cp -L --parents -t .
cp -L /etc/nsswitch.conf etc; tar -cf /opt/image.tar .
$engine import --change 'WORKDIR /data' --change 'VOLUME /data' /opt/image.tar redis
$engine import --change 'CMD ["busybox", "nc", "-ll", "-p", "8080", "-e", "busybox", "nc", "db", "6379"]' /opt/image.tar wiki
sync -f /"#;

fn site_with(engine: &str) -> Option<Site> {
    let site = Site::new()?;
    for host in ['a', 'b'] {
        if engine == "docker" {
            site.on(host, "systemctl enable --now docker");
        }
        site.on(host, &format!("engine={engine}{IMAGES}"));
    }
    Some(site)
}

#[test]
fn a_container_of_docker_survives_all_faults() {
    let Some(site) = site_with("docker") else { return };
    site.follow(GUIDE, "Protect a container");
    // The guide advises against this, and it must do no harm.
    for host in ['a', 'b'] {
        site.on(host, "docker update --restart always shop; sync -f /");
    }
    let container = Protected {
        name: "shop",
        directory: "/srv/shop",
        counter: Counter::Redis(6379),
        restart: "docker restart -t 0 shop",
        daemon: Some("docker"),
    };
    container.survives_all_faults(&site);
}

#[test]
fn a_container_of_podman_survives_all_faults() {
    let Some(site) = site_with("podman") else { return };
    site.follow(GUIDE, "With Podman");
    let container = Protected {
        name: "shop",
        directory: "/srv/shop",
        counter: Counter::Redis(6379),
        restart: "env -u INVOCATION_ID podman restart --time 0 shop",
        daemon: None,
    };
    container.survives_all_faults(&site);
}

#[test]
fn a_compose_project_survives_all_faults() {
    let Some(site) = site_with("docker") else { return };
    site.follow(GUIDE, "Protect a Compose project");
    let project = Protected {
        name: "wiki",
        directory: "/srv/wiki",
        counter: Counter::Redis(8080),
        restart: "docker compose --file /etc/wiki/compose.yaml up --detach --force-recreate --timeout 0",
        daemon: Some("docker"),
    };
    project.survives_all_faults(&site);

    let backup = if site.await_pair() == 'a' { 'b' } else { 'a' };
    site.on(backup, "docker image rm --force wiki");
    site.await_status("the image wiki is missing");
}

#[test]
fn a_volume_that_is_not_kept_and_a_missing_container_are_named() {
    let Some(site) = site_with("docker") else { return };
    // The image's own volume lies below the mount.
    let create = "docker create --name shop --volume /srv/shop:/srv --volume /etc:/settings:ro --volume /srv/shop/logs:/logs redis redis-server";
    let enable = "outlive service enable run --name shop --dir /srv/shop --container shop";
    site.on('a', &format!("{create}; {enable}"));
    site.await_status("do not survive this host: /data of shop (from /var/lib/docker/volumes/");
    assert!(!site.status().contains("/logs of") && !site.status().contains("/settings of"));
    let enable = format!("{enable} --not-kept /data");
    site.on('a', &enable);
    site.on('b', &enable);
    site.await_status("the container shop was not found");
    site.on('b', &create.replace("/srv/shop", "/srv/mistyped"));
    site.await_status("cannot take over: no container has a writable volume in /srv/shop");
    assert!(site.try_on('c', "outlive switchover shop").is_err());
    assert_eq!(
        site.on('b', "docker inspect --format '{{.State.Status}}' shop"),
        "created\n"
    );
    site.on(
        'b',
        &format!("docker rm shop; {}", create.replace("shop/logs", "logs")),
    );
    site.await_status("do not survive this host: /logs of shop (from /srv/logs)");
    site.on(
        'b',
        &format!("docker rm shop; {create}; systemctl restart outlive-run@shop"),
    );
    site.await_pair();
}

#[test]
fn a_service_that_a_project_has_lost_is_stopped_and_is_no_failure() {
    let Some(site) = site_with("docker") else { return };
    site.follow(GUIDE, "Protect a Compose project");
    site.await_pair();
    let on_both = |script| ['a', 'b'].map(|host| site.on(host, script));
    on_both(
        "cd /etc/wiki; cp compose.yaml plain.yaml
        echo '  worker: {image: wiki, init: true, command: busybox sleep 1000}' >> compose.yaml",
    );
    site.on('c', "outlive switchover wiki");
    site.await_pair();
    on_both("cd /etc/wiki; cp plain.yaml compose.yaml");
    site.on('c', "outlive switchover wiki");
    let code = "docker inspect --format '{{.State.ExitCode}}' wiki-worker-1";
    assert_eq!(site.on('b', code), "143\n");
    site.await_pair();
    site.on('c', "outlive switchover wiki");
    assert_eq!(site.await_pair(), 'b');
    site.on('b', "docker kill wiki-app-1");
    let log = || site.on('b', "journalctl --unit outlive-run@wiki");
    eventually("a failure is named", || log().contains("has failed with"));
    assert!(log().contains("the container wiki-app-1 has failed with exit code 137"));
    assert!(!log().contains("wiki-worker-1 has failed"));
}
