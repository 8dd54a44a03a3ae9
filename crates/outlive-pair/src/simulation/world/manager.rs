//! The manager, which grants the region.

use super::*;

impl World {
    pub(super) fn ask_manager(&mut self, life: Life, ask: Ask) {
        self.members[life.0].blocked = true;
        if self.faulty() && self.random.chance(40) {
            let failed = Self::failed(ask);
            return self.after((10_000, 20_000), Action::Granted(life, Grant::Event(failed)));
        }
        self.after((100, 1500), Action::Manager(life, ask));
    }

    pub(super) fn failed(ask: Ask) -> Event {
        let why = "the manager did not answer".to_owned();
        match ask {
            Ask::Open | Ask::OpenAnew | Ask::OpenBackup => Event::OpenFailed { why, fatal: false },
            Ask::TakeOver { .. } => Event::TakeoverFailed { why, fatal: false },
            Ask::Close { .. } => Event::Closed,
        }
    }

    pub(super) fn manager(&mut self, life: Life, ask: Ask) {
        let looked = match ask {
            Ask::Open | Ask::OpenBackup => self.look(life),
            _ => None,
        };
        let grant = match ask {
            Ask::Open | Ask::OpenBackup if looked.is_some() => {
                Grant::Event(looked.map_or(Event::Owned, Event::Missing))
            }
            Ask::Open if self.holds(life) < Some(Holds::Served) && self.may_be_unheard(life) => {
                Grant::Event(Self::failed(ask))
            }
            Ask::OpenAnew => {
                self.region.exists = true;
                let conn = self.grant(life);
                Grant::OpenedAnew(conn, self.region.generation)
            }
            Ask::Open if self.region.owner.is_some() && self.region.writer.is_some() => {
                Grant::Event(Event::Owned)
            }
            Ask::Open => {
                let conn = self.grant(life);
                Grant::Opened(conn, self.region.generation)
            }
            Ask::OpenBackup => Grant::Backup,
            Ask::TakeOver { expected } if expected != self.region.generation => Grant::Event(Event::LostRace),
            Ask::TakeOver { .. } => {
                let conn = self.grant(life);
                Grant::TookOver(conn, self.region.generation)
            }
            Ask::Close { generation } if !self.region.exists || self.region.generation < generation => {
                Grant::Event(Event::Lost { fenced: false })
            }
            Ask::Close { generation } => {
                if self.region.generation == generation {
                    self.region.owner = None;
                    self.region.writer = None;
                }
                Grant::Event(Event::Closed)
            }
        };
        if self.faulty() && self.random.chance(30) {
            // The answer is lost together with its ticket, so this connection is never used.
            if let Grant::Opened(conn, _) | Grant::OpenedAnew(conn, _) | Grant::TookOver(conn, _) = grant {
                self.after((0, 10), Action::Gone(conn));
            }
            return self.after(
                (10_000, 20_000),
                Action::Granted(life, Grant::Event(Self::failed(ask))),
            );
        }
        self.after((100, 1500), Action::Granted(life, grant));
    }

    pub(super) fn grant(&mut self, life: Life) -> Conn {
        let above = self.members[life.0].kept.above();
        let (conn, Fenced(before)) = self.region.grant(life.0, above);
        if let Some(before) = before {
            let owner = (0..MEMBERS).find(|index| self.members[*index].conn() == Some(before));
            if let Some(owner) = owner {
                if let Link::Primary(tenure) = &mut self.members[owner].link {
                    tenure.is_fenced = true;
                }
                let life = (owner, self.members[owner].life);
                // It may be cut off from the unit, but not from its clients.
                let latest_us = if self.has_leases { 200_000 } else { 30_000 };
                self.after((50, latest_us), Action::Stopped(life, before));
            }
        }
        conn
    }

