//! Cuts the power at every event of a scenario, recovers what is left, and does the same with the
//! trace of the recovery.

use std::collections::{HashMap, HashSet};
use std::fmt;

use outlive_layout::{Geometry, RegionId};
use outlive_media::simulated::{Cut, Image, Random, SimulatedMedia, Survival};

use crate::bug::Bug;
use crate::content::Content;
use crate::primary::{Primary, Setting, Step};
use crate::region::{InImage, Milestone, Region, Seen, load, recover};

/// How thoroughly to explore a scenario.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Effort {
    /// A cut with at most this many outcomes is tested exhaustively.
    pub(crate) exhaustive: u64,
    /// Number of sampled outcomes of any other cut, in addition to the adversarial ones.
    pub(crate) samples: u64,
    /// One in this many crash states is taken over, and the trace of the takeover is cut, too.
    pub(crate) one_taken_over_of: u64,
    /// Levels of takeovers that are cut again.
    pub(crate) depth: u32,
}

/// For `cargo verify`.
pub(crate) const QUICK: Effort = Effort {
    exhaustive: 64,
    samples: 6,
    one_taken_over_of: 64,
    depth: 2,
};

/// For a long campaign.
pub(crate) const LONG: Effort = Effort {
    exhaustive: 256,
    samples: 12,
    one_taken_over_of: 48,
    depth: 3,
};

/// A crash that a scenario did not survive.
#[derive(Debug)]
pub(crate) struct Failure {
    /// The crashes, from the outermost to the one that was not survived.
    path: Vec<String>,
    what: String,
}

impl Failure {
    /// A failure of the scenario itself.
    pub(crate) fn without_crash(what: String) -> Self {
        Self {
            path: Vec::new(),
            what,
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\n  crashes: {}", self.what, self.path.join(", then "))
    }
}

/// The crash states of all scenarios so far.
#[derive(Debug, Default)]
pub(crate) struct Campaign {
    pub(crate) states: HashSet<u64>,
    /// Power cuts.
    pub(crate) cuts: u64,
    /// Crash states that were recovered and checked.
    pub(crate) recoveries: u64,
    /// Takeovers whose own traces were cut.
    pub(crate) takeovers: u64,
}

impl fmt::Display for Campaign {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} distinct crash states of {} cuts, {} recoveries, {} takeovers cut again",
            self.states.len(),
            self.cuts,
            self.recoveries,
            self.takeovers
        )
    }
}

impl Campaign {
    /// Cuts the power at every event of a finished scenario.
    pub(crate) fn explore<C: Content>(
        &mut self,
        primary: &Primary<C>,
        effort: Effort,
        seed: u64,
    ) -> Result<(), Failure> {
        self.cut_everywhere(primary, effort, seed, &mut Vec::new())
    }

    fn cut_everywhere<C: Content>(
        &mut self,
        primary: &Primary<C>,
        effort: Effort,
        seed: u64,
        path: &mut Vec<String>,
    ) -> Result<(), Failure> {
        // The result of reading an image can be cached, since it does not depend on the event. The
        // promises to compare it with do.
        let mut seen = HashMap::new();
        primary.media.trace().each_cut(|cut| {
            self.cuts += 1;
            let promised = primary.promised(cut.event());
            let visit = &mut |name: String, image: Image| {
                path.push(format!("event {} leaving {name}", cut.event()));
                let failure = |what| Failure {
                    path: path.clone(),
                    what,
                };
                let is_new = !seen.contains_key(&image.fingerprint());
                if is_new {
                    self.states.insert(image.fingerprint());
                    self.recoveries += 1;
                    let left = Left::read(primary, &image).map_err(failure)?;
                    seen.insert(image.fingerprint(), left);
                }
                seen[&image.fingerprint()].keeps(promised).map_err(failure)?;
                if is_new {
                    self.go_on(primary, promised, cut, &image, effort, seed, path)?;
                }
                path.pop();
                Ok(())
            };
            each_image(cut, effort, seed, visit)
        })
    }

