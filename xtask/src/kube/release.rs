//! The installed chart: what Kubernetes and Outlive say of it, and waits for its states.

use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::cluster::{Cluster, NODES};
use crate::step::Failure;

/// The release, and its StatefulSet.
pub(super) const SITE: &str = "outlive";
/// The program and the key-value pair of `lab/kube/values.yaml`.
pub(super) const PAIRS: [&str; 2] = ["redis", "kv"];
/// Bounds each wait. Kubernetes takes a minute to give up a node, and a busy machine is slow.
pub(super) const PATIENCE: Duration = Duration::from_secs(300);
/// Each look starts `kubectl`, which takes processor time from the cluster.
const LOOK_EVERY: Duration = Duration::from_secs(2);

pub(super) struct Pod {
    pub(super) name: String,
    /// [`SITE`], or one of [`PAIRS`].
    pub(super) workload: String,
    pub(super) node: String,
    address: String,
    pub(super) is_ready: bool,
    pub(super) restarts: u64,
}

/// A release that could lose any one node.
pub(super) struct Healthy {
    pub(super) pods: Vec<Pod>,
    /// The answer of `outlive status`.
    status: Value,
}

/// Runs `helm install` or `helm upgrade`.
pub(super) fn helm(cluster: &Cluster, verb: &str) -> Result<(), Failure> {
    let line = format!("helm {verb} {SITE} /cluster/chart --values /cluster/values.yaml");
    cluster.run(&format!("{line} --wait --wait-for-jobs")).map(drop)
}

/// The pods of the site and the pairs, without those that are being deleted.
pub(super) fn pods(cluster: &Cluster) -> Result<Vec<Pod>, Failure> {
    let list = get(
        cluster,
        &format!("pods --selector app.kubernetes.io/instance={SITE}"),
    )?;
    let pods = items(&list["items"]).filter(|pod| pod["metadata"]["deletionTimestamp"].is_null());
    let pods = pods.map(|pod| {
        let (metadata, status) = (&pod["metadata"], &pod["status"]);
        let containers = items(&status["containerStatuses"]).chain(items(&status["initContainerStatuses"]));
        Pod {
            name: text(&metadata["name"]),
            workload: text(&metadata["labels"]["app.kubernetes.io/name"]),
            node: text(&pod["spec"]["nodeName"]),
            address: text(&status["podIP"]),
            is_ready: items(&status["conditions"]).any(|it| it["type"] == "Ready" && it["status"] == "True"),
            restarts: containers.filter_map(|it| it["restartCount"].as_u64()).sum(),
        }
    });
    Ok(pods.collect())
}

/// The address at which clients reach a pair.
pub(super) fn service(cluster: &Cluster, pair: &str) -> Result<SocketAddr, Failure> {
    let spec = &get(cluster, &format!("service {pair}"))?["spec"];
    let address = format!("{}:{}", text(&spec["clusterIP"]), spec["ports"][0]["port"]);
    let parsed = address.parse();
    parsed.map_err(|error| Failure::check(format!("the Service {pair} has the address {address}"), error))
}

/// The certificate of the site's authority.
pub(super) fn authority(cluster: &Cluster) -> Result<String, Failure> {
    let secret = get(cluster, &format!("secret {SITE}-authority"))?;
    Ok(text(&secret["data"]["tls.crt"]))
}

/// Waits until all pods are ready, and Outlive says `ok` of all managers and of both pairs.
pub(super) fn await_healthy(cluster: &Cluster) -> Result<Healthy, Failure> {
    await_state("the release did not become healthy", || {
        let status = cluster.run(&format!(
            "kubectl exec {SITE}-0 -- outlive status --json --wait 20s"
        ))?;
        let healthy = Healthy {
            status: parse(&status)?,
            pods: pods(cluster)?,
        };
        let ready = healthy.pods.iter().filter(|pod| pod.is_ready).count();
        let is_fit = |manager: &&Value| manager["role"] == "active" || manager["role"] == "standby";
        let managers = items(&healthy.status["managers"]).filter(is_fit).count();
        let is_whole =
            |pair| ["primary", "backup"].map(|role| healthy.member(pair, role).is_some()) == [true; 2];
        if ready != NODES.len() + 2 * PAIRS.len()
            || managers != NODES.len()
            || !PAIRS.into_iter().all(is_whole)
        {
            let why = format!("{ready} pods are ready, and the status is {status}");
            return Err(Failure::check("something is missing", why));
        }
        Ok(healthy)
    })
}

/// Repeats `look` until it succeeds. After [`PATIENCE`], its last failure is the reason.
pub(super) fn await_state<T>(complaint: &str, look: impl Fn() -> Result<T, Failure>) -> Result<T, Failure> {
    let began = Instant::now();
    loop {
        match look() {
            Ok(found) => return Ok(found),
            Err(failure) if began.elapsed() > PATIENCE => return Err(Failure::check(complaint, failure)),
            Err(_) => thread::sleep(LOOK_EVERY),
        }
    }
}

/// Prints what helps to understand a failure.
pub(super) fn show(cluster: &Cluster) {
    for line in [
        "kubectl get nodes,pods,endpointslices --output wide",
        "kubectl get events --field-selector type=Warning,reason!=Unhealthy,reason!=CgroupV1",
    ] {
        eprintln!("{}", cluster.run(line).unwrap_or_else(|why| why.to_string()));
    }
}

impl Healthy {
    /// The pod that is the pair's `primary` or `backup`.
    pub(super) fn member(&self, pair: &str, role: &str) -> Option<&Pod> {
        let pair = items(&self.status["pairs"]).find(|found| found["name"] == pair)?;
        let mut members = items(&pair["members"]).filter(|member| member["role"] == role);
        members.find_map(|member| {
            let address = member["address"].as_str()?.split(':').next()?;
            self.pods.iter().find(|pod| pod.address == address)
        })
    }

    pub(super) fn has_active_manager(&self, node: &str) -> bool {
        let active = items(&self.status["managers"]).find(|manager| manager["role"] == "active");
        let is_active = |pod: &Pod| active.is_some_and(|manager| manager["host_name"] == *pod.name);
        self.pods.iter().any(|pod| pod.node == node && is_active(pod))
    }
}

fn get(cluster: &Cluster, what: &str) -> Result<Value, Failure> {
    parse(&cluster.run(&format!("kubectl get {what} --output json"))?)
}

fn parse(json: &str) -> Result<Value, Failure> {
    serde_json::from_str(json).map_err(|error| Failure::check(format!("cannot read {json}"), error))
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}
