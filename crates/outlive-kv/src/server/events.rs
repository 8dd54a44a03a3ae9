//! The channels of a sentinel. Only `+switch-master` is ever published, which many client libraries
//! await to follow the primary.

use bytes::Bytes;

use super::moves::Move;
use super::role::split_address;
use crate::channels::{Kind, Message};
use crate::glob;

const SWITCH: &[u8] = b"+switch-master";
/// How the events of Redis Sentinel begin, after their sign.
const STEMS: &str = "* cmd-link config-update convert-to dup-sentinel elected-leader failover fix-slave \
    monitor new-epoch odown promoted-slave pubsub-link reboot redirect-to replica reset-master role-change \
    script- sdown selected-slave sentinel set slave switch tilt try-failover vote-for";

/// Whether a sentinel could have this channel or pattern. Any member accepts it from any client.
pub(super) fn may_be_event(name: &[u8]) -> bool {
    matches!(name, [b'+' | b'-', ..] | [b'*'])
}

/// Whether a sentinel is known to have it. A channel such as `+15550100` is the application's.
pub(super) fn is_event(name: &[u8]) -> bool {
    match name {
        [b'+', ..] if glob::matches(name, SWITCH) => true,
        [b'+' | b'-', rest @ ..] => STEMS.split(' ').any(|stem| rest.starts_with(stem.as_bytes())),
        _ => name == b"*",
    }
}

/// The message that reports a move of the pair's primary.
pub(super) fn switch(pair: &str, moved: &Move) -> Message {
    let [from, to] = [&moved.from, &moved.to].map(|address| {
        let (host, port) = split_address(address).unwrap_or_default();
        format!("{host} {port}")
    });
    Message {
        kind: Kind::Channel,
        channel: Bytes::from_static(SWITCH),
        text: format!("{pair} {from} {to}").into(),
        is_data: false,
    }
}
