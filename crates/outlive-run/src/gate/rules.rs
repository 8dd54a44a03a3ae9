//! The gate's rules for nftables.
//!
//! ```text
//! postrouting  the sender is in one of the service's cgroups    goto sent
//!              it leaves the namespace of a container           goto sent
//!              a reset for a connection that it has closed      goto sent
//! sent         an acknowledgement without data                  accept
//!              to another container of the service              accept
//!              it can confirm nothing that is uncommitted       accept
//!              through the loopback interface                   tag it, and accept
//!              otherwise                                        goto hold
//! prerouting   it has the tag                                   goto local
//! local        the receiver is in one of the service's cgroups  accept
//!              otherwise                                        goto hold
//! hold         a reset                                          queue, or accept without a reader
//!              otherwise                                        queue
//! ```
//!
//! The kernel knows a packet's sender only before the loopback interface, and its receiver only
//! after it. The tag connects the two chains. It is the packet's priority, which nothing uses
//! there, whereas other firewalls use the mark. No other rule sees or changes it, because these
//! chains are the last and the first of their hooks. For the same reason, they see addresses after
//! NAT.
//!
//! The sender's test and the queue are those of xtables. Some kernels lack the queue of nftables,
//! and its test of a cgroup does not work in `postrouting`.
#![allow(
    clippy::host_endian_bytes,
    reason = "registers and xtables use the host's order"
)]

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::os::fd::RawFd;
use std::os::unix::ffi::OsStrExt;

use netlink_packet_core::DefaultNla;
use netlink_packet_netfilter::NetfilterProtoFamily;
use netlink_packet_netfilter::nftables::{
    Bitwise, Cmp, DataAttribute, Expressions, Immediate, InetHookNumber, Meta, MetaKey, Operator, Payload,
    Register, RuleAttribute, Verdict, VerdictAttribute,
};

use super::hooks::Filters;
use super::queue::NF_ACCEPT;
use crate::cgroup::Cgroup;

