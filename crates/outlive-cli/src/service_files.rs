//! Tests of the systemd units in `packaging/`, against the options that the command has.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;

use crate::usage;

/// Settings that every service of ours must have, with their required values.
const HARDENED: [(&str, &str); 31] = [
    ("StateDirectoryMode", "0700"),
    ("UMask", "0077"),
    ("NoNewPrivileges", "yes"),
    ("CapabilityBoundingSet", ""),
    ("AmbientCapabilities", ""),
    ("RestrictSUIDSGID", "yes"),
    ("RemoveIPC", "yes"),
    ("KeyringMode", "private"),
    ("ProtectSystem", "strict"),
    ("ProtectHome", "yes"),
    ("PrivateTmp", "yes"),
    ("PrivateDevices", "yes"),
    ("DevicePolicy", "closed"),
    ("PrivateUsers", "yes"),
    ("ProtectProc", "invisible"),
    ("ProtectClock", "yes"),
    ("ProtectControlGroups", "yes"),
    ("ProtectHostname", "yes"),
    ("ProtectKernelLogs", "yes"),
    ("ProtectKernelModules", "yes"),
    ("ProtectKernelTunables", "yes"),
    ("RestrictAddressFamilies", "AF_INET AF_INET6 AF_UNIX"),
    ("RestrictNamespaces", "yes"),
    ("RestrictRealtime", "yes"),
    ("LockPersonality", "yes"),
    ("MemoryDenyWriteExecute", "yes"),
    ("SystemCallArchitectures", "native"),
    ("SystemCallFilter", "@system-service ~@privileged @resources"),
    ("SystemCallErrorNumber", "EPERM"),
    ("LimitCORE", "0"),
    ("Restart", "on-failure"),
];
/// Runs any program, which may need whatever the others do without.
const ANY_PROGRAM: &str = "outlive-run@.service";
/// Calls systemctl, which needs root.
const STARTER: &str = "outlive-start@.service";
const MEMBER: &str = "outlive-kv@.service";
const PROXY: &str = "outlive-proxy@.service";
const ACCOUNTS: &str = include_str!("../../../packaging/sysusers/outlive.conf");
/// Settings that must exist, with a value that suits the process.
const BOUNDED: [&str; 5] = [
    "LimitNOFILE",
    "RestartSec",
    "TasksMax",
    "TimeoutStartSec",
    "TimeoutStopSec",
];

/// The settings of a section. The values of a repeated setting are joined.
fn settings<'a>(text: &'a str, section: &str) -> BTreeMap<&'a str, String> {
    let mut settings: BTreeMap<&str, String> = BTreeMap::new();
    let section = text
        .split(&format!("\n[{section}]\n"))
        .nth(1)
        .expect("the section");
    for line in section.lines().take_while(|line| !line.starts_with('[')) {
        if line.starts_with('#') || line.is_empty() {
            continue;
        }
        let (key, value) = line.split_once('=').expect("a setting");
        let values = settings.entry(key).or_default();
        *values = format!("{values} {value}").trim().to_owned();
    }
    settings
}

fn check(name: &str, text: &str) {
    // The service must keep restarting: a disk or a unit may be unavailable for an hour.
    assert_eq!(settings(text, "Unit")["StartLimitIntervalSec"], "0", "{name}");
    let settings = settings(text, "Service");
    assert_eq!(settings["Type"], "notify", "{name}");
    assert_eq!(settings["Restart"], "on-failure", "{name}");
    let line = check_command(name, &settings);
    if [ANY_PROGRAM, STARTER].contains(&name) {
        return;
    }
    for (key, value) in HARDENED {
        assert_eq!(
            settings.get(key).map(String::as_str),
            Some(value),
            "{name}: {key}"
        );
    }
    let reports_boot_id = [MEMBER, "outlive-manager.service", "outlive-serve.service"].contains(&name);
    assert_eq!(
        settings["ProcSubset"],
        if reports_boot_id { "all" } else { "pid" },
        "{name}"
    );
    for key in BOUNDED {
        assert!(settings.contains_key(key), "{name}: {key}");
    }
    let account = &settings["User"];
    let place = settings["StateDirectory"].trim_end_matches("/%i");
    assert_eq!(place, account, "{name}: a place of its own");
    assert_ne!(account, "root", "{name}");
    // Files outside a state folder need an owner that stays the same, and these two have none.
    let has_no_files = [MEMBER, PROXY].contains(&name);
    let is_dynamic = settings.get("DynamicUser").is_some_and(|value| value == "yes");
    let is_fixed = ACCOUNTS.contains(&format!("\nu {account} "));
    assert_eq!((is_dynamic, is_fixed), (has_no_files, !has_no_files), "{name}");
    let state = format!("/var/lib/{account}/");
    for word in line[2..].iter().filter_map(|word| word.to_str()) {
        let path = word
            .split(',')
            .next()
            .map(|word| word.trim_start_matches("file:"));
        if let Some(path) = path.filter(|path| path.starts_with('/')) {
            assert!(path.starts_with(&state), "{name}: {path} is not below {state}");
        }
    }
}

