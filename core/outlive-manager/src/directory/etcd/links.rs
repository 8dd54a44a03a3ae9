//! Whether etcd's members reach each other. Two followers that do not still answer every call, but
//! cannot elect a leader. Only their metrics show that.

use std::collections::BTreeSet;

use http_body_util::{BodyExt, Limited};
use hyper::header::HOST;
use hyper::{Request, Uri};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};

use super::{EtcdTls, connection};
use crate::limits;
use crate::site::majority::every;

/// A member's metrics have about 150 kB.
const METRICS_BYTES: usize = 4 << 20;

/// What one member says of its peers. Ids are hexadecimal.
#[derive(Debug, PartialEq, Eq)]
struct Peers {
    own: String,
    reached: BTreeSet<String>,
}

/// Describes each missing link between the members at these URLs. Nothing is known of a member that
/// shows no metrics there.
pub(super) async fn broken(urls: impl Iterator<Item = &String>, tls: Option<&EtcdTls>) -> Vec<String> {
    let asked = urls
        .map(|url| async move { Ok(peers_at(url, tls).await) })
        .collect();
    missing(&Vec::from_iter(
        every(asked).await.into_iter().flatten().flatten(),
    ))
}

async fn peers_at<'a>(url: &'a str, tls: Option<&EtcdTls>) -> Option<(&'a str, Peers)> {
    let metrics = tokio::time::timeout(limits::ETCD_CALL, metrics(url, tls)).await;
    Some((url, Peers::of(&metrics.ok()??)?))
}

fn missing(members: &[(&str, Peers)]) -> Vec<String> {
    let mut found = Vec::new();
    for (index, (url, one)) in members.iter().enumerate() {
        let others = members[index + 1..].iter();
        let apart = others.filter(|(_, other)| !(one.reaches(other) && other.reaches(one)));
        found.extend(apart.map(|(other, _)| format!("{url} and {other}")));
    }
    found
}

async fn metrics(url: &str, tls: Option<&EtcdTls>) -> Option<String> {
    let url = url.parse().ok()?;
    match tls {
        Some(tls) => get(connection::encrypted(&url, tls).await?, &url).await,
        None => get(connection::plain(&url).await?, &url).await,
    }
}

async fn get(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static, url: &Uri) -> Option<String> {
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream))
        .await
        .ok()?;
    // It ends with the sender and the answer.
    tokio::spawn(connection);
    let request = Request::get("/metrics").header(HOST, url.authority()?.as_str());
    let answer = sender
        .send_request(request.body(String::new()).ok()?)
        .await
        .ok()?;
    let body = Limited::new(answer.into_body(), METRICS_BYTES)
        .collect()
        .await
        .ok()?;
    String::from_utf8(body.to_bytes().into()).ok()
}

impl Peers {
    /// Metrics are sorted by name, so a text that has the member's id has all its peers.
    fn of(metrics: &str) -> Option<Self> {
        let labels = |metric: &'static str, label: &'static str| {
            let set = metrics
                .lines()
                .filter(move |line| line.starts_with(metric) && line.ends_with("} 1"));
            set.filter_map(move |line| Some(line.split_once(label)?.1.split_once('"')?.0.to_owned()))
        };
        Some(Self {
            own: labels("etcd_server_id{", "server_id=\"").next()?,
            reached: labels("etcd_network_active_peers{", "Remote=\"").collect(),
        })
    }

    /// Two URLs may lead to one member.
    fn reaches(&self, other: &Self) -> bool {
        self.own == other.own || self.reached.contains(&other.own)
    }
}

#[cfg(test)]
mod tests {
    use outlive_chaos::etcd::Etcd as Server;

    use super::*;

    #[test]
    fn a_link_is_missing_if_either_end_has_lost_it_or_never_had_it() {
        let member = |own, peers: &[(&str, u8)]| {
            let line = |(id, value): &(&str, u8)| {
                format!("etcd_network_active_peers{{Local=\"{own}\",Remote=\"{id}\"}} {value}\n")
            };
            let peers: String = peers.iter().map(line).collect();
            assert_eq!(Peers::of(&peers), None);
            let text = format!("{peers}etcd_server_id{{server_id=\"{own}\"}} 1\n");
            (own, Peers::of(&text).unwrap())
        };
        let (a, b) = (
            || member("a", &[("b", 1), ("c", 1)]),
            || member("b", &[("a", 1), ("c", 1)]),
        );
        assert!(missing(&[a(), a(), b(), member("c", &[("a", 1), ("b", 1)])]).is_empty());
        assert_eq!(
            missing(&[a(), b(), member("c", &[("a", 1), ("b", 0)])]),
            ["b and c"]
        );
        assert_eq!(missing(&[member("c", &[("a", 1)]), a(), b()]), ["c and b"]);
    }

    #[tokio::test]
    async fn real_members_show_whom_they_reach() {
        let [Some(pair), Some(single)] = [2, 1].map(Server::start_or_skip) else {
            return;
        };
        let urls = [pair.endpoints(), single.endpoints()].concat();
        let expected = [0, 1].map(|member| format!("{} and {}", urls[member], urls[2]));
        // A busy member may miss one look.
        let seen = async { while broken(urls.iter(), None).await != expected {} };
        tokio::time::timeout(limits::ETCD_LISTING, seen).await.unwrap();
    }
}
