//! What happens to the release while clients write. Each event begins and ends with a healthy one.

use std::time::{Duration, Instant, SystemTime};

use super::client::{Client, Ledger};
use super::cluster::{Cluster, NODES};
use super::release::{self, Healthy, PAIRS, SITE, await_healthy, await_state};
use super::report::{Event, Report};
use crate::step::Failure;

/// How long a node stays away after writes have resumed. A second stall would begin in this time.
const STAY_AWAY: Duration = Duration::from_secs(5);

struct Run<'a> {
    cluster: &'a Cluster,
    /// One for each of [`PAIRS`].
    ledgers: Vec<Ledger>,
    report: Report,
    healthy: Healthy,
}

/// Installs the chart, plays all events and prints the report. It stops at the first lost write.
pub(super) fn play(cluster: &Cluster, rounds: u32) -> Result<(), Failure> {
    release::helm(cluster, "install")?;
    let healthy = await_healthy(cluster)?;
    let services = PAIRS.iter().map(|pair| release::service(cluster, pair));
    let mut run = Run {
        cluster,
        ledgers: services.map(|it| it.map(Ledger::new)).collect::<Result<_, _>>()?,
        report: Report::begin(healthy.pods.iter().map(|pod| pod.restarts).sum()),
        healthy,
    };
    // First, so that all later events use the certificates that it issues.
    run.upgrade()?;
    for round in 0..rounds {
        for node in NODES {
            run.lose(node, round == 0 && node == NODES[0])?;
        }
        run.restart(Event::SiteRestart, &[format!("statefulset/{SITE}")])?;
    }
    run.restart(
        Event::PairRestart,
        &PAIRS.map(|pair| format!("deployment/{pair}")),
    )?;
    run.delete_pairs()?;
    let acknowledged = run.ledgers.iter().map(|ledger| ledger.acknowledged.len());
    println!("\n{}", run.report.summary(acknowledged.sum()));
    Ok(())
}

impl Run<'_> {
    fn upgrade(&mut self) -> Result<(), Failure> {
        self.watch(Event::Upgrade, NODES[0], |cluster, _| {
            let authority = release::authority(cluster)?;
            release::helm(cluster, "upgrade")?;
            if release::authority(cluster)? != authority {
                return Err(Failure::check("helm upgrade", "it has replaced the authority"));
            }
            Ok(String::new())
        })
    }

    /// Loses a node with the primaries of both pairs. If `is_given_up`, it stays away until
    /// Kubernetes has replaced their pods.
    fn lose(&mut self, node: &str, is_given_up: bool) -> Result<(), Failure> {
        for pair in PAIRS {
            self.move_primary(pair, node)?;
        }
        let mut remark = node.to_owned();
        if self.healthy.has_active_manager(node) {
            remark += ", with the active manager";
        }
        let survivor = if node == NODES[0] { NODES[1] } else { NODES[0] };
        self.watch(Event::NodeLoss, survivor, |cluster, clients| {
            cluster.lose(node)?;
            let lost_at = Instant::now();
            await_writes(clients, lost_at)?;
            await_writes(clients, Instant::now() + STAY_AWAY)?;
            if is_given_up {
                await_replacements(cluster, node)?;
                remark = format!("{remark}; new standbys after {} s", lost_at.elapsed().as_secs());
            }
            cluster.start(node)?;
            Ok(remark)
        })
    }

    fn restart(&mut self, event: Event, workloads: &[String]) -> Result<(), Failure> {
        self.watch(event, NODES[0], |cluster, _| {
            cluster.run(&format!("kubectl rollout restart {}", workloads.join(" ")))?;
            for workload in workloads {
                cluster.run(&format!("kubectl rollout status {workload} --timeout 6m"))?;
            }
            Ok(String::new())
        })
    }

    /// Deletes all pods of the pairs with their directories, so only the regions have the data.
    fn delete_pairs(&mut self) -> Result<(), Failure> {
        let pods = self.healthy.pods.iter().filter(|pod| pod.workload != SITE);
        let names: Vec<&str> = pods.map(|pod| pod.name.as_str()).collect();
        let line = format!("kubectl delete pods {}", names.join(" "));
        self.watch(Event::PairDeletion, NODES[0], |cluster, _| {
            cluster.run(&line).map(|_| String::new())
        })
    }

    /// Makes a pod on `node` the pair's primary.
    fn move_primary(&mut self, pair: &str, node: &str) -> Result<(), Failure> {
        let cluster = self.cluster;
        let is_there = |healthy: &Healthy, role| healthy.member(pair, role).is_some_and(|it| it.node == node);
        if !is_there(&self.healthy, "primary")
            && let Some(backup) = self.healthy.member(pair, "backup").filter(|it| it.node != node)
        {
            // Only `node` is left for the backup's successor.
            cluster.run(&format!("kubectl cordon {}", backup.node))?;
            cluster.run(&format!("kubectl delete pod {}", backup.name))?;
            let healthy = await_healthy(cluster)?;
            cluster.run(&format!("kubectl uncordon {}", backup.node))?;
            self.healthy = healthy;
        }
        if !is_there(&self.healthy, "primary") {
            cluster.run(&format!("kubectl exec {SITE}-0 -- outlive switchover {pair}"))?;
            self.healthy = await_healthy(cluster)?;
        }
        Ok(())
    }

    /// Runs `act` while a client on `node` writes to each pair, until the release is healthy again.
    /// Then it checks all writes so far. `act` returns a remark for the report.
    fn watch(
        &mut self,
        event: Event,
        node: &str,
        act: impl FnOnce(&Cluster, &[Client]) -> Result<String, Failure>,
    ) -> Result<(), Failure> {
        let mut clients = Vec::new();
        for ledger in self.ledgers.drain(..) {
            clients.push(Client::start(ledger, self.cluster.network(node)?));
        }
        await_writes(&clients, Instant::now() + Duration::from_secs(1))?;
        let began = SystemTime::now();
        let remark = act(self.cluster, &clients)?;
        self.healthy = await_healthy(self.cluster)?;
        let mut gaps = [Duration::ZERO; PAIRS.len()];
        for ((pair, client), gap) in PAIRS.iter().zip(clients).zip(&mut gaps) {
            let outcome = client.finish()?;
            if let [first, ..] = outcome.lost[..] {
                let why = format!("{}, beginning with number {first}", outcome.lost.len());
                return Err(Failure::check(
                    format!("{event}: {pair} LOST acknowledged writes"),
                    why,
                ));
            }
            *gap = outcome.gap;
            self.ledgers.push(outcome.ledger);
        }
        self.report.add(event, began, gaps, &remark);
        Ok(())
    }
}

fn await_writes(clients: &[Client], moment: Instant) -> Result<(), Failure> {
    clients.iter().try_for_each(|client| client.await_write(moment))
}

fn await_replacements(cluster: &Cluster, lost: &str) -> Result<(), Failure> {
    await_state("the lost pods were not replaced", || {
        let pods = release::pods(cluster)?;
        let pods = pods.iter().filter(|pod| pod.workload != SITE && pod.node != lost);
        match pods.filter(|pod| pod.is_ready).count() {
            ready if ready == 2 * PAIRS.len() => Ok(()),
            ready => Err(Failure::check("ready pods of the pairs", ready)),
        }
    })
}
