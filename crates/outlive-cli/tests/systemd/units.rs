//! Debian's own units under `outlive run --unit`, as in `docs/guides/units.md`.

use outlive_harness::HostEvent;

use crate::client::Counter;
use crate::faults::Protected;
use crate::site::{Site, eventually, install};

const GUIDE: &str = "units.md";

#[test]
fn debians_redis_survives_all_faults_and_can_be_taken_out_again() {
    let Some(site) = Site::new() else { return };
    // As its package leaves it.
    site.on('b', "systemctl enable --now redis-server");
    site.on(
        'a',
        "systemctl enable --now redis-server; redis-cli set earlier kept",
    );
    site.follow(GUIDE, "Protect Redis");
    site.await_pair();
    let said = site.follow(GUIDE, "Try a switchover");
    assert!(said.ends_with("paid\n"), "{said}");
    assert_eq!(
        site.on('b', "REDISCLI_AUTH=secret redis-cli get earlier"),
        "kept\n"
    );
    let redis = Protected {
        name: "cache",
        directory: "/var/lib/redis",
        counter: Counter::Redis(6379),
        restart: "systemctl kill --signal=KILL redis-server; systemctl restart redis-server",
        daemon: None,
    };
    redis.survives_all_faults(&site);
    if site.await_pair() == 'b' {
        site.on('c', "outlive switchover cache");
    }
    let said = site.follow(GUIDE, "Undo it");
    assert!(said.ends_with("paid\n"), "{said}");
    site.await_ok();
}

#[test]
fn a_unit_moves_with_its_address() {
    let Some(site) = Site::new() else { return };
    let address = format!("{}00", outlive_harness::Machines::address('a'));
    for host in ['a', 'b'] {
        site.on(host, "systemctl enable --now redis-server");
    }
    site.follow_with(GUIDE, "Protect Redis", |it| {
        it.replace("--unit", &format!("--address {address}/24 --unit"))
    });
    let redis = |command| {
        let script = format!("REDISCLI_AUTH=secret timeout 9 redis-cli -e -h {address} {command}");
        site.try_on('c', &script)
    };
    site.await_pair();
    redis("set order paid").unwrap();
    site.apply(HostEvent::CutPower, &['a']);
    eventually("b answers at the address", || {
        redis("get order").is_ok_and(|it| it == "paid\n")
    });
}

#[test]
fn debians_postgresql_survives_all_faults() {
    let Some(site) = Site::new() else { return };
    for host in ['a', 'b'] {
        let open = "cd /etc/postgresql/17/main; echo \"listen_addresses = '*'\" >> postgresql.conf
            echo host all all 10.77.0.254/32 trust >> pg_hba.conf; systemctl enable --now postgresql";
        site.on(host, open);
    }
    site.on(
        'a',
        "runuser -u postgres -- psql -c 'create table counter as select 0 as n'",
    );
    site.follow(GUIDE, "Protect PostgreSQL");
    let postgres = Protected {
        name: "db",
        directory: "/var/lib/postgresql/17/main",
        counter: Counter::Postgres,
        restart: "systemctl kill --signal=KILL postgresql@17-main; systemctl restart postgresql@17-main",
        daemon: None,
    };
    postgres.survives_all_faults(&site);
}

