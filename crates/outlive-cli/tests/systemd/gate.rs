//! Programs that never sync lose nothing that they have acknowledged or shown, under the defaults
//! of `outlive run`. These tests are the part `gate` of `cargo verify --all`.

mod connection;
mod load;
mod trial;

use self::connection::Protocol;
use self::trial::{Scenario, Service};
use crate::site::{Site, install};

/// No registry is reachable, so containers of the image `debian` mount the host's `/usr`.
const IMAGE: &str = "cd $(mktemp -d); chmod 755 .; mkdir -m 1777 tmp; mkdir usr etc
    cp -P /bin /sbin /lib* .; cp /etc/{nsswitch.conf,passwd,group} etc
    tar -cf /opt/image.tar .; $engine import /opt/image.tar debian";
const CONTAINER: &str = "create --name store --hostname store --publish 8000:8000 --volume /usr:/usr:ro \
    --volume /srv/store:/data --workdir /data debian gunicorn --bind :8000";
const IN_CONTAINER: Service = Service {
    name: "store",
    arguments: "--dir /srv/store --container store",
    protocol: Protocol::Http,
    port: 8000,
};
const PROJECT: Service = Service {
    name: "shop",
    arguments: "--dir /srv/shop --compose /etc/shop/compose.yaml",
    protocol: Protocol::Redis,
    port: 8000,
};

#[test]
fn sqlite_and_uploads_as_two_programs_beside_a_flushed_ruleset() {
    let Some(site) = site_with("") else { return };
    let sqlite = Service {
        name: "sqlite",
        arguments: "--dir /srv/sqlite -- gunicorn --bind :8001 --workers 2 'sets:sqlite()'",
        protocol: Protocol::Http,
        port: 8001,
    };
    // These workers close each connection after its reply, so held replies belong to no process.
    let uploads = Service {
        name: "uploads",
        arguments: "--dir /srv/uploads -- gunicorn --bind :8002 --workers 2 'sets:uploads()'",
        protocol: Protocol::Http,
        port: 8002,
    };
    let scenario = Scenario {
        services: &[uploads, sqlite],
        reload_firewall: Some("nft flush ruleset"),
        ..Scenario::default()
    };
    scenario.loses_nothing(&site);
}

#[test]
fn redis_as_a_unit_beside_ufw() {
    let setup = "printf '%s\n' 'appendonly yes' 'appendfsync no' 'bind *' 'protected-mode no' >> /etc/redis/redis.conf
        ufw allow from 10.77.0.0/24; ufw --force enable; systemctl enable ufw";
    let Some(site) = site_with(setup) else { return };
    let scenario = Scenario {
        services: &[Service {
            name: "redis",
            arguments: "--dir /var/lib/redis --unit redis-server",
            protocol: Protocol::Redis,
            port: 6379,
        }],
        restart: Some("systemctl restart redis-server"),
        reload_firewall: Some("ufw reload | grep 'Firewall reloaded'"),
        ..Scenario::default()
    };
    scenario.loses_nothing(&site);
}

#[test]
fn nats_as_a_unit_beside_firewalld() {
    let setup =
        "echo 'jetstream { store_dir: /srv/nats }' > /etc/nats-server.conf; install -d -o nats /srv/nats
        firewall-offline-cmd --zone trusted --add-source 10.77.0.0/24; systemctl enable --now firewalld";
    let Some(site) = site_with(setup) else { return };
    let scenario = Scenario {
        services: &[Service {
            name: "nats",
            arguments: "--dir /srv/nats --unit nats-server",
            protocol: Protocol::Nats,
            port: 4222,
        }],
        restart: Some("systemctl restart nats-server"),
        reload_firewall: Some("firewall-cmd --reload"),
        ..Scenario::default()
    };
    scenario.loses_nothing(&site);
}

#[test]
fn redis_as_a_program_behind_the_relay() {
    let Some(site) = site_with("") else { return };
    let scenario = Scenario {
        services: &[Service {
            name: "redis",
            arguments: "--dir /srv/redis --listen $HOSTNAME.example:7000 --port 6379 --hide-clients -- \
                redis-server --appendonly yes --appendfsync no --protected-mode no",
            protocol: Protocol::Redis,
            port: 7000,
        }],
        ..Scenario::default()
    };
    scenario.loses_nothing(&site);
}

#[test]
fn leveldb_in_a_container_of_docker() {
    let setup = format!("docker {CONTAINER} --threads 8 'sets:leveldb()'");
    let Some(site) = site_with_image("docker", &setup) else {
        return;
    };
    let scenario = Scenario {
        services: &[IN_CONTAINER],
        restart: Some("docker restart -t 0 store"),
        ..Scenario::default()
    };
    scenario.loses_nothing(&site);
}

#[test]
fn uploads_in_a_container_of_podman() {
    let setup = format!("mkdir /srv/store; podman {CONTAINER} --workers 2 'sets:uploads()'");
    let Some(site) = site_with_image("podman", &setup) else {
        return;
    };
    let scenario = Scenario {
        services: &[IN_CONTAINER],
        restart: Some("podman restart --time 0 store"),
        ..Scenario::default()
    };
    scenario.loses_nothing(&site);
}

#[test]
fn redis_behind_an_application_in_a_compose_project() {
    let project = include_str!("gate/compose.yaml");
    let setup = install("/etc/shop/compose.yaml", project);
    let Some(site) = site_with_image("docker", &setup) else {
        return;
    };
    let scenario = Scenario {
        services: &[PROJECT],
        restart: Some(
            "docker compose --file /etc/shop/compose.yaml up --detach --force-recreate --timeout 0",
        ),
        // A gate between the containers would hold the worker's first reply after the cut.
        check_partition: Some(
            "docker logs --since $cut shop-worker-1 | grep -cx '[0-9]*' | awk '{ print; exit $1 < 10 }'",
        ),
        ..Scenario::default()
    };
    scenario.loses_nothing(&site);
}

#[test]
fn redis_behind_a_container_that_routes() {
    let setup = install("/etc/shop/compose.yaml", include_str!("gate/router.yaml"));
    let Some(site) = site_with_image("docker", &setup) else {
        return;
    };
    let scenario = Scenario {
        services: &[PROJECT],
        ..Scenario::default()
    };
    scenario.loses_nothing(&site);
}

/// The same as [`site_with`], where both hosts have the image before `setup` runs.
fn site_with_image(engine: &str, setup: &str) -> Option<Site> {
    let site = site_with("")?;
    let hosts = ['a', 'b'];
    if engine == "docker" {
        let _ = hosts.map(|host| site.on(host, "systemctl enable --now docker"));
    }
    site.on('a', &format!("engine={engine}; {IMAGE}"));
    site.copy_images(engine, "debian");
    let _ = hosts.map(|host| site.on(host, setup));
    Some(site)
}

/// A site whose hosts `a` and `b` have the applications of `sets.py`, and have run `setup`.
fn site_with(setup: &str) -> Option<Site> {
    let site = Site::new()?;
    let sets = install(
        "/usr/lib/python3/dist-packages/sets.py",
        include_str!("gate/sets.py"),
    );
    for host in ['a', 'b'] {
        site.on(host, &format!("{sets}{setup}"));
    }
    Some(site)
}
