//! Checks the Helm chart without a cluster. `cargo xtask kube` tests it on one.

use std::io;
use std::process::{Command, Output, Stdio};

use crate::step::{Failure, Verdict, describe, root, shown};

const CHART: &str = "packaging/helm/outlive";
const VALUES: &str = "lab/kube/values.yaml";

/// Values that the test cluster leaves at their defaults, each with a text that it must cause.
const ACCEPTED: [(&str, &str); 13] = [
    (
        "programs=null,kv=null",
        "metadata.labels['topology.kubernetes.io/zone']",
    ),
    (
        "programs=null,kv=null",
        "topologyKey: topology.kubernetes.io/zone",
    ),
    (
        "authoritySecret=ca,backup.to=s3://bucket/site,backup.keySecret=key",
        "hostname: \"outlive-backup\"",
    ),
    ("programs=null,kv=null", "kind: StatefulSet"),
    (
        "authoritySecret=ca,backup.to=s3://bucket/site,backup.keySecret=key",
        "--to=s3://bucket/site",
    ),
    (
        "authoritySecret=ca,backup.to=/nas/site,backup.keySecret=key,backup.volumeMounts[0].mountPath=/nas",
        "--to=/nas/site",
    ),
    ("site.storageClassName=fast", "storageClassName: \"fast\""),
    ("site.managerOptions={--console}", "- \"--console\""),
    ("programs.redis.user=1000000", "--user=1000000"),
    ("programs.redis.env[0].name=MODE", "{\"name\":\"MODE\"}"),
    ("programs.redis.tolerations[0].key=db", "{\"key\":\"db\"}"),
    ("kv.kv.passwordSecret=word", "secretName: \"word\""),
    (
        "kv.kv.insecure=false,kv.kv.passwordSecret=word,kv.kv.tlsSecret=keys",
        "--tls-key=",
    ),
];

/// Mistakes, each with a text of its error.
const REFUSED: [(&str, &str); 10] = [
    (
        "backup.to=s3://bucket/site,backup.keySecret=key",
        "needs authoritySecret",
    ),
    (
        "authoritySecret=ca,backup.to=s3://bucket/site",
        "set backup.keySecret",
    ),
    (
        "authoritySecret=ca,backup.to=/tmp/site,backup.keySecret=key",
        "vanish with the pod",
    ),
    ("backup.keepFor=1m", "keepFor"),
    ("image=", "set `image`"),
    ("programs.redis.comand=x", "comand"),
    ("programs.redis.port=7784", "choose another port"),
    ("kv.kv.insecure=false", "set passwordSecret and tlsSecret"),
    ("kv.redis.insecure=true", "a name of their own"),
    ("kv.outlive-1.insecure=true", "a name of their own"),
];

/// Lints the chart, and renders it with good and bad values.
pub(crate) fn check() -> Result<Verdict, Failure> {
    match helm(&["version"]).output() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Ok(Verdict::Skipped("Helm is not installed".to_owned()));
        }
        _ => shown(&mut helm(&["lint", "--strict", CHART, "--values", VALUES]))?,
    }
    let mut count = 0;
    for (cases, is_good) in [(&ACCEPTED[..], true), (&REFUSED[..], false)] {
        for (values, expected) in cases {
            let output = render(values)?;
            let said = if is_good { &output.stdout } else { &output.stderr };
            let said = String::from_utf8_lossy(said);
            if output.status.success() != is_good || !said.contains(expected) {
                let errors = String::from_utf8_lossy(&output.stderr);
                println!("error: --set {values} does not cause `{expected}`\n{errors}");
                count += 1;
            } else if said.contains("\nendpoints:") {
                println!("error: an upgrade would overwrite the endpoints of an EndpointSlice");
                count += 1;
            }
        }
    }
    Failure::if_findings("Helm chart", count).map(|()| Verdict::Holds)
}

fn render(values: &str) -> Result<Output, Failure> {
    let mut command = helm(&["template", "outlive", CHART, "--values", VALUES, "--set", values]);
    command.output().map_err(|source| Failure::Start {
        command: describe(&command),
        source,
    })
}

fn helm(arguments: &[&str]) -> Command {
    let mut command = Command::new("helm");
    command.args(arguments).current_dir(root()).stdin(Stdio::null());
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_chart_has_the_version_of_the_workspace() {
        let chart = std::fs::read_to_string(root().join(CHART).join("Chart.yaml")).unwrap();
        for field in ["version", "appVersion"] {
            let line = format!("{field}: {}", env!("CARGO_PKG_VERSION"));
            assert!(chart.lines().any(|found| found == line), "no `{line}`");
        }
    }
}
