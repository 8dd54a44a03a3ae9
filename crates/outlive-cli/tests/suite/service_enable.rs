//! The files that `outlive service enable` writes. The command sees this test's folders as `/etc`
//! and `/run`, and a script stands in for `systemctl`.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use crate::support::{Outcome, World, ends_well};

/// A start does what the packaged unit says about `$ONCE`, and records the result. With `HANG_UP`,
/// the waiting command is ended first.
const SYSTEMCTL: &str = r#"#!/bin/bash
case $1 in show) echo loaded; exit ;; start | restart) ;; *) exit ;; esac
[ -z "$HANG_UP" ] || kill -KILL $PPID
unit=$(sed "s/%N/${2%.service}/g" "$PACKAGED/${2/@*./@.}")
eval "$(sed -n '/once/s/^ExecStartPre=+//p' <<< "$unit")"
file=$(sed -n '/once/s/^EnvironmentFile=-//p' <<< "$unit")
grep -q '^ExecStart=.* $ONCE' <<< "$unit" && [ -e "$file" ] && once=$(sed -n 's/^ONCE=//p' "$file")
echo "[$once]" >> starts
"#;
const ISOLATE: &str = r#"mount --bind etc /etc && mount --bind run /run && exec "$0" "$@""#;

struct Host(World);

impl Host {
    fn new() -> Option<Self> {
        let probe = Command::new("unshare").args(["--mount", "true"]).output();
        if !probe.is_ok_and(|it| it.status.success()) {
            eprintln!("SKIPPED: it needs root and namespaces");
            return None;
        }
        let host = Self(World::new());
        for folder in ["bin", "etc/systemd/system", "run/systemd/system"] {
            fs::create_dir_all(host.0.path(folder)).unwrap();
        }
        host.write("bin/systemctl", SYSTEMCTL, 0o755);
        Some(host)
    }

    fn write(&self, name: &str, text: &str, mode: u32) {
        fs::write(self.0.path(name), text).unwrap();
        fs::set_permissions(self.0.path(name), PermissionsExt::from_mode(mode)).unwrap();
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.0.path(name)).unwrap()
    }

    /// Runs a shell script in which `outlive` is the command.
    fn shell(&self, script: &str, code: i32) -> Outcome {
        let script = format!("words=(\"$0\" \"$@\"); outlive() {{ \"${{words[@]}}\" \"$@\"; }}; {script}");
        let isolated = ["--mount", "sh", "-c", ISOLATE, "bash", "-c", &script];
        let mut command = self.0.wrapped("unshare", &isolated, &[]);
        let path = format!(
            "{}:{}",
            self.0.path("bin").display(),
            std::env::var("PATH").unwrap()
        );
        let packaged = concat!(env!("CARGO_MANIFEST_DIR"), "/../../packaging/systemd");
        command
            .current_dir(self.0.path(""))
            .env("PATH", path)
            .env("PACKAGED", packaged);
        ends_well(&mut command, &[code])
    }
}

#[test]
fn an_option_for_one_start_reaches_no_later_one_even_if_the_command_is_killed() {
    let Some(host) = Host::new() else { return };
    let _serve = host.0.serve();
    for (line, option, unit) in [
        ("serve", "--new-medium", "serve"),
        (
            "kv --pair a --size 8MiB --listen 127.0.0.1:1",
            "--discard-state",
            "kv@a",
        ),
        ("run --name b --size 16MiB --dir b --unit b", "--adopt", "run@b"),
    ] {
        // The pipe ends only with the stand-in, which inherits it.
        let enable = format!("HANG_UP=1 outlive service enable {line} {option} 3>&1 | cat");
        host.shell(
            &format!("rm -f starts; {enable}; systemctl start outlive-{unit}.service"),
            0,
        );
        assert_eq!(host.read("starts"), format!("[{option}]\n[]\n"));
        host.shell(&format!("! grep -r -e {option} /etc /run"), 0);
    }
}

#[test]
fn a_member_gets_its_password_and_certificate_as_credentials() {
    let Some(host) = Host::new() else { return };
    let _serve = host.0.serve();
    let enable = "outlive service enable kv --pair a --size 8MiB --listen 127.0.0.1:1";
    let protected = format!("{enable} --password-file 100% --tls-certificate kv.pem --tls-key key.pem");
    for (name, mode) in [("100%", 0o644), ("kv.pem", 0o644), ("key.pem", 0o600)] {
        host.write(name, "text", mode);
    }
    assert!(host.shell(&protected, 2).stderr.contains("chmod 600"));
    host.write("100%", "text", 0o600);
    host.shell(&protected, 0);

    let drop_in = "etc/systemd/system/outlive-kv@a.service.d/outlive-kv-a.conf";
    for (name, file) in [
        ("password-file", "100%%"),
        ("tls-certificate", "kv.pem"),
        ("tls-key", "key.pem"),
    ] {
        let line = format!("\nLoadCredential={name}:{}\n", host.0.path(file).display());
        assert!(host.read(drop_in).contains(&line), "{line}");
        let option = format!("--{name} /run/credentials/outlive-kv@a.service/{name}");
        assert!(host.read("etc/outlive/kv/a.env").contains(&option), "{option}");
    }
    // A credential that the administrator provides needs no drop-in.
    host.shell(
        &format!("{enable} --password-file /run/credentials/outlive-kv@a.service/own"),
        0,
    );
    assert!(!host.0.path(drop_in).exists());
}

#[test]
fn only_a_member_with_an_address_may_change_the_network() {
    let Some(host) = Host::new() else { return };
    let _serve = host.0.serve();
    let enable = "outlive service enable kv --pair a --size 8MiB --listen 0.0.0.0:1 --insecure";
    let drop_in = "etc/systemd/system/outlive-kv@a.service.d/outlive-kv-a.conf";
    host.shell(&format!("{enable} --address 192.0.2.100/24"), 0);
    assert!(
        host.read(drop_in)
            .contains("AmbientCapabilities=CAP_NET_ADMIN CAP_NET_RAW")
    );
    assert!(
        host.read("etc/outlive/kv/a.env")
            .contains("--address 192.0.2.100/24")
    );
    host.shell(enable, 0);
    assert!(!host.0.path(drop_in).exists());
}

#[test]
fn the_service_gets_the_variables_that_its_command_reads() {
    let Some(host) = Host::new() else { return };
    let variables = [
        "OUTLIVE_NO_SHARED_MEMORY=1",
        "OUTLIVE_RDMA=off",
        "OUTLIVE_RDMA_MEMORY=1GiB",
        "OUTLIVE_RDMA_TRAFFIC_CLASS=96",
        "OUTLIVE_ZONE=a",
    ];
    host.shell(
        &format!(
            "{} outlive service enable serve --site=a.example --trust keys",
            variables.join(" ")
        ),
        0,
    );
    let settings = host.read("etc/outlive/serve.env");
    let mut lines = Vec::from_iter(settings.lines().skip(1));
    let options = format!(
        "OPTIONS=--site a.example --trust {}",
        host.0.path("keys").display()
    );
    assert_eq!(lines.pop(), Some(options.as_str()));
    lines.sort_by_key(|line| line.split('=').next());
    assert_eq!(lines, variables);
}
