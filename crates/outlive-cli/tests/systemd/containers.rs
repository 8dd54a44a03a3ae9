//! Containers and a Compose project under `outlive run`, as in `docs/guides/containers.md`.

use crate::client::Counter;
use crate::faults::Protected;
use crate::site::{Site, eventually, install};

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

pub(crate) fn site_with(engine: &str) -> Option<Site> {
    let site = Site::new()?;
    for host in ['a', 'b'] {
        if engine == "docker" {
            site.on(host, "systemctl enable --now docker");
        }
    }
    site.on('a', &format!("engine={engine}{IMAGES}"));
    site.copy_images(engine, "redis wiki");
    Some(site)
}

const PROJECT: &str = "
volumes: {notes: }
services:
  tool: {image: wiki, profiles: [tools], volumes: ['notes:/notes']}
  app: {image: wiki, ports: ['8080:8080'], depends_on: [db], init: true, restart: always}
  db:
    image: redis
    command: redis-server --appendonly yes --appendfsync no --requirepass secret
    restart: always
";

fn protect_project(site: &Site) {
    for host in ['a', 'b'] {
        site.on(host, &install("/opt/wiki/compose.yaml", PROJECT));
    }
    site.follow(GUIDE, "Protect a Compose project");
}

#[test]
fn a_container_of_docker_survives_all_faults() {
    let Some(site) = site_with("docker") else { return };
    site.follow(GUIDE, "Protect a container");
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
    protect_project(&site);
    let project = Protected {
        name: "wiki",
        directory: "/srv/wiki",
        counter: Counter::Redis(8080),
        restart: "docker compose --file /opt/wiki/compose.yaml up --detach --force-recreate --timeout 0",
        daemon: Some("docker"),
    };
    project.survives_all_faults(&site);

    let backup = if site.await_pair() == 'a' { 'b' } else { 'a' };
    // A container that exists starts without its image.
    site.on(backup, "docker image rm --force wiki");
    site.on('c', "outlive switchover wiki");
    let backup = if backup == 'a' { 'b' } else { 'a' };
    assert_ne!(site.await_pair(), backup);
    site.on(backup, "cd /opt/wiki; docker compose down; docker image rm wiki");
    site.await_status("the image wiki is missing");
}

#[test]
fn a_quadlet_takes_its_named_volume_along() {
    let Some(site) = site_with("podman") else { return };
    let quadlet = "[Container]\nImage=localhost/redis\nPublishPort=6379:6379\nVolume=shop:/data:Z
Exec=redis-server --appendonly yes --appendfsync no --protected-mode no\n[Install]\nWantedBy=multi-user.target\n";
    for host in ['a', 'b'] {
        site.on(
            host,
            &(install("/etc/containers/systemd/shop.container", quadlet) + "systemctl daemon-reload"),
        );
    }
    site.on('a', "systemctl start shop");
    eventually("it answers", || {
        site.try_on('a', "redis-cli -e set order paid").is_ok()
    });
    site.follow(GUIDE, "With Quadlet");
    site.await_pair();
    site.on('c', "outlive switchover shop");
    eventually("it answers", || site.try_on('b', "redis-cli -e ping").is_ok());
    assert_eq!(site.on('b', "redis-cli get order"), "paid\n");
    site.await_pair();
    site.on(
        'a',
        "systemctl start shop; ! systemctl is-active shop; podman import /opt/image.tar redis",
    );
    site.await_status("podman pull localhost/redis");
}

