//! The members: their cores, and how their effects are carried out.

use super::*;
use crate::ReplyBounds;

impl World {
    pub(super) fn start(&mut self, index: usize) {
        let service = self.service();
        // Members may differ in that, too.
        let takes_leases = self.has_leases && self.random.chance(800);
        let member = &mut self.members[index];
        if member.node.is_some() {
            return;
        }
        let limits = Limits {
            batch_requests: 4,
            batch_bytes: 400,
            snapshot_at: 0.5,
            // Members may be configured differently, because the primary's bounds are journalled.
            replies: ReplyBounds {
                sessions: REPLIES.sessions - index,
                ..REPLIES
            },
            takeovers: 200,
            window_ms: 1_000_000,
        };
        let node = Node::new(service, limits).with_leases(takes_leases);
        member.node = Some(node);
        let life = (index, member.life);
        member.events.push_back(Event::Start);
        self.pump(life);
    }

    pub(super) fn crash(&mut self, index: usize) {
        if self.keeper == Some(index) {
            return;
        }
        let member = &mut self.members[index];
        if member.node.is_none() {
            return;
        }
        let link = member.die();
        if let Link::Primary(tenure) = link {
            self.after((500, 60_000), Action::Gone(tenure.conn));
        }
        self.after((1000, 50_000), Action::Start(index));
    }

    pub(super) fn resume(&mut self, index: usize) {
        self.members[index].paused = false;
        for action in std::mem::take(&mut self.members[index].frozen) {
            self.after((0, 300), action);
        }
    }

    /// Processes the events and calls that wait for a member's core.
    pub(super) fn pump(&mut self, life: Life) {
        while self.lives(life) && !self.members[life.0].blocked {
            let member = &mut self.members[life.0];
            let Some(node) = &member.node else {
                return;
            };
            let event = match member.events.pop_front() {
                Some(event) => event,
                None if !member.calls.is_empty() && (node.role() != Role::Primary || node.takes_calls()) => {
                    let take = self.random.index(member.calls.len().min(8)) + 1;
                    let calls = self.members[life.0].calls.drain(..take).collect();
                    Event::Calls {
                        calls,
                        journal: self.journal(),
                    }
                }
                None => return,
            };
            self.feed(life, event);
        }
    }

    pub(super) fn feed(&mut self, life: Life, event: Event) {
        let event = match event {
            Event::Saved { .. } => Event::Saved {
                journal: self.journal(),
            },
            event => event,
        };
        let now = self.clock(life.0);
        let member = &mut self.members[life.0];
        let Some(node) = &mut member.node else {
            return;
        };
        let (before, was_outgrown) = (node.role(), node.is_outgrown());
        let is_asked = matches!(event, Event::SwitchoverAsked);
        let effects = node.handle(now, event);
        self.summary.deferred_switchovers += u64::from(is_asked && node.successor_needs_snapshot());
        self.summary.outgrown += u64::from(node.is_outgrown() && !was_outgrown);
        let after = node.role();
        let refuses = self.has_deploys && node.stopped().is_some() && node.must_not_serve();
        self.summary.refusals += u64::from(refuses);
        let stopped = node.stopped().filter(|_| !refuses).map(str::to_owned);
        self.editions
            .extend(node.replica().service().edition.map(|it| (node.generation(), it)));
        if self.trace && before != after {
            eprintln!("{:>8}   member {life:?}: {before} -> {after}", self.now_us);
        }
        if before == Role::TakingOver && after == Role::Primary {
            self.summary.takeovers += 1;
        }
        if after == Role::Primary && before != Role::Primary && self.keeper.take().is_some() {
            self.summary.written_back += 1;
        }
        if let Some(why) = stopped {
            self.violation
                .get_or_insert(format!("member {life:?} stopped: {why}"));
        }
        for effect in effects {
            self.perform(life, effect);
        }
        if after == Role::Stopped {
            self.crash(life.0);
        }
    }

