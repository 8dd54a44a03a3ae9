//! Compares the members that a manager names with those that etcd counts.
//!
//! The messages are declared here, because the library panics at the list of etcd's gRPC proxy,
//! which has no header.

use std::collections::BTreeSet;
use std::net::IpAddr;

use tonic::Status;
use tonic::client::Grpc;
use tonic::codegen::http::uri::{PathAndQuery, Uri};
use tonic::transport::Channel;

/// A member's answer to `MemberList`.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct MemberList {
    #[prost(message, optional, tag = "1")]
    header: Option<Header>,
    #[prost(message, repeated, tag = "2")]
    members: Vec<Listed>,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
struct Header {
    #[prost(uint64, tag = "1")]
    cluster: u64,
    #[prost(uint64, tag = "2")]
    member: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Listed {
    #[prost(uint64, tag = "1")]
    id: u64,
    /// Empty for a member that has never started.
    #[prost(string, repeated, tag = "4")]
    client_urls: Vec<String>,
    #[prost(bool, tag = "5")]
    is_learner: bool,
}

impl MemberList {
    pub(super) async fn ask(channel: Channel) -> Result<Self, Status> {
        let mut grpc = Grpc::new(channel);
        let ready = grpc.ready().await;
        ready.map_err(|error| Status::unavailable(error.to_string()))?;
        let path = PathAndQuery::from_static("/etcdserverpb.Cluster/MemberList");
        let answer = grpc.unary(tonic::Request::new(()), path, tonic_prost::ProstCodec::default());
        Ok(answer.await?.into_inner())
    }
}

/// Each named URL, with its answer if it gave one.
#[derive(Default)]
pub(super) struct Roll(pub(super) Vec<(String, Option<MemberList>)>);

impl Roll {
    /// Says so if the URLs lead to different clusters.
    pub(super) fn mixture(&self) -> Option<String> {
        let (first, header, _) = self.answers().next()?;
        let (other, ..) = self.answers().find(|(_, it, _)| it.cluster != header.cluster)?;
        Some(format!(
            "--etcd names members of different clusters, {first} and {other}: check their --initial-cluster"
        ))
    }

    /// The members that count towards etcd's majority, but that no URL leads to. Nothing is known
    /// of them. A URL without an answer is taken to stand for one member.
    pub(super) fn unnamed(&self) -> Vec<String> {
        let heard: BTreeSet<_> = self.answers().map(|(_, header, _)| header.member).collect();
        let mut unheard: Vec<_> = self.voters().filter(|it| !heard.contains(&it.id)).collect();
        unheard.sort_by_key(|it| self.0.iter().any(|(url, _)| it.client_urls.contains(url)));
        let unanswered = self.0.len() - self.answers().count();
        unheard.truncate(unheard.len().saturating_sub(unanswered));
        let name = |it: &Listed| format!("member {:x} (not in --etcd)", it.id);
        unheard.into_iter().map(name).collect()
    }

    /// Says so if a manager at `address` loses etcd with one other host, which etcd itself would
    /// survive. Nothing shows whether a URL is a balancer's.
    pub(super) fn lone_member(&self, address: &str) -> Option<String> {
        let (url, first, _) = self.answers().next()?;
        let mut lists = self.0.iter().filter_map(|(_, list)| list.as_ref());
        if lists.any(|list| list.header != Some(first)) {
            return None;
        }
        let host = |it: &str| Some(it.parse::<Uri>().ok()?.host()?.to_owned());
        let is_member = self.voters().flat_map(|it| &it.client_urls).any(|it| it == url);
        let is_loopback = |host: String| {
            host == "localhost"
                || host
                    .trim_matches(['[', ']'])
                    .parse()
                    .is_ok_and(|ip: IpAddr| ip.is_loopback())
        };
        let is_own = host(url) == host(address) || !is_member && host(url).is_some_and(is_loopback);
        let voters = self.voters().count();
        let verb = if self.0.len() == 1 { "names" } else { "reaches" };
        (voters > 2 && !is_own).then(|| format!("its --etcd {verb} only one of etcd's {voters} members"))
    }

    fn answers(&self) -> impl Iterator<Item = (&str, Header, &[Listed])> {
        self.0.iter().filter_map(|(url, list)| {
            let list = list.as_ref()?;
            Some((url.as_str(), list.header?, &list.members[..]))
        })
    }

    fn voters(&self) -> impl Iterator<Item = &Listed> {
        let members = self.answers().take(1).flat_map(|(.., members)| members);
        members.filter(|it| !it.is_learner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(member: u64) -> String {
        format!("http://h{member}:2379")
    }

    /// Members 1 to `voters` and a learner, of which `named` are named, and `silent` is silent.
    fn roll(voters: u64, named: &[u64], silent: u64) -> Roll {
        let listed = |id| Listed {
            id,
            client_urls: vec![url(id)],
            is_learner: id > voters,
        };
        let answer = |member| MemberList {
            header: Some(Header { cluster: 7, member }),
            members: (1..=voters + 1).map(listed).collect(),
        };
        let asked = |&member: &u64| (url(member), (member != silent).then(|| answer(member)));
        Roll(named.iter().map(asked).collect())
    }

    #[test]
    fn a_voter_is_unnamed_only_if_no_url_can_stand_for_it() {
        assert!(roll(3, &[1, 2, 3], 0).unnamed().is_empty());
        assert!(roll(3, &[1, 2, 3], 2).unnamed().is_empty());
        assert_eq!(roll(4, &[1, 2, 3], 2).unnamed(), ["member 4 (not in --etcd)"]);
        assert_eq!(roll(3, &[1, 1, 2], 0).unnamed(), ["member 3 (not in --etcd)"]);
    }

    #[test]
    fn one_url_is_too_few_if_it_leads_to_another_host() {
        assert!(roll(3, &[1], 0).lone_member("h2:7780").is_some());
        assert_eq!(roll(3, &[1], 0).lone_member("h1:7780"), None);
        assert_eq!(roll(1, &[1], 0).lone_member("h2:7780"), None);
        assert_eq!(roll(3, &[1, 3], 0).lone_member("h2:7780"), None);
        assert!(roll(3, &[1, 9], 9).lone_member("h2:7780").is_some());
        assert!(roll(3, &[1, 1], 0).lone_member("h2:7780").is_some());
        let mut balanced = roll(3, &[1], 0);
        balanced.0[0].0 = "http://etcd:2379".to_owned();
        assert!(balanced.lone_member("h2:7780").is_some());
        balanced.0[0].0 = "http://localhost:2379".to_owned();
        assert_eq!(balanced.lone_member("h2:7780"), None);
    }

    #[test]
    fn the_answer_of_a_proxy_proves_nothing() {
        let mut roll = roll(3, &[1, 2, 3], 0);
        roll.0[0].1 = Some(MemberList::default());
        assert_eq!((roll.mixture(), roll.unnamed()), (None, Vec::new()));
    }
}