#[test]
fn what_cannot_be_protected_is_refused_while_it_goes_on_running() {
    let Some(site) = site_with("docker") else { return };
    let start = "docker run --detach --init --name";
    let compose = |text| install("/opt/shop/compose.yaml", text) + "cd /opt/shop; docker compose up --detach";
    let project = "services:
  db: {image: redis, container_name: shop, command: redis-server, volumes: ['db:/data']}
  more: {image: redis, init: true, command: busybox sleep 1000}
volumes: {db: {name: db}}
";
    let (container, file) = ("--container shop", "--compose /opt/shop/compose.yaml");
    for (setup, option, cause) in [
        (
            format!("{start} shop --rm redis redis-server"),
            container,
            "was started with --rm",
        ),
        (
            format!("{start} shop -v /var/photos:/photos redis redis-server"),
            container,
            "/photos of shop (from /var/photos)",
        ),
        (
            format!(
                "{start} shop -v db:/data redis redis-server; {start} other -v db:/data wiki; docker exec shop redis-cli save"
            ),
            container,
            "the container other also uses",
        ),
        (
            format!(
                "{start} shop -v db:/data redis redis-server; mknod /var/lib/docker/volumes/db/_data/null c 1 3"
            ),
            container,
            "a device cannot be kept",
        ),
        (
            format!("{}; sed -i /more/d compose.yaml", compose(project)),
            file,
            "--remove-orphans",
        ),
        (
            format!(
                "{}; sed -i 's|name: db|&, driver_opts: {{type: none, o: bind, device: /srv/shop/db}}|' compose.yaml",
                compose(project)
            ),
            file,
            "without the driver_opts",
        ),
    ] {
        site.on('a', &setup);
        let started = || {
            site.on(
                'a',
                "docker inspect --format '{{.State.Running}} {{.State.StartedAt}}' shop",
            )
        };
        let before = started();
        let refusal = site.try_on(
            'a',
            &format!("outlive run --name shop --dir /srv/shop --size 32MiB {option}"),
        );
        assert!(
            refusal.as_ref().is_err_and(|it| it.contains(cause)),
            "{cause}: {refusal:?}"
        );
        assert_eq!(started(), before, "{cause}");
        site.on('a', "! ls -d /srv/shop.* /etc/systemd/system/*.scope.d; docker rm --force $(docker ps -aq); docker volume prune --all --force");
    }
}

#[test]
fn a_first_start_that_fails_leaves_the_service_running_as_it_was() {
    let Some(site) = site_with("docker") else { return };
    // The mount refuses device nodes.
    let script = "busybox mknod null c 1 3 && busybox rm null && exec redis-server --appendonly yes";
    site.on(
        'a',
        &format!("docker run --detach --name shop --volume db:/data redis busybox sh -c '{script}'"),
    );
    let redis = |command| site.try_on('a', &format!("docker exec shop redis-cli -e {command}"));
    eventually("it answers", || redis("set order paid").is_ok());
    let failure = site.try_on(
        'a',
        "outlive run --name shop --dir /srv/shop --size 32MiB --container shop",
    );
    let failure = failure.unwrap_err();
    assert!(failure.contains("the service runs again as before"), "{failure}");
    eventually("it answers", || redis("ping").is_ok());
    assert_eq!(redis("get order").unwrap(), "paid\n");
    site.on(
        'a',
        "test ! -L /var/lib/docker/volumes/db/_data; docker restart shop",
    );
}

#[test]
fn a_container_that_a_plain_program_has_started_is_stopped_and_refused() {
    let Some(site) = site_with("docker") else { return };
    // The program's own `/proc` has the machine's boot id, which Podman would take for a reboot.
    site.on(
        'a',
        "podman import /opt/image.tar redis; truncate --size 0 /run/libpod/alive",
    );
    for engine in ["docker", "podman"] {
        let program = format!(
            "{engine} run --rm --network none --volume /srv/{engine}:/data redis /bin/redis-server --dir /data --appendonly yes"
        );
        let refusal = site.try_on(
            'a',
            &format!("timeout 100 outlive run --name {engine} --dir /srv/{engine} --size 32MiB -- {program}"),
        );
        assert!(
            refusal
                .as_ref()
                .is_err_and(|it| it.contains("name it with --container")),
            "{refusal:?}"
        );
        site.on('a', "! pgrep redis-server");
    }
}

#[test]
fn a_container_is_upgraded_on_hosts_that_have_both_run_it() {
    let Some(site) = site_with("docker") else { return };
    site.follow(GUIDE, "Protect a container");
    let redis = |host, words| site.on(host, &format!("REDISCLI_AUTH=secret redis-cli -e {words}"));
    for _ in 0..2 {
        site.await_pair();
        site.on('c', "outlive switchover shop");
    }
    assert_eq!(site.await_pair(), 'a');
    redis('a', "set order paid");
    site.on('a', "docker commit $(docker create redis redis-server) redis:8");
    site.copy_images("docker", "redis:8");
    // The operator is so slow on the owner that `run` has given the mount up.
    let slowly = "docker rm shop
        [ $(hostname) = b ] ||
            timeout 120 sh -c \"until outlive status | grep 'NO PRIMARY.*nocopy'; do sleep 0.1; done\"";
    site.follow_with(GUIDE, "Upgrade a container", |it| {
        it.replace("docker rm shop", slowly)
    });
    assert_eq!(site.await_pair(), 'a');
    site.on('c', "outlive switchover shop");
    assert_eq!(redis('b', "get order"), "paid\n");
    assert_eq!(site.on('b', "docker ps --format '{{.Image}}'"), "redis:8\n");
}