/// The names of the chains, with the hook and the priority of those that have one.
pub(super) type Chains = [(&'static str, Option<(InetHookNumber, i32)>); 5];

pub(super) const CHAINS: Chains = [
    // Only the confirmation of connection tracking follows.
    ("postrouting", Some((InetHookNumber::PostRouting, i32::MAX - 1))),
    ("sent", None),
    ("prerouting", Some((InetHookNumber::PreRouting, i32::MIN + 1))),
    ("local", None),
    ("hold", None),
];

/// The upper half of the tag. The lower half is the number of the queue.
const TAG: u32 = 0x6f6c_0000;
/// The index of the loopback interface, in every network namespace.
const LOOPBACK: u32 = 1;
/// Begins the comment of a rule that names a cgroup's id.
const COMMENT: &str = "cgroup ";

// The bases of a payload expression.
const NETWORK_HEADER: u32 = 1;
const TRANSPORT_HEADER: u32 = 2;
const TCP: u8 = 6;
/// Offset of the length of TCP's header. The flags follow.
const TCP_LENGTH_AT: u32 = 12;
const TCP_RST: u8 = 0x04;
const TCP_ACK: u8 = 0x10;

/// What the rules of one network namespace cover.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Scope {
    pub(super) cgroups: Cgroups,
    /// The addresses of the service's other containers.
    pub(super) addresses: BTreeSet<IpAddr>,
    /// Whether the namespace is a container's, which may also route packets of other senders.
    pub(super) is_containers: bool,
    pub(super) filters: Option<Filters>,
}

/// Cgroups and all below them, with the ids that they had at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Cgroups(BTreeMap<Cgroup, u64>);

impl Cgroups {
    pub(super) fn of(tops: &[Cgroup]) -> Self {
        let all = tops.iter().flat_map(Cgroup::tree);
        Self(all.filter_map(|it| it.id().map(|id| (it, id))).collect())
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Cgroup> {
        self.0.keys()
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = u64> {
        self.0.values().copied()
    }

    pub(super) fn has(&self, id: u64) -> bool {
        self.0.values().any(|own| *own == id)
    }

    /// The ids of those that the others lack.
    pub(super) fn without(&self, others: &Self) -> Vec<u64> {
        self.ids().filter(|id| !others.has(*id)).collect()
    }

    /// Those that are below no other one of them.
    fn tops(&self) -> impl Iterator<Item = &Cgroup> {
        let is_parent = |parent| self.0.contains_key(&Cgroup::root().below(parent));
        self.all()
            .filter(move |it| !it.path().parent().is_some_and(is_parent))
    }
}

/// A rule's attributes, except for its table.
pub(super) type Rule = Vec<RuleAttribute>;

pub(super) fn of(scope: &Scope, queue: u16) -> Vec<Rule> {
    let tag = (TAG | u32::from(queue)).to_ne_bytes();
    let accept = || verdict(Verdict::Other(NF_ACCEPT), None);
    let goto = |chain| verdict(Verdict::Goto, Some(chain));
    // `struct xt_NFQ_info_v2`: the first queue, their number, and whether it needs no reader.
    let enqueue = |passes: bool| {
        let info = [queue, 1, passes.into()].map(u16::to_ne_bytes);
        xtables("target", "NFQUEUE", 2, [info.as_flattened(), &[0, 0]].concat())
    };
    let leaves_by = |operator| meta(MetaKey::Oif, operator, &LOOPBACK.to_ne_bytes());
    let mut rules = Vec::new();

    for cgroup in scope.cgroups.tops() {
        rules.push(rule("postrouting", [is_sent_from(cgroup), goto("sent")]));
    }
    if scope.is_containers {
        rules.push(rule("postrouting", [leaves_by(Operator::NotEqual), goto("sent")]));
    }
    if let Some(filters) = scope.filters {
        rules.push(rule(
            "postrouting",
            [is_reset(), matches_program(filters.is_of_closed), goto("sent")],
        ));
    }
    let is_within = scope.addresses.iter().map(is_sent_to);
    let may_pass = scope.filters.map(|it| matches_program(it.may_pass));
    for test in bare_acks().into_iter().chain(is_within).chain(may_pass) {
        rules.push(rule("sent", [test, accept()]));
    }
    rules.push(rule(
        "sent",
        [leaves_by(Operator::Equal), set_priority(&tag), accept()],
    ));
    rules.push(rule("sent", [goto("hold")]));

    rules.push(rule(
        "prerouting",
        [meta_is(MetaKey::Priority, &tag), goto("local")],
    ));
    for (cgroup, id) in &scope.cgroups.0 {
        let mut within = rule("local", [is_received_in(cgroup, *id), accept()]);
        within.push(comment(&format!("{COMMENT}{id}")));
        rules.push(within);
    }
    rules.push(rule("local", [goto("hold")]));
    // A reset must reach the clients of a service that has ended.
    rules.push(rule("hold", [is_reset(), enqueue(true)]));
    rules.push(rule("hold", [enqueue(false)]));
    rules
}

/// The id of the cgroup that a rule names. A [sweep](super::sweep) finds its sockets by that.
pub(super) fn cgroup_in(rule: &Rule) -> Option<u64> {
    rule.iter().find_map(|attribute| {
        let RuleAttribute::UserData(data) = attribute else {
            return None;
        };
        let text = str::from_utf8(data.get(2..)?).ok()?;
        text.strip_prefix(COMMENT)?.strip_suffix('\0')?.parse().ok()
    })
}

fn is_tcp() -> Vec<Expressions> {
    meta_is(MetaKey::L4Proto, &[TCP])
}

fn is_reset() -> Vec<Expressions> {
    let reset = Expressions::Bitwise(vec![
        Bitwise::SourceRegister(Register::Reg1),
        Bitwise::DestinationRegister(Register::Reg1),
        Bitwise::Length(1),
        Bitwise::Mask(DataAttribute::Value(vec![TCP_RST])),
        Bitwise::Xor(DataAttribute::Value(vec![0])),
    ]);
    let flags = load(TRANSPORT_HEADER, TCP_LENGTH_AT + 1, 1);
    [is_tcp(), vec![flags, reset, equals(&[TCP_RST])]].concat()
}

/// Tests for acknowledgements without data. They confirm nothing of the program's work, and holding
/// them would slow uploads down.
fn bare_acks() -> [Vec<Expressions>; 4] {
    // Rules cannot subtract, so this lists the usual headers: TCP's without and with timestamps.
    let (v4, v6) = (NetfilterProtoFamily::IPv4, NetfilterProtoFamily::IPv6);
    let headers = [(v4, 20, 20), (v4, 20, 32), (v6, 40, 20), (v6, 40, 32)];
    headers.map(|(family, ip_bytes, tcp_bytes): (_, u32, u8)| {
        let length = ip_bytes + u32::from(tcp_bytes);
        let header = vec![
            load(TRANSPORT_HEADER, TCP_LENGTH_AT, 2),
            equals(&[(tcp_bytes / 4) << 4, TCP_ACK]),
        ];
        let family = meta_is(MetaKey::Nfproto, &[family.into()]);
        [
            meta_is(MetaKey::Length, &length.to_ne_bytes()),
            family,
            is_tcp(),
            header,
        ]
        .concat()
    })
}

fn is_sent_to(address: &IpAddr) -> Vec<Expressions> {
    let (family, load, octets) = match address {
        IpAddr::V4(ip) => (
            NetfilterProtoFamily::IPv4,
            load(NETWORK_HEADER, 16, 4),
            ip.octets().to_vec(),
        ),
        IpAddr::V6(ip) => (
            NetfilterProtoFamily::IPv6,
            load(NETWORK_HEADER, 24, 16),
            ip.octets().to_vec(),
        ),
    };
    [
        meta_is(MetaKey::Nfproto, &[family.into()]),
        vec![load, equals(&octets)],
    ]
    .concat()
}

/// Also matches the cgroups below it. The kernel resolves the path when it gets the rule.
fn is_sent_from(cgroup: &Cgroup) -> Vec<Expressions> {
    // `struct xt_cgroup_info_v2`: four flags, of which the first says that a path follows.
    let mut info = [&[1, 0, 0, 0], cgroup.path().as_os_str().as_bytes()].concat();
    info.resize(528, 0);
    xtables("match", "cgroup", 2, info)
}

fn matches_program(program: RawFd) -> Vec<Expressions> {
    // `struct xt_bpf_info_v1`: the mode in which a descriptor follows, and an unused length.
    let mut info = [&2_u16.to_ne_bytes()[..], &[0, 0], &program.to_ne_bytes()].concat();
    info.resize(528, 0);
    xtables("match", "bpf", 1, info)
}

fn is_received_in(cgroup: &Cgroup, id: u64) -> Vec<Expressions> {
    const NFT_SOCKET_CGROUPV2: u32 = 3;
    let level = u32::try_from(cgroup.path().iter().count()).unwrap_or(u32::MAX);
    let key_register_level = [NFT_SOCKET_CGROUPV2, Register::Reg1.into(), level];
    let socket = other("socket", key_register_level.map(|it| it.to_be_bytes().into()));
    vec![socket, equals(&id.to_ne_bytes())]
}

fn set_priority(value: &[u8]) -> Vec<Expressions> {
    let value = Immediate::Data(DataAttribute::Value(value.into()));
    vec![
        Expressions::Immediate(vec![Immediate::DestinationRegister(Register::Reg1), value]),
        Expressions::Meta(vec![
            Meta::Key(MetaKey::Priority),
            Meta::SourceRegister(Register::Reg1),
        ]),
    ]
}

fn meta_is(key: MetaKey, value: &[u8]) -> Vec<Expressions> {
    meta(key, Operator::Equal, value)
}

fn meta(key: MetaKey, operator: Operator, value: &[u8]) -> Vec<Expressions> {
    let load = Expressions::Meta(vec![Meta::Key(key), Meta::DestinationRegister(Register::Reg1)]);
    vec![load, compare(operator, value)]
}

fn load(base: u32, offset: u32, length: u32) -> Expressions {
    Expressions::Payload(vec![
        Payload::DestinationRegister(Register::Reg1),
        Payload::Base(base),
        Payload::Offset(offset),
        Payload::Len(length),
    ])
}

fn equals(value: &[u8]) -> Expressions {
    compare(Operator::Equal, value)
}

fn compare(operator: Operator, value: &[u8]) -> Expressions {
    Expressions::Cmp(vec![
        Cmp::SourceRegister(Register::Reg1),
        Cmp::Op(operator),
        Cmp::Data(DataAttribute::Value(value.into())),
    ])
}

fn verdict(code: Verdict, chain: Option<&str>) -> Vec<Expressions> {
    let chain = chain.map(|name| VerdictAttribute::Chain(name.to_owned()));
    let verdict = [VerdictAttribute::Code(code)].into_iter().chain(chain);
    vec![Expressions::Immediate(vec![
        Immediate::DestinationRegister(Register::Verdict),
        Immediate::Data(DataAttribute::Verdict(verdict.collect())),
    ])]
}

/// A `match` or a `target` of xtables, with its C structure.
fn xtables(kind: &str, name: &str, revision: u32, info: Vec<u8>) -> Vec<Expressions> {
    vec![other(
        kind,
        [format!("{name}\0").into(), revision.to_be_bytes().into(), info],
    )]
}

/// An expression for which the library has no type, with its attributes 1, 2 and 3.
fn other(name: &str, attributes: [Vec<u8>; 3]) -> Expressions {
    Expressions::Other {
        expression_type: name.to_owned(),
        attributes: Vec::from_iter(
            (1..)
                .zip(attributes)
                .map(|(kind, value)| DefaultNla::new(kind, value)),
        ),
    }
}

/// A comment in the form that `nft` shows: a type, a length, and the text with a zero at its end.
fn comment(text: &str) -> RuleAttribute {
    let length = u8::try_from(text.len() + 1).unwrap_or(u8::MAX);
    RuleAttribute::UserData([&[0, length], text.as_bytes(), &[0]].concat())
}

/// A test that each packet passes, because no interface has a space in its name. `nft` lists it as
/// `oifname != "gate" #"`, so the rest of the rule is a comment in a saved ruleset. `nft` could not
/// load that rest, and it must not hold packets after its gate has ended.
fn begin_listed_comment() -> Vec<Expressions> {
    meta(
        MetaKey::Oifname,
        Operator::NotEqual,
        b"gate\" #\0\0\0\0\0\0\0\0\0",
    )
}

fn rule<const N: usize>(chain: &str, steps: [Vec<Expressions>; N]) -> Rule {
    let steps = [begin_listed_comment()].into_iter().chain(steps);
    let expressions = steps.flatten().map(Into::into);
    vec![
        RuleAttribute::Chain(chain.to_owned()),
        RuleAttribute::Expressions(expressions.collect()),
    ]
}
