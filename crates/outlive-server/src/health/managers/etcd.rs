//! Whether etcd can elect a manager, now and after the loss of a host.

use std::collections::BTreeSet;

use outlive::status::{EtcdView, StatusView};

use super::{Manager, REDUNDANT, host_in, is_trial, units_by_host};
use crate::health::{Kind, Problem};
use crate::text::count;

pub(super) fn problem(etcd: &EtcdView) -> Option<Problem> {
    if !etcd.away.is_empty() {
        let text = format!(
            "no region can be created, and no other manager can take over ({})",
            etcd.away
        );
        return Some(Problem::new(Kind::EtcdUnreachable, &[], text));
    }
    let members = etcd.endpoints.len();
    if members > 0 && etcd.silent.len() == members {
        let text = format!("etcd takes no new connection at {}", etcd.silent.join(", "));
        let advice = "Check its certificates. Leave the manager running";
        return Some(Problem::new(Kind::EtcdNoSpare, &[], text).with_remedy(advice, None));
    }
    if let Some(pair) = etcd.unlinked.first() {
        let text = format!("one more loss may stop etcd: its members {pair} do not reach each other");
        let advice = "Check firewalls and certificates of their peer ports";
        return Some(Problem::new(Kind::EtcdNoSpare, &[], text).with_remedy(advice, None));
    }
    let answering = etcd
        .endpoints
        .iter()
        .filter(|member| !etcd.silent.contains(member));
    let hosts: Vec<_> = answering
        .map(|member| host_in(member))
        .filter(|host| !host.is_empty() && !is_trial(host))
        .collect();
    let on_each = hosts
        .iter()
        .map(|host| (hosts.iter().filter(|other| *other == host).count(), *host));
    let (lost, host) = on_each.max().unwrap_or((1, ""));
    let after_loss = members.saturating_sub(etcd.silent.len() + lost);
    (members >= REDUNDANT && after_loss <= members / 2).then(|| {
        if lost > 1 {
            let text = format!("the loss of {host} stops etcd: {lost} of its members run there");
            return Problem::new(Kind::EtcdNoSpare, &[], text).with_remedy("Move one to another host", None);
        }
        let text = format!(
            "one more loss stops etcd: no answer from {}",
            etcd.silent.join(", ")
        );
        let problem = Problem::new(Kind::EtcdNoSpare, &[], text);
        match etcd.has_unnamed {
            true => problem.with_remedy("Restart each manager with all members in --etcd", None),
            false => problem,
        }
    })
}

/// An etcd that needs all its members, one of them on a host that the site promises to survive.
pub(super) fn too_small(status: &StatusView, managers: &[Manager]) -> Option<Problem> {
    let members = &status.etcd.as_ref()?.endpoints;
    let mut hosts: BTreeSet<_> = managers.iter().map(|it| host_in(&it.address)).collect();
    if members.len() >= REDUNDANT || hosts.len() < 2 {
        return None;
    }
    hosts.extend(units_by_host(status).into_keys());
    let own = host_in(&managers.first()?.address);
    let places = members.iter().map(|it| host_in(it));
    let mut places = places.map(|host| if is_trial(host) { own } else { host });
    let host = places.find(|host| !is_trial(host) && hosts.contains(host))?;
    let text = format!(
        "no manager can be elected after the loss of {host}: --etcd leads to only {}",
        count(members.len() as u64, "member")
    );
    let advice = "Run etcd on three hosts, and name all members in --etcd";
    Some(Problem::new(Kind::EtcdNoSpare, &[host], text).with_remedy(advice, None))
}
