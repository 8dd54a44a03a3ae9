//! Describes the transports of members. A fallback to TCP is slower but as safe, so it is no
//! problem of the site's health.

use outlive::status::{MemberView, PairView, TransportKind, TransportView, UnitView};

/// What carries a member's data. `None` if it does not say, or has ended.
pub fn summary(member: &MemberView) -> Option<String> {
    let texts: Vec<_> = in_use(member).map(text).collect();
    (!texts.is_empty()).then(|| texts.join(", "))
}

/// Why the member does not use RDMA, in sentences that lack their subject. A host without an
/// adapter is mentioned only if a unit or another member of the pair has RDMA.
pub fn fallbacks(member: &MemberView, pair: &PairView, units: &[UnitView]) -> Vec<String> {
    let is_rdma = |it: &TransportView| it.kind == TransportKind::Rdma;
    let is_expected =
        units.iter().any(|unit| unit.rdma.is_ok()) || pair.members.iter().flat_map(in_use).any(is_rdma);
    let no_adapter = is_expected.then_some("its host has no RDMA adapter");
    let sentence = |it: &TransportView| {
        let why = it.fallback.as_deref().or(no_adapter)?;
        Some(format!("uses {}: {why}", text(it)))
    };
    in_use(member)
        .filter(|it| !is_rdma(it))
        .filter_map(sentence)
        .collect()
}

fn in_use(member: &MemberView) -> impl Iterator<Item = &TransportView> {
    member.transports.iter().filter(|_| member.state.lives())
}

fn text(transport: &TransportView) -> String {
    match &transport.units[..] {
        [] => transport.kind.to_string(),
        units => format!("{} to {}", transport.kind, units.join(" and ")),
    }
}

#[cfg(test)]
mod tests {
    use outlive_proto::v1;
    use outlive_proto::v1::TransportKind::{Rdma, Tcp, Unspecified};

    use super::*;

    fn transport(kind: v1::TransportKind, fallback: &str, unit: Option<&str>) -> v1::MemberTransport {
        v1::MemberTransport {
            kind: kind.into(),
            fallback: fallback.to_owned(),
            units: unit.into_iter().map(str::to_owned).collect(),
        }
    }

    /// All that is said about the first of two members.
    fn said(first: &[v1::MemberTransport], second: v1::TransportKind) -> Vec<String> {
        let member = |transports| v1::MemberStatus {
            transports,
            ..Default::default()
        };
        let pair = PairView::from(v1::PairStatus {
            members: vec![member(first.to_vec()), member(vec![transport(second, "", None)])],
            ..Default::default()
        });
        let first = &pair.members[0];
        summary(first)
            .into_iter()
            .chain(fallbacks(first, &pair, &[]))
            .collect()
    }

    #[test]
    fn a_missing_adapter_is_mentioned_only_where_others_have_one() {
        let tcp = [transport(Tcp, "", None)];
        assert_eq!(said(&tcp, Tcp), ["TCP"]);
        assert_eq!(
            said(&tcp, Rdma),
            ["TCP", "uses TCP: its host has no RDMA adapter"]
        );
    }

    #[test]
    fn a_fallback_names_its_unit_and_its_reason() {
        let mixed = [
            transport(Rdma, "", Some("a:1")),
            transport(Tcp, "no route", Some("b:1")),
        ];
        assert_eq!(
            said(&mixed, Tcp),
            ["RDMA to a:1, TCP to b:1", "uses TCP to b:1: no route"]
        );
    }

    #[test]
    fn nothing_is_guessed_about_a_member_of_another_release() {
        assert!(said(&[], Rdma).is_empty());
        assert!(said(&[transport(Unspecified, "", None)], Rdma).is_empty());
    }
}