    pub(super) fn perform(&mut self, life: Life, effect: Effect) {
        match effect {
            Effect::OpenPrimary => self.ask_manager(life, Ask::Open),
            Effect::OpenAnew => self.ask_manager(life, Ask::OpenAnew),
            Effect::Adopt => {
                self.accept(life);
                self.ask_manager(life, Ask::Open);
            }
            Effect::OpenBackup => self.ask_manager(life, Ask::OpenBackup),
            Effect::TakeOver => {
                let expected = match &self.members[life.0].link {
                    Link::Backup(_, generation) => *generation,
                    _ => 0,
                };
                self.ask_manager(life, Ask::TakeOver { expected });
            }
            Effect::Append { set, answers } | Effect::AppendDigest { set, answers } => {
                self.append(life, set, answers)
            }
            Effect::Confirm { answers } => {
                let (now, Some(answers)) = (self.lease_clock(life.0), self.read_leased(life, answers)) else {
                    return;
                };
                let Link::Primary(tenure) = &mut self.members[life.0].link else {
                    return;
                };
                let number = tenure.output.hold_for_confirm(answers);
                tenure.lease.asks(number, now);
                if self.bug == Bug::ReadUnconfirmed {
                    let answers = tenure.output.confirmed(number);
                    return self.release(life, answers);
                }
                self.send(life, Op::Confirm { number });
            }
            Effect::Save { snapshot } => {
                let Link::Primary(tenure) = &mut self.members[life.0].link else {
                    return;
                };
                let sequence = tenure.next_sequence;
                tenure.next_sequence += 1;
                self.send(life, Op::Save { sequence, snapshot });
            }
            Effect::Reload => self.reload(life),
            Effect::SaveFrozen => self.save_frozen(life),
            Effect::Answer(answers) => self.release(life, answers),
            Effect::Drain => {
                self.drop_snapshot(life);
                if let Link::Primary(tenure) = &mut self.members[life.0].link {
                    tenure.draining = true;
                }
                self.drained(life);
            }
            Effect::Close => {
                let generation = self.members[life.0].node.as_ref().map_or(0, Node::generation);
                self.drop_link(life);
                self.ask_manager(life, Ask::Close { generation });
            }
            Effect::Abandon => self.drop_link(life),
            Effect::Rest { ms } => {
                let at_us = self.now_us + self.rest_us(life, ms);
                self.at(at_us, Action::Tell(life, Event::Tick));
            }
        }
    }

    /// Measures the frozen state first, and then saves it.
    fn save_frozen(&mut self, life: Life) {
        let longest = self.journal().max_snapshot;
        let member = &mut self.members[life.0];
        let frozen = member.node.as_mut().and_then(Node::take_frozen);
        let (Link::Primary(tenure), Some(frozen)) = (&mut member.link, frozen) else {
            return;
        };
        let (sequence, generation) = (tenure.next_sequence, tenure.generation);
        tenure.next_sequence += 1;
        let measured = frozen.measure().expect("memory takes any bytes");
        let bytes = measured.len();
        self.after(
            (1, 50),
            Action::TellOwner(life, generation, Event::Measured { bytes }),
        );
        if bytes <= longest {
            let mut snapshot = Vec::new();
            measured.write_to(&mut snapshot).expect("memory takes any bytes");
            self.send(life, Op::Save { sequence, snapshot });
        }
    }

    pub(super) fn append(&mut self, life: Life, set: Vec<u8>, answers: Vec<Answer>) {
        let Link::Primary(tenure) = &mut self.members[life.0].link else {
            return;
        };
        let sequence = tenure.next_sequence;
        tenure.next_sequence += 1;
        tenure.reader.wrote(Name {
            sequence,
            generation: tenure.generation,
        });
        self.check.appended(life, sequence, tenure.generation, &answers);
        tenure.output.hold_for_commit(sequence, answers);
        let early = match self.bug {
            Bug::ReplyBeforeCommit => tenure.output.committed(sequence),
            _ => vec![],
        };
        self.release(life, early);
        self.send(life, Op::Append { sequence, set });
    }

    /// Sends an operation on a primary's write connection.
    pub(super) fn send(&mut self, life: Life, op: Op) {
        let delay_us = self.random.between(20, 400);
        let now_us = self.now_us;
        let Link::Primary(tenure) = &mut self.members[life.0].link else {
            return;
        };
        tenure.unacknowledged.push_back(op.clone());
        tenure.last_arrival_us = (now_us + delay_us).max(tenure.last_arrival_us + 1);
        let (at_us, conn, generation) = (tenure.last_arrival_us, tenure.conn, tenure.generation);
        self.at(at_us, Action::Unit(life, conn, generation, op));
    }

