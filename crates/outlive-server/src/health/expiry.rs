//! Certificates that end soon, or have ended. Whatever renews itself does so long before.

use std::time::{Duration, UNIX_EPOCH};

use outlive::status::{CertificateHolder, ExpiryView, PairView, StatusView};
use outlive_identity::date;

use super::views::{NAMED, members};
use super::{Kind, Problem, heaps};
use crate::text::age_text;

const FIXED_END: &str = "Issue a new one if its access should continue. Otherwise let it end";

pub(super) fn problems(status: &StatusView) -> Vec<Problem> {
    let ending = status.certificates.iter().filter(|it| it.is_ending);
    let (clients, servers): (Vec<_>, Vec<_>) = ending.partition(|it| it.holder == CertificateHolder::Client);
    let (named, others) = clients.split_at(clients.len().min(NAMED));
    let mut problems: Vec<_> = servers
        .iter()
        .chain(named)
        .map(|it| problem(it, status))
        .collect();
    if !others.is_empty() {
        let names: Vec<_> = others.iter().map(|it| it.name.as_str()).collect();
        let text = format!(
            "the certificates of more identities expire soon: {}",
            names.join(", ")
        );
        let problem = Problem::new(Kind::Expiring, &names, text);
        problems.push(match others.iter().all(|it| it.has_fixed_end) {
            true => problem.with_remedy(FIXED_END, None),
            false => problem,
        });
    }
    let services = status.pairs.iter().filter(|pair| !heaps::is_job(pair));
    problems.extend(services.filter_map(ending_access));
    problems
}

/// Names the running members whose access ends soon, and the first of those ends.
fn ending_access(pair: &PairView) -> Option<Problem> {
    let living = members(pair).filter(|member| member.state.lives());
    let (addresses, ends): (Vec<_>, Vec<_>) = living
        .filter_map(|member| Some((member.address.as_str(), member.ending_access.as_ref()?)))
        .unzip();
    let first = ends.into_iter().min_by_key(|end| end.expires_unix_ms)?;
    let text = format!(
        "pair {} will lose its access on {}: {}",
        pair.name,
        addresses.join(" and "),
        describe(first)
    );
    Some(Problem::new(Kind::AccessEnding, &[&pair.name], text))
}

/// Whether a certificate of the standby manager at `address` has expired.
pub(super) fn has_ended_at_standby(status: &StatusView, address: &str) -> bool {
    let mut ended = status.certificates.iter().filter(|it| it.left.is_zero());
    ended.any(|it| it.holder == CertificateHolder::Standby && it.name == address)
}

fn describe(certificate: &ExpiryView) -> String {
    let name = &certificate.name;
    let what = match certificate.holder {
        CertificateHolder::Manager => format!("the manager's {name}"),
        CertificateHolder::Standby => format!("a certificate of the standby manager at {name}"),
        CertificateHolder::Unit => format!("the certificate of the unit at {name}"),
        CertificateHolder::Member => format!("the certificate for clients of pair {name}"),
        _ => format!("the certificate of identity {name}"),
    };
    let on = date(UNIX_EPOCH + Duration::from_millis(certificate.expires_unix_ms));
    let when = match certificate.left {
        Duration::ZERO => format!("expired on {on}, by the manager's clock"),
        left => format!("expires in {}, on {on}", age_text(left)),
    };
    let why = match certificate.obstacle.as_str() {
        "" => "it has not been renewed".to_owned(),
        obstacle => format!("it is not renewed, because {obstacle}"),
    };
    format!("{what} {when}; {why}")
}

fn problem(certificate: &ExpiryView, status: &StatusView) -> Problem {
    let kind = match certificate.left {
        Duration::ZERO => Kind::Expired,
        _ => Kind::Expiring,
    };
    let problem = Problem::new(kind, &[&certificate.name], describe(certificate));
    match certificate.holder {
        _ if certificate.has_fixed_end => problem.with_remedy(FIXED_END, None),
        CertificateHolder::Client if certificate.obstacle.is_empty() => problem.with_remedy(
            "Use its context file, which renews it, or revoke the identity",
            None,
        ),
        CertificateHolder::Standby if status.etcd.is_some() => problem.with_remedy(
            "If it is its --etcd-certificate, restart it with a new one. Otherwise check its trust folder",
            None,
        ),
        _ => problem,
    }
}

#[cfg(test)]
mod tests {
    use outlive_proto::v1;

    use super::*;

    fn judged(ends: &[(v1::CertificateHolder, u64, bool)]) -> Vec<Problem> {
        let end = |&(holder, left_ms, is_ending): &(v1::CertificateHolder, u64, bool)| v1::CertificateEnd {
            holder: holder.into(),
            name: "a".to_owned(),
            left_ms,
            is_ending,
            ..v1::CertificateEnd::default()
        };
        problems(&StatusView::from(v1::StatusResponse {
            certificates: ends.iter().map(end).collect(),
            ..v1::StatusResponse::default()
        }))
    }

    #[test]
    fn an_end_is_a_notice_until_it_has_come() {
        use v1::CertificateHolder::{Manager, Unit};
        let found = judged(&[(Manager, 9, false), (Unit, 9, true), (Manager, 0, true)]);
        let found: Vec<_> = found.iter().map(|it| (it.kind, it.is_notice())).collect();
        assert_eq!(found, [(Kind::Expiring, true), (Kind::Expired, false)]);
    }

    #[test]
    fn no_renewal_is_advised_for_a_fixed_end() {
        let end = v1::CertificateEnd {
            left_ms: 9,
            is_ending: true,
            has_fixed_end: true,
            ..Default::default()
        };
        let status = v1::StatusResponse {
            certificates: vec![end; 5],
            ..Default::default()
        };
        let advice: Vec<_> = problems(&status.into())
            .iter()
            .map(|it| it.remedies[0].advice)
            .collect();
        assert_eq!(advice, [FIXED_END; 4]);
    }

    #[test]
    fn many_identities_share_a_line_and_each_is_a_subject() {
        let found = judged(&[(v1::CertificateHolder::Client, 9, true); 10]);
        let subjects: Vec<_> = found.iter().map(|it| it.subjects.len()).collect();
        assert_eq!(subjects, [1, 1, 1, 7]);
    }
}
