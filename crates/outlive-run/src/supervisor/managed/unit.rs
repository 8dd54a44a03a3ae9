//! What systemd says about a unit.

use std::process::Command;

use super::cgroups::Member;
use super::command::{Patience, call};
use super::{Failure, Look};

pub(super) fn systemctl(verb: &str, unit: &str) -> Command {
    let mut command = Command::new("systemctl");
    command.args([verb, "--", unit]);
    command
}

pub(super) fn look(unit: &str, patience: Patience<'_>) -> Result<Look, String> {
    parse(&call(systemctl("show", unit), patience)?)
}

fn parse(shown: &str) -> Result<Look, String> {
    let value = |name: &str| {
        let mut lines = shown.lines().filter_map(|line| line.split_once('='));
        lines.find(|(key, _)| *key == name).map_or("", |(_, value)| value)
    };
    let (id, load) = (value("Id"), value("LoadState"));
    if load != "loaded" {
        return Err(format!(
            "the unit {id} is {}: install or repair it",
            load.replace('-', " ")
        ));
    }
    // Debian's postgresql.service is such a unit, and only starts those of the clusters.
    if !id.ends_with(".service") || value("Type") == "oneshot" {
        return Err(format!(
            "the unit {id} keeps no process that `run` could stop: name the service that does, such as postgresql@17-main.service"
        ));
    }
    let member = Member::Unit(id.to_owned());
    let state = value("ActiveState");
    Ok(Look {
        running: Vec::from_iter((!matches!(state, "inactive" | "failed")).then(|| member.clone())),
        members: vec![member],
        failures: Vec::from_iter((state == "failed").then(|| Failure {
            part: format!("the unit {id}"),
            code: value("ExecMainStatus").parse().unwrap_or(1).max(1),
            was_killed: value("Result") == "timeout",
            at: String::new(),
        })),
        inherits_sockets: value("TriggeredBy").split(' ').any(|it| it.ends_with(".socket"))
            || !matches!(value("FileDescriptorStoreMax"), "" | "0"),
        ..Look::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_must_exist_and_keep_a_process() {
        let with = |lines: &str| {
            parse(&format!(
                "{lines}\nId=db.service\nLoadState=loaded\nActiveState=active"
            ))
        };
        assert_eq!(with("").unwrap().running, [Member::Unit("db.service".to_owned())]);
        let failed = with("ActiveState=failed\nExecMainStatus=7").unwrap();
        assert!(failed.running.is_empty() && failed.failures[0].code == 7);
        let late = with("ActiveState=failed\nResult=timeout").unwrap();
        assert!(late.failures[0].was_killed && !failed.failures[0].was_killed);
        assert!(
            with("LoadState=not-found")
                .unwrap_err()
                .contains("db.service is not found")
        );
        for (line, inherits) in [
            ("TriggeredBy=db.timer", false),
            ("TriggeredBy=db.timer db.socket", true),
            ("FileDescriptorStoreMax=0", false),
            ("FileDescriptorStoreMax=8", true),
        ] {
            assert_eq!(with(line).unwrap().inherits_sockets, inherits, "{line}");
        }
        for other in ["Type=oneshot", "Id=db.socket"] {
            assert!(with(other).unwrap_err().contains("keeps no process"));
        }
    }
}
