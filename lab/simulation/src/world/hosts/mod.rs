//! Faults of whole hosts, with a verdict on time.
//!
//! Each of three hosts runs a unit, a manager and a member of the pair, as a small site does. The
//! units elect the manager. All time-outs are the product's defaults, and a host that dies closes
//! no connection, so a wait for a silent peer costs what it costs in reality.
//!
//! Faults come one at a time, each once the site is whole again. No operator helps. Besides the
//! rules of the [whole system](super):
//! - the clients never go without an acknowledged write for longer than the fault's bound;
//! - regions can be opened and created again within 5 s of a host's death;
//! - a takeover after a host's death reads less than a large snapshot;
//! - neither a switchover nor a slow disk leaves one mirror alone in sync;
//! - stalled connections cause no takeover;
//! - the site becomes whole again, and the manager resyncs a region that no client uses;
//! - in the end, new members find every acknowledged write on the media.

mod loss;
mod script;
pub(super) mod site;

use outlive_media::simulated::Random;
use serde::{Deserialize, Serialize};

use super::actor::UNITS;
use super::{LIMIT, bugs};
use crate::campaign::{Bug, Report, Subject};
use crate::machine;

/// Faults in a run. The later ones meet what the earlier ones have left behind.
const FAULTS: usize = 3;
/// So rarely a run ends with [`HostFault::Unused`], which takes longer than all other faults.
const UNUSED_ONE_IN: u64 = 16;

/// Seeds that are multiples of this have only a [`HostFault::Election`], with its longer suspicion.
const ELECTION_EVERY: u64 = 16;
/// In each block of this many seeds, these have only one kind of fault.
const SEED_BLOCK: u64 = 64;
const RACE_SEED: u64 = 13;
const ONE_MIRROR_SEED: u64 = 29;
const LONG_DEATH_SEED: u64 = 45;
const STALL_SEED: u64 = 21;
const LOSS_SEED: u64 = 37;
/// So rarely a run ends with [`HostFault::OneMirror`].
const ONE_MIRROR_ONE_IN: u64 = 8;

/// Runs of three hosts.
#[derive(Clone, Copy, Debug)]
pub struct Hosts;

/// What happens to the hosts in a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostPlan {
    /// Mirrors of the pair's region.
    pub copies: u32,
    /// Whether the pair's snapshots are too large for a takeover to verify them.
    #[serde(default)]
    pub large: bool,
    /// Replaces the pair's own time. Only [`HostFault::Election`] allows for a longer one.
    #[serde(default)]
    pub suspect_after_ms: Option<u64>,
    /// The faults, in order.
    pub events: Vec<HostFault>,
}

/// The host that a fault hits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Victim {
    /// The host of the pair's primary.
    Primary,
    /// The host of the active manager.
    Manager,
    /// The host with this number.
    Host(u8),
}

/// A fault of a host. Times are in milliseconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[expect(missing_docs, reason = "each variant explains its fields")]
pub enum HostFault {
    /// The host loses power, and boots after this time.
    Death { victim: Victim, down_ms: u64 },
    /// The host loses power, and boots only after a region was opened and another one created.
    LongDeath { victim: Victim },
    /// A host with the primary, a mirror and the active manager loses power. If the next manager is
    /// `hidden`, it reaches the units, but the pair does not reach it.
    Election { hidden: bool },
    /// The primary lives, but reaches no unit except this mirror. It has a single backup.
    OneMirror { mirror: u8 },
    /// The host sends, but receives nothing.
    Deaf { victim: Victim, for_ms: u64 },
    /// The host receives, but nothing that it sends arrives.
    Mute { victim: Victim, for_ms: u64 },
    /// The primary's connection to each mirror stalls in turn, while the backups' connections to
    /// one of the other two members stall too.
    Stall { for_ms: u64, idle: bool },
    /// The connections of the pair keep stalling at random. Then the network is clean again.
    Loss { for_ms: u64, idle: bool },
    /// The disk of a mirror outside the primary's host is slow. Then the primary's host dies.
    Hiccup { flush_ms: u64, for_ms: u64 },
    /// The primary hands over. As soon as its successor serves, this host dies.
    Handover { victim: Victim },
    /// The primary hands over, and each backup reaches a different mirror this much sooner than
    /// the other units.
    Race { lead_ms: u64 },
    /// All managers are killed. Then the primary is, and then its successor.
    Unmanaged,
    /// Each host is shut down and booted, from this one on, as soon as the site is whole.
    RollingReboot { first: u8 },
    /// A byte of the pair's state rots on one of its mirrors. Then all members are replaced by new
    /// ones, which must load that state.
    Rot { mirror: u8, first: AfterRot },
    /// A mirror's host is dead while a set is committed to a region, which is then closed and not
    /// opened again. After the resync, the unit of the other mirror is killed.
    Unused { mirror: u8 },
}