    /// Takes over a sample of the crash states, and cuts the trace of the takeover, too.
    #[expect(clippy::too_many_arguments, reason = "one place, called from one other")]
    fn go_on<C: Content>(
        &mut self,
        primary: &Primary<C>,
        promised: &Milestone,
        cut: &Cut<'_>,
        image: &Image,
        effort: Effort,
        seed: u64,
        path: &mut Vec<String>,
    ) -> Result<(), Failure> {
        let lot = Random::new(seed ^ image.fingerprint()).below(effort.one_taken_over_of);
        if effort.depth == 0 || lot != 0 {
            return Ok(());
        }
        // After a power loss all bytes that are left are persistent. After a kill they are only
        // placed.
        let left = [
            ("power", SimulatedMedia::of(image.clone())),
            (
                "kill",
                SimulatedMedia::left(cut.persistent().clone(), image.clone()),
            ),
        ];
        for (name, media) in left {
            self.takeovers += 1;
            path.push(name.to_owned());
            // A different seed for each, since both would otherwise leave mostly the same states.
            let next_seed =
                Random::new(seed.rotate_left(9) ^ image.fingerprint() ^ name.len() as u64).next_u64();
            let next = Primary::take_over(
                primary.setting,
                media,
                &primary.content,
                promised,
                &primary.snapshots,
                next_seed,
            );
            let next = next.and_then(|next| next.run(&afterwards(next_seed)));
            let next = next.map_err(|what| Failure {
                path: path.clone(),
                what,
            })?;
            let effort = Effort {
                depth: effort.depth - 1,
                samples: effort.samples / 2,
                ..effort
            };
            self.cut_everywhere(&next, effort, next_seed, path)?;
            path.pop();
        }
        Ok(())
    }
}

/// What the readers found in a crash state.
struct Left {
    seen: Seen,
    /// Sequence of the loaded checkpoint, also after a clear.
    loaded: u64,
}

impl Left {
    fn read<C: Content>(primary: &Primary<C>, image: &Image) -> Result<Self, String> {
        let (region, snapshots) = (primary.setting.region, &primary.snapshots);
        let image = &primary.setting.seen(image)?;
        let found = recover(&mut InImage(image, region), region, &primary.content, snapshots)?;
        let loaded = load(image, region, &found, snapshots)?;
        Ok(Self {
            seen: found.seen,
            loaded,
        })
    }

    fn keeps(&self, promised: &Milestone) -> Result<(), String> {
        self.seen.keeps(promised)?;
        if self.loaded < promised.verified {
            return Err(format!(
                "the last verified checkpoint is {}, but {} is loaded",
                promised.verified, self.loaded
            ));
        }
        Ok(())
    }
}

fn each_image(
    cut: &Cut<'_>,
    effort: Effort,
    seed: u64,
    visit: &mut dyn FnMut(String, Image) -> Result<(), Failure>,
) -> Result<(), Failure> {
    if let Some(mut every) = cut.every_outcome(effort.exhaustive) {
        return every.try_for_each(|image| visit("one of all outcomes".to_owned(), image));
    }
    let base = seed.wrapping_add((cut.event() as u64) << 20);
    let samples = (0..effort.samples).map(|n| Survival::Sampled(base + n));
    Survival::ADVERSARIAL
        .into_iter()
        .chain(samples)
        .try_for_each(|survival| visit(format!("{survival:?}"), cut.survivors(survival)))
}

/// The steps of a successor before its trace is cut.
fn afterwards(seed: u64) -> Vec<Step> {
    let short = [Step::Append, Step::Append, Step::Commit, Step::Beat];
    let saving = [Step::Append, Step::Save, Step::Append, Step::Commit];
    let clearing = [Step::Clear, Step::Append, Step::Commit, Step::Beat];
    match Random::new(seed).below(6) {
        0 => saving.to_vec(),
        1 => clearing.to_vec(),
        _ => short.to_vec(),
    }
}

/// The steps of a random scenario, between 15 and 44.
pub(crate) fn random_steps(seed: u64, clears: bool) -> Vec<Step> {
    let mut random = Random::new(seed);
    let steps = 15 + random.below(30);
    let step = |_| match random.below(32) {
        0..=16 => Step::Append,
        17..=22 => Step::Commit,
        23..=25 => Step::Beat,
        26..=27 => Step::Save,
        28 => Step::Grow(1 + random.below(3)),
        29 => Step::Reopen,
        _ if clears => Step::Clear,
        _ => Step::Append,
    };
    (0..steps).map(step).collect()
}

/// A small region on its own medium, with room to grow.
pub(crate) fn small_region(seed: u64, bug: Option<Bug>) -> (Setting, Geometry, Image) {
    let mut random = Random::new(seed);
    let slots = if random.below(3) == 0 { 3 } else { 2 };
    let max_snapshot = 4096;
    let size = 3 * 4096 + u64::from(slots) * (4096 + max_snapshot) + 16 * 1024 + 8 * random.below(64);
    let geometry = Geometry::new(size, slots, max_snapshot).expect("it fits");
    let len = size.next_multiple_of(4096) + 8 * 4096;
    let mut id = RegionId([0x5a; 16]);
    id.0[..8].copy_from_slice(&seed.to_le_bytes());
    let region = Region { id, start: 0, len };
    let setting = Setting {
        region,
        bug,
        logged: false,
    };
    (setting, geometry, Image::zeroed(len))
}
