//! The failure of a whole host. Two machines are connected by a cable, and the primary's machine is
//! killed or paused. No connection closes and no adapter reports an error, so the backup can detect
//! the failure only by silence.

use std::time::{Duration, Instant};

use serde_json::Value;

use super::Trouble;
use super::bed::{Bed, RunFolder};
use super::list::OUTLIVE;
use super::machine::{Cable, Dax, Machine, Net, Stream, quoted, show};
use super::runner;
use super::running::{End, Running, broken};
use crate::step::{Failure, root};

/// Silence after which the backup takes over. It is long enough for guests that wait for a
/// processor.
const SUSPECT_AFTER: Duration = Duration::from_secs(5);
/// Time limit from the failure until the backup serves.
const BOUND: Duration = Duration::from_secs(30);
/// Number of sets that are acknowledged before the failure.
const SETS: u64 = 1000;

/// Kills the primary's machine while it writes. The backup must have all acknowledged sets.
pub(super) fn check() -> Result<(), Trouble> {
    let mut pair = Pair::start()?;
    let since = Instant::now();
    let acknowledged = SETS + successes(&pair.lost.kill()?);
    let takeover = Takeover::seen(&mut pair.kept, since)?;
    println!("{acknowledged} sets were acknowledged");
    let judged = takeover.judge(acknowledged);
    judged.map_err(|wrong| Failure::check("the takeover", wrong).into())
}

/// Pauses the primary's machine until after the takeover. The old primary must not acknowledge
/// anything that the new one lacks, and must learn that it is no longer primary.
pub(super) fn back_again() -> Result<(), Trouble> {
    let mut pair = Pair::start()?;
    let since = Instant::now();
    pair.lost.signal("STOP")?;
    let takeover = Takeover::seen(&mut pair.kept, since)?;
    pair.lost.signal("CONT")?;
    let mut said = String::new();
    let end = pair.lost.finish(&mut |stream, piece| {
        match stream {
            Stream::Out => said += &String::from_utf8_lossy(piece),
            Stream::Err => show(stream, piece)?,
        }
        Ok(())
    })?;
    if end != End::Status(0) {
        return Err(Failure::check("the host that was back", end).into());
    }
    let acknowledged = SETS + successes(&said);
    let refused = said.lines().find(|line| line.starts_with('-'));
    println!(
        "{acknowledged} sets were acknowledged, then: {}",
        refused.unwrap_or("nothing")
    );
    let judged = takeover.judge(acknowledged);
    judged.map_err(|wrong| Failure::check("the takeover", wrong).into())
}

fn successes(said: &str) -> u64 {
    said.lines().filter(|line| *line == "+OK").count() as u64
}

/// Two machines, connected by a cable.
struct Pair {
    /// Runs the unit and the backup.
    kept: Running,
    /// Runs the primary, which writes continuously.
    lost: Running,
    _both_see: RunFolder,
}

impl Pair {
    /// Starts both machines. Returns once [`SETS`] sets are acknowledged while the backup follows.
    fn start() -> Result<Self, Trouble> {
        let outlive = &runner::build(&[OUTLIVE])?[&OUTLIVE];
        let both_see = Bed::ready(Machine::default().kernel)?
            .run_folder()
            .map_err(broken)?;
        let start = |end, dax, part: &str| {
            let machine = Machine {
                net: Net::Rxe,
                dax,
                cable: Some(Cable {
                    socket: both_see.path().join("cable"),
                    end,
                }),
                shared: vec![root().to_owned(), both_see.path().to_owned()],
                ..Machine::default()
            };
            let script = format!(
                "outlive={}; work={}; suspect_after={}s; . lab/vm/host-lost.sh; {part}",
                quoted(&outlive.to_string_lossy()),
                quoted(&both_see.path().to_string_lossy()),
                SUSPECT_AFTER.as_secs(),
            );
            machine.start(root(), &["bash", "-c", &script])
        };
        let mut kept = start(0, Dax::Device, "unit_and_backup")?;
        kept.line_with(r#""event":"ready""#)?;
        let mut lost = start(1, Dax::None, "primary")?;
        lost.line_with(r#""role":"primary""#)?;
        kept.line_with(r#""role":"backup""#)?;
        for _ in 0..SETS {
            lost.line_with("+OK")?;
        }
        Ok(Self {
            kept,
            lost,
            _both_see: both_see,
        })
    }
}

/// The takeover as the backup reports it.
struct Takeover {
    /// Time from the failure until the backup served.
    took: Duration,
    /// The backup's own measurements.
    figures: Value,
    /// Number of consecutive sets that the backup has.
    sets: u64,
}

impl Takeover {
    fn seen(kept: &mut Running, since: Instant) -> Result<Self, Failure> {
        let event = kept.line_with(r#""role":"primary""#)?;
        let took = since.elapsed();
        let sets = kept.line_with(" sets are there")?;
        println!("taken over after {:.1} s: {event}\n{sets}", took.as_secs_f32());
        let unreadable = |line: &str| Failure::check("the backup", format!("it said {line}"));
        let event: Value = serde_json::from_str(&event).map_err(|_| unreadable(&event))?;
        let count = sets.split(' ').next().and_then(|count| count.parse().ok());
        Ok(Self {
            took,
            figures: event["takeover"].clone(),
            sets: count.ok_or_else(|| unreadable(&sets))?,
        })
    }

    /// Checks the takeover. `acknowledged` is the number of sets that the old primary acknowledged.
    fn judge(&self, acknowledged: u64) -> Result<(), String> {
        let silence = self.figures["detect_us"].as_u64().map(Duration::from_micros);
        // A broken connection would be detected immediately. The limit is only half of
        // `SUSPECT_AFTER`, because the last set may have arrived a little after the last heartbeat.
        if silence.is_none_or(|silence| silence < SUSPECT_AFTER / 2) {
            return Err("something else than silence told the backup".to_owned());
        }
        if self.took < SUSPECT_AFTER / 2 {
            return Err("the backup took over while the primary lived".to_owned());
        }
        if self.figures["fenced_generation"] != 1 {
            return Err("the old primary was not fenced".to_owned());
        }
        if self.took > BOUND {
            return Err(format!("it took longer than {} s", BOUND.as_secs()));
        }
        if self.sets < acknowledged {
            return Err("sets were acknowledged that the backup does not have".to_owned());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_takeover_is_judged_by_each_of_its_marks() {
        let judged = |detect_us: u32, fenced: u32, took: u64, sets: u64| {
            let takeover = Takeover {
                took: Duration::from_secs(took),
                figures: serde_json::json!({"detect_us": detect_us, "fenced_generation": fenced}),
                sets,
            };
            takeover.judge(1000).is_ok()
        };
        assert!(judged(5_000_000, 1, 6, 1000));
        assert!(!judged(5_000, 1, 6, 1000), "a connection told");
        assert!(!judged(5_000_000, 0, 6, 1000), "not fenced");
        assert!(!judged(5_000_000, 1, 0, 1000), "too early");
        assert!(!judged(5_000_000, 1, 31, 1000), "late");
        assert!(!judged(5_000_000, 1, 6, 999), "one is lost");
    }
}
