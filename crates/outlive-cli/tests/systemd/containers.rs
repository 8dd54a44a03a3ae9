//! Containers and a Compose project under `outlive run`, as in `docs/guides/containers.md`.

use crate::client::Counter;
use crate::faults::Protected;
use crate::site::Site;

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
    site.on('b', create);
    site.await_pair();
}
