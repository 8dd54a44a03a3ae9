//! `outlive service` can be repeated and undone.

use crate::site::{Site, eventually};

#[test]
fn a_pair_and_its_proxy_are_enabled_changed_and_disabled() {
    let Some(site) = Site::new() else { return };
    let kv = |host| {
        format!(
            "outlive service enable kv --pair orders --size 32MiB --insecure --listen 10.77.0.{host}:6379"
        )
    };
    let said = site.on('a', &kv(1));
    for step in [
        "created the region orders",
        "issued the identity orders@a",
        "wrote /etc/outlive/kv/orders.env",
    ] {
        assert!(said.contains(step), "{said}");
    }
    site.on('b', &kv(2));
    let proxy = "outlive service enable proxy orders --listen 127.0.0.1:";
    site.on('c', &format!("{proxy}7000; redis-cli -e -p 7000 set order paid"));

    let process = || site.on('a', "systemctl show --property MainPID outlive-kv@orders");
    let before = process();
    assert_eq!(
        site.on('a', &kv(1)),
        "outlive-kv@orders.service runs, and starts at each boot\n"
    );
    assert_eq!(process(), before);
    site.on('c', &format!("{proxy}7001"));
    assert_eq!(site.on('c', "redis-cli -e -p 7001 get order"), "paid\n");

    for _ in 0..2 {
        site.on('a', "outlive service disable kv orders");
    }
    site.on(
        'a',
        "test -z \"$(ls -A /etc/outlive/kv)\" && ! systemctl is-enabled outlive-kv@orders",
    );
    site.on('a', &kv(1));
    site.await_ok();
    assert_eq!(site.on('c', "redis-cli -e -p 7001 get order"), "paid\n");
}

#[test]
fn a_program_gets_its_arguments_as_typed_and_a_refusal_is_shown() {
    let Some(site) = Site::new() else { return };
    let enable = |options: &str| {
        format!(
            r#"cd /srv; outlive service enable run --name=echo --dir echo {options} -- \
            sh -c 'printf "[%s]" "$@" > said; exec sleep 1000' sh 'x y' '' "it's" '"$HOME" `x` \n %i' -- $'two\nlines' ä"#
        )
    };
    site.on('a', &enable(""));
    let typed = "[x y][][it's][\"$HOME\" `x` \\n %i][--][two\nlines][ä]";
    eventually("it has started", || {
        site.try_on('a', "grep -q ä /srv/echo/said").is_ok()
    });
    assert_eq!(site.on('a', "cat /srv/echo/said"), typed);

    site.on('b', "mkdir /srv/echo; touch /srv/echo/other");
    let refusal = site.try_on('b', &enable("")).unwrap_err();
    assert!(
        refusal.contains("did not start: /srv/echo holds files"),
        "{refusal}"
    );
    site.on('b', &enable("--replace"));
    site.on('b', "rm /srv/echo.aside/*/other && rm -r /srv/echo.aside");
    site.await_pair();
    site.on('b', "systemctl restart outlive-run@echo");
    site.on('b', "! grep -rs -e --replace /etc/outlive /run/outlive | grep .");
    for wrong in [
        "run --name a/b --dir /srv/x -- true",
        "kv --pair x",
        "status",
        "serve --detach",
    ] {
        let refusal = site.try_on('c', &format!("outlive service enable {wrong}"));
        assert!(refusal.unwrap_err().contains("exit status: 2"), "{wrong}");
    }
}