#[test]
fn sockets_and_dependent_units_move_with_a_unit_that_has_a_dynamic_user() {
    let Some(site) = Site::new() else { return };
    let idles = "[Service]\nExecStart=/bin/sleep 1000\n[Install]\nWantedBy=multi-user.target\n";
    let units = [
        ("store.socket", "[Socket]\nListenStream=8000\n[Install]\nWantedBy=sockets.target\n".to_owned()),
        ("store.service", "[Service]\nDynamicUser=yes\nStateDirectory=store\nWorkingDirectory=%S/store\nExecStart=gunicorn sets:uploads()\n".to_owned()),
        ("shop.service", format!("[Unit]\nRequires=store.service\nAfter=store.service\n{idles}")),
        ("mail.service", format!("[Unit]\nPartOf=shop.service\n{idles}")),
    ];
    let mut setup = install(
        "/usr/lib/python3/dist-packages/sets.py",
        include_str!("gate/sets.py"),
    );
    setup.extend(
        units
            .iter()
            .map(|(name, text)| install(&format!("/etc/systemd/system/{name}"), text)),
    );
    let request = |host, method| {
        let request = format!("urllib.request.Request('http://localhost:8000/7', method='{method}')");
        site.try_on(
            host,
            &format!(r#"python3 -c "import urllib.request; urllib.request.urlopen({request}, timeout=20)""#),
        )
    };
    let enable = "outlive service enable run --name store --dir /var/lib/private/store --unit store";
    site.on(
        'a',
        &format!("{setup}systemctl daemon-reload; systemctl enable --now store.socket shop mail"),
    );
    request('a', "PUT").unwrap();
    site.on('a', enable);
    site.on('b', &format!("{setup}systemctl daemon-reload; systemctl enable store.socket shop mail; install -dm 700 /var/lib/private; {enable}"));
    let states = |host| {
        site.on(
            host,
            "systemctl is-active store.socket store shop mail | sort -u || true",
        )
    };
    site.await_pair();
    eventually("all run on a", || states('a') == "active\n");
    site.on('c', "outlive switchover store");
    eventually("all run on b", || states('b') == "active\n");
    request('b', "GET").unwrap();
    site.apply(HostEvent::ShutDown, &['a']);
    site.apply(HostEvent::Boot, &['a']);
    assert_eq!(site.await_pair(), 'b');
    assert_eq!(states('a'), "inactive\n");
    assert!(
        !site
            .on('a', "journalctl --boot --unit outlive-run@store")
            .contains("was killed")
    );
}

#[test]
fn a_unit_is_killed_before_a_write_fails() {
    let Some(site) = Site::new() else { return };
    let writer = "exec 3> $1; while echo >&3; do :; done; echo $1 >> /run/failed";
    site.on(
        'a',
        &format!(
            r"echo 'write() {{ {writer}; }}; for name in a b c d; do write $name & done; wait' > /opt/careless
            printf '[Service]\nWorkingDirectory=/srv/careless\nExecStart=/bin/sh /opt/careless\n' > /etc/systemd/system/careless.service
            systemctl daemon-reload; touch /run/failed
            outlive service enable run --name careless --dir /srv/careless --unit careless"
        ),
    );
    let mut killed = String::new();
    for whom in ["main", "main", "all"] {
        let running = "systemctl is-active --quiet careless; test -s /srv/careless/d
            systemctl show --property MainPID outlive-run@careless";
        eventually("it writes under a new `run`", || {
            let run = site.try_on('a', running).ok().filter(|it| *it != killed);
            run.map(|run| killed = run).is_some()
        });
        let kill = format!("systemctl kill --kill-whom={whom} --signal=KILL outlive-run@careless");
        site.on('a', &kill);
    }
    site.on('a', "systemctl stop outlive-run@careless");
    assert_eq!(site.on('a', "cat /run/failed"), "");
}

#[test]
fn a_backup_host_warns_of_a_missing_unit_and_lets_nothing_else_start_it() {
    let Some(site) = Site::new() else { return };
    let run = "systemd-run --quiet --unit protection --setenv OUTLIVE_CONTEXT \
        outlive run --name idle --dir /srv/idle --size 32MiB --unit idle";
    let write_unit = r"printf '[Service]\nExecStart=/bin/sleep 1000\n' > /etc/systemd/system/idle.service; systemctl daemon-reload";
    let refusal = site.try_on('a', "outlive run --name idle --dir /srv/idle --unit postgresql");
    assert!(refusal.unwrap_err().contains("keeps no process"));
    site.on('a', &format!("{write_unit}; {run}"));
    eventually("it runs", || site.try_on('a', "systemctl is-active idle").is_ok());
    site.on('b', run);
    site.await_status("the unit idle.service is not found");
    site.on('b', write_unit);
    site.await_pair();
    site.on('b', "systemctl start idle; ! systemctl is-active idle");
    site.on(
        'b',
        "rm -r /etc/systemd/system/idle.service.d; systemctl daemon-reload; systemctl start idle",
    );
    eventually("it is killed", || {
        site.try_on('b', "systemctl is-active idle").is_err()
    });
    site.on('a', "systemctl stop idle");
    eventually("it runs again", || {
        site.try_on('a', "systemctl is-active idle").is_ok()
    });

    site.on('b', "systemctl stop protection");
    let put_back = |host| site.on(host, "outlive run --name idle --dir /srv/idle --put-back 2>&1");
    site.on('a', "echo later > /srv/idle/file; systemctl stop protection");
    let (behind, current) = (put_back('b'), put_back('a'));
    assert!(behind.contains("has later changes"), "{behind}");
    assert!(!current.contains("warning"), "{current}");
}