/// Checks that the service starts the command of its name, with options that exist. Returns the
/// words of its command line.
fn check_command(name: &str, settings: &BTreeMap<&str, String>) -> Vec<OsString> {
    let mut line = settings["ExecStart"].clone();
    for variable in settings.get("Environment").map_or("", String::as_str).split(' ') {
        let (variable, value) = variable.split_once('=').unwrap_or_default();
        line = line.replace(&format!("${{{variable}}}"), value);
        line = line.replace(&format!(" ${variable}"), value);
    }
    let line: Vec<OsString> = line.split(' ').map(OsString::from).collect();
    assert_eq!(line[0], "/usr/bin/outlive");
    let arguments = usage::parse(&line).unwrap_or_else(|wrong| panic!("{name}: {wrong:?}"));
    let command = name.trim_start_matches("outlive-").trim_end_matches(".service");
    let command = command.trim_end_matches('@');
    assert!(line[1] == *command, "{name} starts {line:?}: {arguments:?}");
    line
}

#[test]
fn the_service_files_are_hardened_and_start_what_there_is() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../packaging/systemd");
    let mut names = Vec::new();
    for file in std::fs::read_dir(folder).unwrap() {
        let path = file.unwrap().path();
        let name = path.file_name().unwrap().to_str().unwrap().to_owned();
        check(&name, &std::fs::read_to_string(&path).unwrap());
        names.push(name);
    }
    names.sort();
    let expected = [
        "outlive-backup.service",
        "outlive-backup@.service",
        "outlive-kv@.service",
        "outlive-manager.service",
        "outlive-proxy@.service",
        "outlive-run@.service",
        "outlive-serve.service",
        "outlive-start@.service",
        "outlive-unit.service",
    ];
    assert_eq!(names, expected);
}

#[test]
fn a_member_keeps_its_renewed_context_until_it_is_given_another() {
    check_renewal(MEMBER);
}

#[test]
fn a_proxy_keeps_its_renewed_context_until_it_is_given_another() {
    check_renewal(PROXY);
}

fn check_renewal(name: &str) {
    let services = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../packaging/systemd");
    let text = std::fs::read_to_string(services.join(name)).unwrap();
    let settings = settings(&text, "Service");
    assert!(settings["Environment"].contains("OUTLIVE_CONTEXT=%S/"));
    let script = text
        .lines()
        .find_map(|line| line.strip_prefix("ExecStartPre=/bin/sh -ec "))
        .unwrap();
    let script = script.trim_matches('\'').replace("$$", "$");
    let folder = tempfile::tempdir().unwrap();
    let (given, copy) = (folder.path().join("context.json"), folder.path().join("copy"));
    let start = || {
        let mut shell = std::process::Command::new("/bin/sh");
        shell.args(["-ec", &script]).env("OUTLIVE_CONTEXT", &copy);
        let status = shell.env("CREDENTIALS_DIRECTORY", folder.path()).status();
        assert!(status.unwrap().success());
        std::fs::read_to_string(&copy).unwrap()
    };
    std::fs::write(&given, "first").unwrap();
    assert_eq!(start(), "first");
    std::fs::write(&copy, "renewed").unwrap();
    assert_eq!(start(), "renewed");
    std::fs::write(&given, "second").unwrap();
    assert_eq!(start(), "second");
}