#[test]
fn a_backup_host_is_ready_only_with_the_same_container() {
    let Some(site) = site_with("docker") else { return };
    let create = |options: &str| {
        format!("docker rm --force shop; docker create --name shop {options} redis redis-server")
    };
    let enable = "outlive service enable run --name shop --dir /srv/shop --container shop --may-differ NODE";
    site.on(
        'a',
        &format!("{}; {enable}", create("--env PASSWORD=new --env NODE=a")),
    );
    site.on('b', enable);
    site.await_status("the container shop was not found");
    site.on('b', &create("--env PASSWORD=new --volume /srv/mistyped:/data"));
    site.await_status("in its volumes");
    // Docker accepts the question by which a ready host hears of such a change.
    eventually("it listens", || {
        site.try_on('b', "pgrep --older 2 --full '^docker events'")
            .is_ok()
    });
    site.on('b', &create("--env PASSWORD=old"));
    site.await_status("in its environment");
    assert!(site.try_on('c', "outlive switchover shop").is_err());
    site.on('b', &create("--env PASSWORD=new --env NODE=b"));
    let hostname = site.on('a', "docker exec shop busybox hostname");
    let named = format!("--hostname {}", hostname.trim());
    site.await_status(&named);
    site.on('b', &create(&format!("{named} --env PASSWORD=new --env NODE=b")));
    site.await_pair();

    site.on('b', &create(&format!("{named} --env PASSWORD=newer")));
    site.on('b', &format!("{enable} --accept-changes"));
    site.await_pair();
    site.on('c', "outlive switchover shop");
    site.await_status("differs from that on b in its environment");
}

#[test]
fn a_project_follows_its_files_and_leaves_other_projects_of_its_name_alone() {
    let Some(site) = site_with("docker") else { return };
    let other = "services: {mail: {image: wiki, init: true}}\n";
    site.on(
        'a',
        &(install("/etc/wiki/compose.yaml", other) + "cd /etc/wiki; docker compose up --detach"),
    );
    protect_project(&site);
    site.await_pair();
    let on_a = |script: &str| site.on('a', &format!("cd /opt/wiki; {script}"));
    on_a("cp compose.yaml plain.yaml
        echo '  worker: {image: wiki, init: true, volumes: [./jobs:/jobs]}' >> compose.yaml; docker compose up --detach");
    site.await_status("a runs worker, which this host lacks");
    eventually("its volume is kept", || {
        site.try_on(
            'a',
            "test -L /opt/wiki/jobs; docker exec wiki-worker-1 busybox touch /jobs/one",
        )
        .is_ok()
    });
    on_a("cp plain.yaml compose.yaml; docker rm --force wiki-worker-1");
    site.await_pair();

    on_a("docker compose run --rm tool busybox touch /notes/one
        echo 'services: {app: {volumes: [./app.conf:/app.conf:ro]}}' > compose.override.yaml; touch app.conf; docker compose up --detach");
    site.await_status("compose.override.yaml is missing: copy the project's files with `scp a:");
    site.on('b', "echo 'services: {}' > /opt/wiki/compose.override.yaml");
    site.await_status("app differs from that on a in its volumes");
    site.on(
        'b',
        &install(
            "/opt/wiki/compose.override.yaml",
            &on_a("cat compose.override.yaml"),
        ),
    );
    site.await_status("app mounts /opt/wiki/app.conf, which is missing here");
    site.on('b', "touch /opt/wiki/app.conf");
    site.await_pair();

    let log = || site.on('a', "journalctl --unit outlive-run@wiki");
    assert!(!log().contains("the program failed"), "{}", log());
    site.on('a', "docker stop wiki-db-1");
    eventually("it is named", || {
        log().contains("the container wiki-db-1 has ended with exit code 0")
    });
    eventually("it runs again", || {
        site.try_on('a', "redis-cli -e -a secret -p 8080 ping").is_ok()
    });
    site.await_pair();
    site.on('c', "outlive switchover wiki");
    assert_eq!(site.on('a', "docker ps --format '{{.Names}}'"), "wiki-mail-1\n");
    site.on(
        'b',
        "cd /opt/wiki; docker compose run --rm tool busybox ls /notes/one",
    );
}