    pub(super) fn release(&mut self, life: Life, answers: Vec<Answer>) {
        let generation = self.members[life.0].node.as_ref().map_or(0, Node::generation);
        for answer in answers {
            self.act_on(life, &answer);
            if let Err(violation) = self.check.left(life, generation, &answer, &self.region) {
                self.violation.get_or_insert(violation);
            }
            if matches!(answer.result, Err(CallError::OutcomeUnknown { .. })) {
                self.summary.unknown_outcomes += 1;
            }
            let index = usize::try_from(answer.call.0).expect("an index");
            let (client, attempt) = self.members[life.0].callers[index];
            if !self.random.chance(20) {
                self.after((30, 2000), Action::Reply(client, attempt, answer.result));
            }
        }
    }

    /// An action may run only together with its reply, for which the other checks then hold.
    fn act_on(&mut self, life: Life, answer: &Answer) {
        let Some(node) = &mut self.members[life.0].node else {
            return;
        };
        node.act_on(std::slice::from_ref(answer));
        let Some(acted) = &node.replica().service().acted else {
            return;
        };
        for reply in acted.lock().expect("no panic").drain(..) {
            self.summary.actions += 1;
            if !answer.journalled || answer.result != Ok(reply) {
                self.violation
                    .get_or_insert("an action ran without its commit".into());
            }
        }
    }

    pub(super) fn drained(&mut self, life: Life) {
        if let Link::Primary(tenure) = &mut self.members[life.0].link
            && tenure.draining
            && tenure.output.is_empty()
            && !tenure
                .unacknowledged
                .iter()
                .any(|op| matches!(op, Op::Append { .. }))
        {
            tenure.draining = false;
            let generation = tenure.generation;
            self.after((1, 50), Action::TellOwner(life, generation, Event::Drained));
        }
    }

    pub(super) fn drop_link(&mut self, life: Life) {
        let events = &mut self.members[life.0].events;
        events.retain(|event| !matches!(event, Event::Measured { .. }));
        // Ignore late events of the old link: they do not apply to the next one.
        self.members[life.0]
            .events
            .retain(|event| !matches!(event, Event::Saved { .. } | Event::Lost { .. } | Event::Drained));
        self.keep(life.0);
        if let Link::Primary(mut tenure) = std::mem::replace(&mut self.members[life.0].link, Link::None) {
            let answers = tenure.output.fail(None);
            self.release(life, answers);
            self.after((100, 5000), Action::Gone(tenure.conn));
        }
    }

    pub(super) fn poll(&mut self, life: Life) {
        self.after((800, 3000), Action::Poll(life));
        let follows = matches!(self.members[life.0].link, Link::Backup(..)) && !self.members[life.0].blocked;
        if follows && self.look(life).is_some() {
            self.drop_link(life);
            let event = Self::failed(Ask::Open);
            self.members[life.0].events.push_back(event);
            return self.pump(life);
        }
        let paused_owner = self.region.owner.is_some_and(|owner| self.members[owner].paused);
        let suspected = if self.region.owner.is_none() {
            Some(Cause::Closed)
        } else if self.region.writer.is_none() && self.now_us >= self.grace_until_us {
            Some(Cause::OwnerLost)
        } else if self.random.chance(if paused_owner {
            100
        } else if self.has_leases && self.faulty() {
            20
        } else {
            2
        }) {
            Some(Cause::Silent)
        } else {
            None
        };
        let must_not_serve = self.members[life.0]
            .node
            .as_ref()
            .is_some_and(Node::must_not_serve);
        if must_not_serve && suspected == Some(Cause::Silent) && !self.faulty() {
            // It would wait for ever, so the operator replaces it.
            return self.crash(life.0);
        }
        let generation = self.region.generation;
        let late = self.random.chance(300);
        let member = &mut self.members[life.0];
        if member.blocked {
            return;
        }
        let Link::Backup(reader, expected) = &mut member.link else {
            return;
        };
        if !late || must_not_serve {
            *expected = generation;
            let fed = self.region.read(reader).fed;
            member.events.push_back(Event::Fresh(fed));
            member.events.push_back(Event::Fresh(Vec::new()));
        }
        member
            .events
            .push_back(suspected.map_or(Event::Reassured, Event::Suspected));
        self.pump(life);
    }
}
