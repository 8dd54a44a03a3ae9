//! The unit: operations on write connections, and power failures.

use super::*;

impl World {
    /// An operation arrives. Its member may have ended.
    pub(super) fn unit(&mut self, life: Life, conn: Conn, generation: u64, op: Op) {
        if !self.region.admits(conn, generation) {
            return;
        }
        if let Op::Append { sequence, set } = &op {
            self.region.place(*sequence, generation, set.clone());
        }
        let delay = match op {
            Op::Confirm { .. } => (1, 50),
            Op::Save { .. } if self.has_handovers => self.plan_handover(),
            // Some flushes are slow, as on a busy disk.
            _ if self.random.chance(50) => (600, 10_000),
            _ => (50, 600),
        };
        self.after(delay, Action::Flushed(life, conn, generation, op));
    }

    pub(super) fn flushed(&mut self, life: Life, conn: Conn, generation: u64, op: Op) {
        if !self.region.admits(conn, generation) {
            return;
        }
        match &op {
            Op::Append { .. } => self.region.persist(),
            Op::Save { sequence, snapshot } => {
                let name = Name {
                    sequence: *sequence,
                    generation,
                };
                if self.withdrawn.contains(&name) {
                    return;
                }
                let nothing = Reader::default();
                let reader = match &self.members[life.0].link {
                    Link::Primary(tenure) if tenure.conn == conn => &tenure.reader,
                    _ => &nothing,
                };
                self.region.save(
                    Snapshot {
                        name,
                        bytes: snapshot.clone(),
                    },
                    reader,
                );
                self.summary.snapshots += 1;
            }
            Op::Confirm { .. } => {}
        }
        self.after((20, 3000), Action::Landed(life, conn, op));
    }

    /// Acknowledgements may overtake each other here. A set is committed when it and all earlier
    /// ones are acknowledged.
    pub(super) fn landed(&mut self, life: Life, conn: Conn, op: &Op) {
        let Link::Primary(tenure) = &mut self.members[life.0].link else {
            return;
        };
        if tenure.conn != conn {
            return;
        }
        tenure.unacknowledged.retain(|other| !other.is(op));
        let free = match op {
            Op::Append { sequence, .. } => {
                // Every set placed earlier was flushed with this one.
                tenure
                    .unacknowledged
                    .retain(|other| !matches!(other, Op::Append { sequence: s, .. } if s <= sequence));
                tenure.output.committed(*sequence)
            }
            Op::Confirm { number } => {
                tenure.lease.confirmed(*number);
                tenure.output.confirmed(*number)
            }
            Op::Save { .. } => {
                let (generation, event) = (
                    tenure.generation,
                    Event::Saved {
                        journal: Journal::default(),
                    },
                );
                self.after((1, 100), Action::TellOwner(life, generation, event));
                vec![]
            }
        };
        self.release(life, free);
        self.drained(life);
    }

    pub(super) fn stopped(&mut self, life: Life, conn: Conn) {
        if self.members[life.0].conn() == Some(conn) {
            self.members[life.0]
                .events
                .push_back(Event::Lost { fenced: true });
            self.pump(life);
        }
    }

    pub(super) fn power_cut(&mut self) {
        self.summary.power_cuts += 1;
        self.grace_until_us = self.now_us + 20_000;
        let kept = self.random.index(4);
        self.region.lose_power(kept);
        self.return_to_unit();
    }

    /// The unit is back, and the members that had write connections reconnect.
    pub(super) fn return_to_unit(&mut self) {
        for index in 0..MEMBERS {
            if self.members[index].conn().is_some() {
                let life = (index, self.members[index].life);
                self.after((1000, 15_000), Action::Reconnect(life));
            }
        }
    }

    /// Backups read the latest sets just before the power fails.
    pub(super) fn read_immediately(&mut self) {
        for index in 0..MEMBERS {
            let member = &mut self.members[index];
            if member.paused || member.blocked {
                continue;
            }
            if let Link::Backup(reader, _) = &mut member.link {
                let fed = self.region.read(reader).fed;
                member.events.push_back(Event::Fresh(fed));
                let life = (index, member.life);
                self.pump(life);
            }
        }
    }

    /// A primary reconnects after the unit came back, and sends the unacknowledged operations
    /// again.
    pub(super) fn reconnect(&mut self, life: Life) {
        let Link::Primary(tenure) = &self.members[life.0].link else {
            return;
        };
        if tenure.is_fenced {
            // The member reads everything that the unit sent before it notices that the unit became
            // unreachable. So it learns of the fence first, whatever the unit serves now.
            return self.stopped(life, tenure.conn);
        }
        let generation = tenure.generation;
        let is_known = self.region.exists && self.region.generation >= generation;
        let is_owned = self.region.generation == generation && self.region.owner == Some(life.0);
        let is_whole = self.compare(life) == Ok(false);
        if !(is_known && is_owned && is_whole) {
            let fenced = is_known && !is_owned;
            self.members[life.0].events.push_back(Event::Lost { fenced });
            return self.pump(life);
        }
        if self.keeper == Some(life.0) {
            // The region has all of its state.
            self.keeper = None;
        }
        let conn = self.region.connect();
        let Link::Primary(tenure) = &mut self.members[life.0].link else {
            return;
        };
        tenure.conn = conn;
        for op in std::mem::take(&mut tenure.unacknowledged) {
            self.send(life, op);
        }
    }
}