/// What happens between the rot of a byte and the start of new members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AfterRot {
    /// Nothing.
    Nothing,
    /// The unit of another mirror is restarted, so that it is resynced.
    #[serde(alias = "mending")]
    Resync,
    /// The region is scrubbed, and then the unit of another mirror is killed.
    Scrub,
}

impl Subject for Hosts {
    type Plan = HostPlan;

    fn command(&self) -> &'static str {
        "cargo xtask simulate --hosts"
    }

    fn draw(&self, seed: u64) -> HostPlan {
        let mut chance = Random::new(seed);
        let mut plan = HostPlan {
            copies: if chance.below(4) == 0 { 3 } else { 2 },
            large: chance.below(4) == 0,
            suspect_after_ms: None,
            events: (0..FAULTS).map(|_| HostFault::draw(&mut chance)).collect(),
        };
        if chance.below(UNUSED_ONE_IN) == 0 {
            let mirror = u8::from(chance.below(2) == 0);
            plan.events.push(HostFault::Unused { mirror });
        }
        if chance.below(ONE_MIRROR_ONE_IN) == 0 {
            let mirror = u8::from(chance.below(2) == 0);
            plan.events.push(HostFault::OneMirror { mirror });
        }
        if seed.is_multiple_of(ELECTION_EVERY) {
            // From before the earliest election until after the latest one.
            plan.suspect_after_ms = Some(2500 + chance.below(1500));
            let hidden = chance.below(2) == 0;
            plan.events = vec![HostFault::Election { hidden }];
        }
        let idle = (seed / SEED_BLOCK).is_multiple_of(2);
        let events = match seed % SEED_BLOCK {
            STALL_SEED => vec![HostFault::Stall {
                for_ms: 800 >> (seed / SEED_BLOCK % 3),
                idle,
            }],
            LOSS_SEED => vec![HostFault::Loss { for_ms: 10_000, idle }],
            RACE_SEED => vec![HostFault::Race { lead_ms: 1 }],
            // The hard case is the mirror that the backup reads, which may change in each round.
            ONE_MIRROR_SEED => [0, 1, 1, 0].map(|mirror| HostFault::OneMirror { mirror }).into(),
            LONG_DEATH_SEED => {
                let host = u8::try_from(seed / SEED_BLOCK % u64::from(UNITS)).expect("few hosts");
                vec![HostFault::LongDeath {
                    victim: Victim::Host(host),
                }]
            }
            _ => return plan,
        };
        HostPlan {
            copies: 2,
            large: false,
            events,
            ..plan
        }
    }

    fn events(&self, plan: &HostPlan) -> usize {
        plan.events.len()
    }

    fn keep(&self, plan: &HostPlan, kept: &[bool]) -> HostPlan {
        let events = plan.events.iter().zip(kept).filter(|(_, kept)| **kept);
        HostPlan {
            events: events.map(|(event, _)| event.clone()).collect(),
            ..*plan
        }
    }

    fn bugs(&self) -> &'static [Bug] {
        bugs::OF_HOSTS
    }

    fn run(&self, seed: u64, plan: &HostPlan, bug: Option<&str>) -> Report {
        if let Some(bug) = bug {
            bugs::make(bug);
        }
        let plan = plan.clone();
        let options = machine::Options::new(seed).limit(LIMIT);
        Report::of(machine::run(options, move || script::play(seed, &plan)))
    }
}

impl HostFault {
    fn draw(chance: &mut Random) -> Self {
        let host = u8::try_from(chance.below(UNITS.into())).expect("few hosts");
        let victim = match chance.below(4) {
            0 | 1 => Victim::Primary,
            2 => Victim::Manager,
            _ => Victim::Host(host),
        };
        // From less than a backup's patience to longer than that of a standby manager.
        let for_ms = 50 << chance.below(7);
        match chance.below(12) {
            0 | 1 => Self::Death {
                victim,
                down_ms: for_ms,
            },
            2 => Self::LongDeath { victim },
            3 => Self::Deaf { victim, for_ms },
            4 => Self::Mute { victim, for_ms },
            5 => Self::Hiccup {
                flush_ms: 60 + chance.below(440),
                for_ms: 100 + chance.below(600),
            },
            6 => Self::Handover {
                victim: Victim::Host(host),
            },
            7 => Self::RollingReboot { first: host },
            11 => Self::Unmanaged,
            rot => Self::Rot {
                mirror: host,
                first: match rot {
                    8 => AfterRot::Nothing,
                    9 => AfterRot::Resync,
                    _ => AfterRot::Scrub,
                },
            },
        }
    }
}
