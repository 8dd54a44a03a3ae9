//! From the request that a pair's primary leaves to its successor's first reply.

use std::fmt::Display;
use std::sync::Arc;
use std::time::{Duration, Instant};

use outlive::RegionSpec;
use outlive_harness::{Row, Samples, Unit};
use outlive_pair::{Frozen, Member, Moment, PairConfig, Request, RestoreError, Role, Service};

use super::rig::Rig;
use crate::Failure;
use outlive_server::text::size;

/// Copies of the state in memory: one in each member, the snapshot that is read, the one that the
/// successor compares it with, and the unit's.
const COPIES: u64 = 5;
const JOURNAL_BYTES: u64 = 1 << 20;
/// A disk that stalls must not cause a takeover.
const SUSPECT_AFTER: Duration = Duration::from_secs(60);

pub(super) fn measure(rig: &Rig<'_>, rows: &mut Vec<Row>) -> Result<(), Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .map_err(failed)?;
    let states = rig.effort.pick(
        vec![(1 << 20, 20), (1 << 30, 3)],
        vec![(1 << 20, 5), (64 << 20, 2)],
        vec![(1 << 16, 1)],
    );
    for (bytes, rounds) in states {
        let case = format!("a state of {}", size(bytes as u64));
        if !rig.has_memory(COPIES * bytes as u64, &case) {
            continue;
        }
        // With less room, the members would warn that the region is nearly full.
        let snapshot_bytes = (bytes as u64 / 8 * 13).next_multiple_of(4096);
        let region_bytes = 2 * snapshot_bytes + JOURNAL_BYTES;
        let unit = rig.unit_on_file(region_bytes)?;
        let region = unit.region(&RegionSpec::checkpoint(region_bytes).max_snapshot(snapshot_bytes))?;
        let join = |number: u32| {
            let mut config = PairConfig::new(region.name(), format!("member-{number}"), None);
            (config.suspect_after, config.max_size) = (SUSPECT_AFTER, Some(region_bytes));
            let service = Ballast {
                edition: number + 1,
                bytes,
                state: Arc::default(),
            };
            let member = Member::start(unit.session.clone(), config, service).map_err(failed)?;
            runtime.block_on(member.settled());
            Ok::<_, Failure>(member)
        };
        let (mut primary, mut pauses) = (join(0)?, Samples::default());
        runtime.block_on(first_reply(&primary))?;
        for round in 1..=rounds {
            rig.interrupt.check()?;
            let next = join(round)?;
            let began = Instant::now();
            let (_, replied) = runtime.block_on(async { tokio::join!(primary.leave(), first_reply(&next)) });
            pauses.took(replied? - began);
            primary = next;
        }
        runtime.block_on(primary.leave());
        rows.extend(pauses.summary(false).map(|ours| Row {
            group: "deploy",
            case,
            unit: Unit::Microseconds,
            ours,
            baseline: None,
            target: None,
        }));
    }
    Ok(())
}

async fn first_reply(member: &Member) -> Result<Instant, Failure> {
    member.wait_until(|view| view.role == Role::Primary).await;
    member.call(Request::plain("fill")).await.map_err(failed)?;
    Ok(Instant::now())
}

fn failed(error: impl Display) -> Failure {
    Failure::new(error.to_string())
}

/// A state that needs no encoding. The first request gives it its size.
struct Ballast {
    edition: u32,
    bytes: usize,
    state: Arc<Vec<u8>>,
}

impl Service for Ballast {
    fn edition(&self) -> u32 {
        self.edition
    }

    fn is_read_only(&self, _request: &[u8]) -> bool {
        false
    }

    fn apply(&mut self, _request: &[u8], _at: Moment) -> Vec<u8> {
        if self.state.is_empty() {
            self.state = Arc::new(vec![1; self.bytes]);
        }
        Vec::new()
    }

    fn query(&self, _request: &[u8], _at: Moment) -> Vec<u8> {
        Vec::new()
    }

    fn snapshot(&self) -> Vec<u8> {
        self.state.to_vec()
    }

    fn freeze(&self) -> Option<Frozen> {
        let state = Arc::clone(&self.state);
        Some(Frozen::new(move |to| to.write_all(&state)))
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.state = Arc::new(snapshot.to_vec());
        Ok(())
    }
}