    pub(super) fn granted(&mut self, life: Life, grant: Grant) {
        self.members[life.0].blocked = false;
        let event = match grant {
            Grant::Event(event) => event,
            Grant::Backup => return self.follow(life),
            Grant::Opened(conn, generation) if self.region.writer == Some(conn) => match self.compare(life) {
                Ok(false) => {
                    let mut reader = Reader::default();
                    let sets = self.region.read(&mut reader).fed;
                    self.has_taken(life.0, reader.last);
                    self.own(life, conn, generation, reader);
                    Event::Opened {
                        generation,
                        sets,
                        journal: self.journal(),
                    }
                }
                Ok(true) => self.opened_behind(life, conn, generation),
                Err(missing) => {
                    self.give_up(conn);
                    Event::Missing(missing)
                }
            },
            Grant::OpenedAnew(conn, generation) if self.region.writer == Some(conn) => {
                if self.holds(life).is_some() {
                    self.opened_behind(life, conn, generation)
                } else {
                    self.own(life, conn, generation, Reader::default());
                    Event::Opened {
                        generation,
                        sets: vec![],
                        journal: self.journal(),
                    }
                }
            }
            Grant::TookOver(conn, generation) if self.region.writer == Some(conn) => {
                let Link::Backup(reader, _) = &mut self.members[life.0].link else {
                    return;
                };
                let mut reader = std::mem::take(reader);
                let reading = self.region.read(&mut reader);
                self.summary.ahead += u64::from(reading.ahead);
                if let Some(event) = self.yields(life, reading.ahead) {
                    self.members[life.0].link = Link::Backup(reader, generation);
                    self.drop_link(life);
                    self.give_up(conn);
                    event
                } else {
                    self.has_taken(life.0, reader.last);
                    self.own(life, conn, generation, reader);
                    Event::TookOver {
                        generation,
                        unread: reading.fed,
                        ahead: reading.ahead,
                        journal: self.journal(),
                    }
                }
            }
            // The member was fenced or the unit became unreachable before the member could read.
            Grant::Opened(..) | Grant::OpenedAnew(..) => Self::failed(Ask::Open),
            Grant::TookOver(..) => Self::failed(Ask::TakeOver { expected: 0 }),
        };
        self.members[life.0].events.push_front(event);
        self.pump(life);
    }

    /// The region was opened as backup. A member with a state first checks that the region has all
    /// of it.
    fn follow(&mut self, life: Life) {
        let event = match self.compare(life) {
            Err(missing) => Event::Missing(missing),
            Ok(true) => Event::Missing(self.lacks(life)),
            Ok(false) => {
                self.drop_link(life);
                let kept = self.keep_state(life);
                let (is_kept, mut reader) = (kept.is_some(), kept.unwrap_or_default());
                let fed = if self.holds(life).is_some() {
                    self.region.read(&mut reader).fed
                } else {
                    vec![]
                };
                self.belongs(life.0);
                self.members[life.0].link = Link::Backup(reader, self.region.generation);
                self.after((10, 500), Action::Poll(life));
                self.members[life.0].events.push_front(Event::Fresh(fed));
                if is_kept {
                    return self.pump(life);
                }
                Event::Following
            }
        };
        self.members[life.0].events.push_front(event);
        self.pump(life);
    }

    fn opened_behind(&mut self, life: Life, conn: Conn, generation: u64) -> Event {
        let reader = self.members[life.0].kept.reader.clone();
        self.own(life, conn, generation, reader);
        Event::OpenedBehind {
            generation,
            journal: self.journal(),
        }
    }

    /// Gives up a granted region before any client is served.
    fn give_up(&mut self, conn: Conn) {
        if self.region.writer == Some(conn) {
            (self.region.owner, self.region.writer) = (None, None);
        }
    }

    pub(super) fn own(&mut self, life: Life, conn: Conn, generation: u64, reader: Reader) {
        let known = reader.last.sequence.max(self.members[life.0].kept.sequence());
        let next_sequence = self.region.last_sequence().max(known) + 1;
        self.belongs(life.0);
        self.members[life.0].link = Link::Primary(Box::new(Tenure {
            generation,
            conn,
            is_fenced: false,
            next_sequence,
            output: Output::default(),
            lease: Lease::default(),
            unacknowledged: VecDeque::new(),
            reader,
            draining: false,
            last_arrival_us: self.now_us,
        }));
    }
}
