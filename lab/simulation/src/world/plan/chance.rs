//! Draws the single faults of a plan.

use outlive_media::simulated::Random;

use super::{FIRST_FAULT_US, Fault, Planned, UnitEnd};
use crate::world::actor::{Actor, MEMBERS, UNITS, WRITERS};

/// In one run of this many the unit restarts without its medium, and in another one with an older
/// copy of it.
const MEDIUM_EVERY: u64 = 12;

pub(super) struct Chance(pub(super) Random);

impl Chance {
    pub(super) fn below(&mut self, bound: u64) -> u64 {
        self.0.below(bound)
    }

    /// A length between too short to be noticed and long enough for one or two takeovers.
    pub(super) fn while_us(&mut self) -> u64 {
        match self.below(4) {
            0 => self.below(2_000),
            1 => self.below(80_000),
            _ => self.below(500_000),
        }
    }

    pub(super) fn loses_power(&mut self, at_us: u64) -> Vec<Planned> {
        let down_us = 1 + self.while_us();
        let survival = self.0.next_u64();
        let members = (0..MEMBERS).map(|member| Fault::Kill {
            place: Actor::Member(member),
            down_us,
        });
        let faults = members.chain([Fault::CutPower { survival, down_us }]);
        faults.map(|fault| Planned { at_us, fault }).collect()
    }

    pub(super) fn medium_is_replaced(&mut self, work_us: u64) -> Vec<Planned> {
        let at_us = FIRST_FAULT_US + self.below(work_us - FIRST_FAULT_US);
        let down_us = 1 + self.while_us();
        let fault = match self.below(MEDIUM_EVERY) {
            0 => Fault::LostMedium { down_us },
            1 => Fault::OlderMedium { down_us },
            _ => return Vec::new(),
        };
        let is_copied = matches!(fault, Fault::OlderMedium { .. });
        // The medium is copied while the unit is down, so add a restart before.
        let copied = is_copied.then(|| Planned {
            at_us: FIRST_FAULT_US + self.below(at_us - FIRST_FAULT_US + 1),
            fault: Fault::KillUnit {
                and_manager: self.below(2) == 0,
                down_us: self.below(2_000),
            },
        });
        let replaced = Planned { at_us, fault };
        copied.into_iter().chain([replaced]).collect()
    }

    pub(super) fn number(&mut self, count: u8) -> u8 {
        u8::try_from(self.below(count.into())).expect("few")
    }

    pub(super) fn user(&mut self) -> Actor {
        match self.below(9) {
            0..=4 => Actor::Member(self.number(MEMBERS)),
            5..=7 => Actor::Writer(self.number(WRITERS)),
            _ => Actor::Follower,
        }
    }

    fn process(&mut self) -> Actor {
        if self.below(5) == 0 {
            Actor::Manager
        } else {
            self.user()
        }
    }

    fn way(&mut self) -> (Actor, Actor) {
        match self.below(6) {
            0 => (Actor::Manager, Actor::Unit(0)),
            1 | 2 => (self.user(), Actor::Manager),
            _ => (self.user(), Actor::Unit(0)),
        }
    }

    pub(super) fn end_of_unit(&mut self) -> Fault {
        let unit = self.number(UNITS);
        let how = match self.below(4) {
            0 => UnitEnd::Power(self.0.next_u64()),
            1 => UnitEnd::Medium,
            _ => UnitEnd::Killed,
        };
        Fault::EndUnit {
            unit,
            how,
            down_us: self.while_us(),
        }
    }

    /// A fault that ends no unit. One that is about a unit is about any of them.
    pub(super) fn fault_beside_units(&mut self) -> Fault {
        let unit = Actor::Unit(self.number(UNITS));
        let place = |place| {
            if matches!(place, Actor::Unit(_)) {
                unit
            } else {
                place
            }
        };
        loop {
            match self.fault() {
                Fault::KillUnit { .. } | Fault::CutPower { .. } | Fault::CutPowerWhenTold { .. } => {}
                Fault::Block {
                    from,
                    to,
                    both,
                    for_us,
                } => {
                    return Fault::Block {
                        from: place(from),
                        to: place(to),
                        both,
                        for_us,
                    };
                }
                Fault::CutCalls { from, to } => {
                    return Fault::CutCalls {
                        from: place(from),
                        to: place(to),
                    };
                }
                fault => return fault,
            }
        }
    }

    pub(super) fn fault(&mut self) -> Fault {
        match self.below(21) {
            20 => Fault::CutPowerWhenTold {
                survival: self.0.next_u64(),
                down_us: self.while_us(),
            },
            0 | 1 => Fault::KillUnit {
                and_manager: self.below(2) == 0,
                down_us: self.while_us(),
            },
            2 | 3 => Fault::CutPower {
                survival: self.0.next_u64(),
                down_us: self.while_us(),
            },
            4..=8 => Fault::Kill {
                place: self.process(),
                down_us: self.while_us(),
            },
            9..=11 => Fault::Pause {
                place: self.process(),
                for_us: self.while_us(),
            },
            12..=15 => {
                let (a, b) = self.way();
                let (from, to) = if self.below(2) == 0 { (a, b) } else { (b, a) };
                Fault::Block {
                    from,
                    to,
                    both: self.below(3) == 0,
                    for_us: self.while_us(),
                }
            }
            16 => Fault::LoseLinks {
                place: self.process(),
                after_bytes: self.below(4_000),
            },
            17 => {
                let (from, to) = if self.below(3) == 0 {
                    (Actor::Manager, Actor::Unit(0))
                } else {
                    (self.user(), Actor::Manager)
                };
                Fault::CutCalls { from, to }
            }
            18 => Fault::JumpClock {
                place: self.process(),
                offset_ms: i64::try_from(self.below(20_000_000)).expect("small") - 10_000_000,
            },
            _ => Fault::SkewClock {
                place: self.process(),
                ppm: i64::try_from(self.below(200_000)).expect("small") - 100_000,
            },
        }
    }
}
