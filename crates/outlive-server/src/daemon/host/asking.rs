//! Asks other hosts for their lists.

use futures_util::future::join_all;
use outlive_manager::HostLinks;
use outlive_proto::KnownHosts;
use outlive_proto::v1::HostList;

/// What a running host says.
pub(super) struct Answer {
    pub(super) address: String,
    pub(super) unit: Vec<u8>,
    pub(super) list: HostList,
}

/// The answers of the listed hosts that run.
pub(super) async fn ask_hosts(links: &HostLinks, list: &HostList) -> Vec<Answer> {
    let hosts = list.hosts.iter().filter(|host| !host.manager.is_empty());
    let answers = join_all(hosts.map(|host| ask_host(links, &host.unit))).await;
    answers.into_iter().flatten().collect()
}

/// The answer of the host with this unit address, if it runs. It is told nothing.
pub(super) async fn ask_host(links: &HostLinks, address: &str) -> Option<Answer> {
    let network = HostLinks {
        known: KnownHosts::default(),
        ..links.clone()
    };
    Some(Answer {
        unit: network.exchange(address).await.ok()?,
        address: address.to_owned(),
        list: network.known.list(),
    })
}
