//! What the clients noticed of the hosts' failures.

use std::time::Duration;

use serde_json::{Value, json};

use outlive_server::text::{duration_text, micros};

/// The time in which one host was down.
#[derive(Clone, Debug)]
pub(super) struct Outage {
    pub(super) host: String,
    pub(super) was_primary: bool,
    /// Whether the pair served while the host was down.
    pub(super) served: bool,
    /// The longest time in which no client got a reply, until the site was whole again.
    pub(super) silence: Duration,
    /// Time until a region was created and opened. `None` if that was not tried, or failed.
    pub(super) opened: Option<Duration>,
}

/// The results of the act.
#[derive(Clone, Debug)]
pub(crate) struct HostFigures {
    pub(super) silent: Vec<Outage>,
    pub(super) rebooted: Vec<Outage>,
    /// The host whose mirror was damaged, and whether a scrub repaired that.
    pub(super) damaged: (String, bool),
}

impl Outage {
    fn json(&self) -> Value {
        json!({
            "host": self.host,
            "was_primary": self.was_primary,
            "served": self.served,
            "silence_us": micros(self.silence),
            "opened_us": self.opened.map(micros),
        })
    }
}

impl HostFigures {
    /// What did not hold, if anything.
    pub(crate) fn wrong(&self) -> Option<String> {
        if let Some(outage) = self.outages().find(|outage| !outage.served) {
            return Some(format!("the pair did not serve without host {}", outage.host));
        }
        if let Some(outage) = self.silent.iter().find(|outage| outage.opened.is_none()) {
            return Some(format!("no region could be created without host {}", outage.host));
        }
        let (host, repaired) = &self.damaged;
        (!repaired).then(|| format!("the damaged mirror on host {host} was not repaired"))
    }

    pub(crate) fn json(&self) -> Value {
        let list = |outages: &[Outage]| outages.iter().map(Outage::json).collect::<Vec<_>>();
        json!({
            "silent": list(&self.silent),
            "rebooted": list(&self.rebooted),
            "damaged": { "host": self.damaged.0, "repaired": self.damaged.1 },
            "longest_silence_us": micros(longest(self.outages())),
        })
    }

    pub(crate) fn text(&self) -> String {
        let line = |what: &str, outages: &[Outage]| {
            format!(
                "a host {what}: the pair went on in {} of {}, with no replies for at most {}",
                outages.iter().filter(|outage| outage.served).count(),
                outages.len(),
                duration_text(micros(longest(outages))),
            )
        };
        let opened = self.silent.iter().filter_map(|outage| outage.opened).max();
        let opened = opened.map(|time| duration_text(micros(time)));
        let (host, repaired) = &self.damaged;
        let lines = [
            Some(line("fell silent", &self.silent)),
            opened.map(|time| format!("regions could be created and opened again after at most {time}")),
            Some(line("was rebooted", &self.rebooted)),
            repaired.then(|| format!("a damaged mirror on host {host} was repaired from another one")),
            Some(format!(
                "longest gap of the clients: {}",
                duration_text(micros(longest(self.outages())))
            )),
        ];
        lines.into_iter().flatten().collect::<Vec<_>>().join("\n")
    }

    fn outages(&self) -> impl Iterator<Item = &Outage> {
        self.silent.iter().chain(&self.rebooted)
    }
}

fn longest<'a>(outages: impl IntoIterator<Item = &'a Outage>) -> Duration {
    let silences = outages.into_iter().map(|outage| outage.silence);
    silences.max().unwrap_or_default()
}
