//! Hosts join and leave a site, and lose power in the middle of that.
//!
//! Each host runs the [`JoinedHost`](outlive_server::election::JoinedHost) of `outlive serve`. One
//! founds the site, three join, one is removed and joins again, and media are replaced. The rules
//! are:
//! - Each change completes once the hosts run again, and nothing but the same command is repeated.
//! - All hosts then store the same list, which is the catalogs', and one manager is active.
//! - A removed host ends, even if it was dead at the time.
//! - The site survives the loss of any remaining host.
//! - No manager serves a site that lacks the region, and no commit is lost.
//!
//! Tokens need certificates, so a joining host begins with the list that its token would bring.

mod host;
mod script;

use outlive_media::simulated::Random;
use serde::{Deserialize, Serialize};

use super::{LIMIT, bugs};
use crate::campaign::{Bug, Report, Subject};
use crate::machine;

const HOSTS: u8 = 4;
/// About as long as an undisturbed change takes.
const CHANGE_US: u64 = 60_000;
/// A host returns before the others have missed it, or after they have elected another manager.
const DOWN_MS: [u64; 2] = [100, 5_000];
const BUGS: &[Bug] = &[
    #[cfg(feature = "deliberate-bugs")]
    Bug {
        name: "new-medium-serves",
        what: "a manager that attaches to a new medium serves an empty site",
        seed: 2,
    },
];

/// Runs in which the list of hosts changes.
#[derive(Clone, Copy, Debug)]
pub struct Joins;

/// What differs between runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinPlan {
    /// The host that is replaced by the fourth.
    leaver: u8,
    /// Whether it dies before the fourth joins.
    is_dead: bool,
    /// Whether the run ends when the third host has joined.
    is_short: bool,
    deaths: Vec<Death>,
}

/// A host loses power during a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Death {
    during: Change,
    victim: u8,
    after_us: u64,
    down_ms: u64,
}

/// The changes of the list, in the order of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Change {
    SecondJoins,
    ThirdJoins,
    FourthJoins,
    Removal,
    Return,
}

impl Subject for Joins {
    type Plan = JoinPlan;

    fn command(&self) -> &'static str {
        "cargo xtask simulate --joins"
    }

    fn draw(&self, seed: u64) -> JoinPlan {
        let mut chance = Random::new(seed);
        let small = |number: u64| u8::try_from(number).expect("there are few hosts");
        let death = |(during, hosts): (Change, u8)| Death {
            during,
            victim: small(chance.below(hosts.into())),
            after_us: chance.below(CHANGE_US),
            down_ms: DOWN_MS[usize::from(chance.below(2) == 0)],
        };
        let changes = [
            (Change::SecondJoins, 2),
            (Change::ThirdJoins, 3),
            (Change::FourthJoins, HOSTS),
            (Change::Removal, HOSTS),
            (Change::Return, HOSTS),
        ];
        JoinPlan {
            deaths: changes.map(death).into(),
            leaver: small(seed % 3),
            is_dead: seed % 2 == 1,
            is_short: false,
        }
    }

    fn events(&self, plan: &JoinPlan) -> usize {
        plan.deaths.len()
    }

    fn keep(&self, plan: &JoinPlan, kept: &[bool]) -> JoinPlan {
        let deaths = plan.deaths.iter().zip(kept);
        JoinPlan {
            deaths: deaths
                .filter_map(|(death, kept)| kept.then_some(*death))
                .collect(),
            ..*plan
        }
    }

    fn bugs(&self) -> &'static [Bug] {
        BUGS
    }

    fn run(&self, seed: u64, plan: &JoinPlan, bug: Option<&str>) -> Report {
        if let Some(bug) = bug {
            bugs::make(bug);
        }
        let (plan, options) = (plan.clone(), machine::Options::new(seed).limit(LIMIT));
        Report::of(machine::run(options, move || script::play(seed, plan)))
    }
}
