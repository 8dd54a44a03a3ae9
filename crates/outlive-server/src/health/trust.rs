//! Processes that the manager refuses, or that have missed a step of the authority's rotation.

use outlive::status::{CertificateHolder, StatusView, TrustFault};

use super::views::NAMED;
use super::{Kind, Problem};

const NEW_CONTEXT: &str = "Check its clock, or replace its context file with a renewed one, as in `outlive access issue --help`; it needs no restart";

pub(super) fn problems(status: &StatusView) -> impl Iterator<Item = Problem> {
    status
        .trust_faults
        .iter()
        .filter(|fault| !fault.is_idle)
        .map(|fault| {
            let advice = match fault.holder {
                CertificateHolder::Manager => "Correct that before it restarts",
                CertificateHolder::Standby => "Bring every manager to the same step of the rotation",
                CertificateHolder::Unit => {
                    "Let it write its trust folder, or copy its files from the manager's"
                }
                _ if fault.is_refused => NEW_CONTEXT,
                _ => "Let it write its context file, or replace that with a renewed one, as in `outlive access issue --help`",
            };
            let subject = if fault.name.is_empty() {
                &fault.host
            } else {
                &fault.name
            };
            Problem::new(Kind::Untrusted, &[subject], text(fault)).with_remedy(advice, None)
        })
}

/// Refused clients that use no region. They may be why a pair lacks its members.
pub(super) fn notes(status: &StatusView) -> impl Iterator<Item = String> {
    status
        .trust_faults
        .iter()
        .filter(|fault| fault.is_idle)
        .take(NAMED)
        .map(text)
}

/// Keeps the network from being blamed for a silent member, if its host's handshakes fail.
pub(super) fn explain(status: &StatusView, problem: Problem) -> Problem {
    if problem.kind != Kind::PrimaryUnheard {
        return problem;
    }
    let pairs = status
        .pairs
        .iter()
        .filter(|pair| problem.subjects.contains(&pair.name));
    let is_refused = |host: &str| {
        let mut refused = status.trust_faults.iter().filter(|it| it.is_refused);
        refused.any(|it| host.is_empty() || it.host == host)
    };
    match pairs
        .flat_map(|pair| &pair.others)
        .any(|member| is_refused(&member.host))
    {
        true => problem.with_remedy(NEW_CONTEXT, None),
        false => problem,
    }
}

fn text(fault: &TrustFault) -> String {
    let TrustFault { name, host, why, .. } = fault;
    let who = match fault.holder {
        CertificateHolder::Manager => return format!("the active manager cannot read its {name}: {why}"),
        CertificateHolder::Standby => format!("the standby manager at {name}"),
        CertificateHolder::Unit => format!("the unit at {name}"),
        _ if name.is_empty() => format!("a client on {host}"),
        _ => format!("identity {name} on {host}"),
    };
    match fault.is_refused {
        true => format!("{who} keeps failing to log in at the manager, which says: {why}"),
        false => format!("{who} is at another step of the authority's rotation: {why}"),
    }
}
