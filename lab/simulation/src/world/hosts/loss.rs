//! Packet loss as TCP shows it on a kernel that cannot retransmit sooner: one direction of one
//! connection stalls for 200, 400 or 800 ms, and then everything arrives.

use std::thread::{scope, sleep};
use std::time::Duration;

use crate::machine;
use crate::world::actor::{Actor, UNITS};
use crate::world::networks::Networks;

/// The pauses between two stalls of a connection, in milliseconds. Their mean is that of requests
/// every 20 ms on a network that loses 3 % of all packets.
const PAUSES_MS: (u64, u64) = (60, 600);

/// Holds back what each of these actors sends to the other one.
pub(super) fn stall(networks: &Networks, ways: &[(Actor, Actor)], time: Duration) {
    let block = |blocked| {
        ways.iter()
            .for_each(|(from, to)| networks.block(*from, *to, blocked))
    };
    block(true);
    sleep(time);
    block(false);
}

/// Stalls every connection of a member or a manager to another host's unit, each independently.
pub(super) fn stall_at_random(networks: &Networks, time: Duration) {
    let until = machine::now() + time;
    scope(|threads| {
        for host in 0..UNITS {
            for unit in (0..UNITS).filter(|unit| *unit != host).map(Actor::Unit) {
                for client in [Actor::Member(host), Actor::ManagerOn(host)] {
                    threads.spawn(move || keep_stalling(networks, client, unit, until));
                }
            }
        }
    });
}

fn keep_stalling(networks: &Networks, client: Actor, unit: Actor, until: Duration) {
    while machine::now() < until {
        sleep(Duration::from_millis(
            PAUSES_MS.0 + machine::below(PAUSES_MS.1 - PAUSES_MS.0),
        ));
        let way = if machine::below(2) == 0 {
            (client, unit)
        } else {
            (unit, client)
        };
        let ms = match machine::below(10) {
            0 => 800,
            1 | 2 => 400,
            _ => 200,
        };
        stall(networks, &[way], Duration::from_millis(ms));
    }
}
