//! CPU that the unit's host spends for each commit, for each byte, and while idle.

use std::time::{Duration, Instant};

use outlive::{Bytes, Level, Primary, RegionSpec};
use outlive_fabric::tcp::frame::ANSWER_HEADER_BYTES;
use outlive_harness::{Row, Summary, Target, Unit};

use super::accounts::cpu_time;
use super::peer::Contact;
use super::race::{Baseline, Case, Round};
use super::raw::{AROUND_SET_BYTES, Exchange, SetWriter};
use super::rig::{Rig, make_room, write_first_lap};
use crate::Failure;

const TARGET: Target = Target::times(1.3);
const IDLE_TARGET: Target = Target::Within {
    p50: Some(1.0),
    p99: 1.0,
};
const PAYLOAD: [u8; 64] = [1; 64];
const SET_BYTES: usize = AROUND_SET_BYTES + PAYLOAD.len();
/// Sets that are committed together in one pipeline.
const PIPELINED: u32 = 1000;

/// The two processes that are measured, and the length of a round.
struct Books<'a> {
    rig: &'a Rig<'a>,
    unit: u32,
    peer: u32,
    contact: Contact,
    round_for: Duration,
    state_bytes: usize,
}

/// Does some work and returns how many units of it were done.
type Work<'a> = Box<dyn FnMut() -> Result<f64, Failure> + 'a>;

pub(super) fn measure(rig: &Rig<'_>, rows: &mut Vec<Row>) -> Result<(), Failure> {
    let state_bytes = rig.effort.pick(32 << 20, 32 << 20, 1 << 20);
    let region_bytes = 2 * state_bytes as u64 + rig.journal_bytes();
    let unit = rig.unit_on_memory(region_bytes)?;
    let (Some(process), Some((peer, contact))) = (unit.process_id(), rig.peer_process()) else {
        rig.tell("cpu: left out, the unit's process is none of ours");
        return Ok(());
    };
    let region = unit.region(&RegionSpec::checkpoint(region_bytes).max_snapshot(state_bytes as u64))?;
    let primary = region.primary(Level::Placed)?;
    write_first_lap(&primary)?;
    let books = Books {
        rig,
        unit: process,
        peer,
        contact,
        // Long compared with the 10 ms steps in which the kernel reports CPU time.
        round_for: Duration::from_millis(rig.effort.pick(500, 250, 30)),
        state_bytes,
    };
    rows.extend(books.one_at_a_time(&primary)?);
    rows.extend(books.pipelined(&primary)?);
    rows.extend(books.saved(&primary)?);
    rows.push(books.idle()?);
    primary.close()?;
    Ok(())
}

impl Books<'_> {
    fn one_at_a_time(&self, primary: &Primary) -> Result<Vec<Row>, Failure> {
        let mut raw = Exchange::connect(self.contact, SET_BYTES, ANSWER_HEADER_BYTES)?;
        let ours = Box::new(|| {
            make_room(primary, SET_BYTES)?;
            primary.append(PAYLOAD)?.wait()?;
            Ok(1.0)
        });
        let raw = Box::new(|| raw.turn().map(|()| 1.0));
        self.race("for one 64 B commit at a time", ours, "raw TCP server", raw)
    }

    fn pipelined(&self, primary: &Primary) -> Result<Vec<Row>, Failure> {
        let memory_bytes = usize::try_from(self.rig.journal_bytes()).expect("small");
        let mut raw = SetWriter::connect(self.contact, memory_bytes)?;
        let ours = Box::new(|| {
            make_room(primary, PIPELINED as usize * SET_BYTES)?;
            for _ in 1..PIPELINED {
                drop(primary.append(PAYLOAD)?);
            }
            primary.append(PAYLOAD)?.wait()?;
            Ok(PIPELINED.into())
        });
        let raw = Box::new(|| {
            for _ in 0..PIPELINED {
                raw.write(&PAYLOAD)?;
            }
            raw.finish()?;
            Ok(PIPELINED.into())
        });
        self.race("for a 64 B commit, pipelined", ours, "framed TCP server", raw)
    }

    fn saved(&self, primary: &Primary) -> Result<Vec<Row>, Failure> {
        let state = Bytes::from(vec![1; self.state_bytes]);
        let megabytes = self.state_bytes as f64 / 1e6;
        let mut raw = Exchange::connect(self.contact, self.state_bytes, ANSWER_HEADER_BYTES)?;
        let ours = Box::new(|| {
            primary.save(state.clone())?.wait()?;
            Ok(megabytes)
        });
        let raw = Box::new(|| raw.turn().map(|()| megabytes));
        self.race("for a megabyte saved", ours, "raw TCP server", raw)
    }

    fn race(
        &self,
        what: &str,
        ours: Work<'_>,
        baseline: &'static str,
        raw: Work<'_>,
    ) -> Result<Vec<Row>, Failure> {
        let case = Case {
            group: "cpu",
            name: format!("the unit's {what}"),
            unit: Unit::Microseconds,
        };
        let baseline = Baseline {
            name: baseline,
            target: Some(TARGET),
            round: self.measured(self.peer, raw),
        };
        let rounds = self.rig.effort.pick(20, 2, 1);
        case.race(self.rig, rounds, self.measured(self.unit, ours), vec![baseline])
    }

    /// Repeats the work for a while. The result is the process's CPU time per unit of work.
    fn measured<'a>(&self, process: u32, mut work: Work<'a>) -> Round<'a> {
        let round_for = self.round_for;
        Box::new(move |samples| {
            let (before, began) = (cpu_time(process)?, Instant::now());
            let mut count = work()?;
            while began.elapsed() < round_for {
                count += work()?;
            }
            samples.took(cpu_time(process)?.saturating_sub(before).div_f64(count));
            Ok(())
        })
    }

    /// CPU of a unit with one open region and no traffic except its heartbeat.
    fn idle(&self) -> Result<Row, Failure> {
        let quiet_for = Duration::from_millis(self.rig.effort.pick(3000, 1000, 50));
        let before = cpu_time(self.unit)?;
        std::thread::sleep(quiet_for);
        let share = cpu_time(self.unit)?.saturating_sub(before).as_secs_f64() / quiet_for.as_secs_f64();
        Ok(Row {
            group: "cpu",
            case: "the unit's while a region is open and idle".to_owned(),
            unit: Unit::Percent,
            ours: Summary::of_one(share * 100.0),
            baseline: None,
            target: Some(IDLE_TARGET),
        })
    }
}
