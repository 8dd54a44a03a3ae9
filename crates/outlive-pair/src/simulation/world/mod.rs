//! The world: time, messages, faults, and the members in it.

mod clients;
mod deploys;
mod handovers;
mod leases;
mod manager;
mod medium;
mod members;
mod unit;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};

use crate::lease::Lease;
use crate::machine::{Call, Cause, Clock, Effect, Event, Holds, Journal, Limits, Node};
use crate::output::{Answer, CallId, Output};
use crate::{CallError, Role};

use super::check::Check;
use super::client::{Client, Doing, Heard};
use super::random::Random;
use super::region::{Conn, Fenced, Name, Reader, Region, Snapshot};
use super::tally::Tally;
use super::{Bug, DEPLOYS, EFFECTS, HANDOVERS, LEASES, MEMBERS, REPLIES, Summary};
use medium::Kept;

const CLIENTS: usize = 5;
/// Small, so that the ring is lapped several times.
const JOURNAL_BYTES: u64 = 9000;
/// Range of the size limit of snapshots in the runs where it is small: slightly more than the
/// session data takes.
const SMALL_SNAPSHOT_BYTES: (u64, u64) = (700, 1200);
/// Faults happen only until this time. Afterwards every client must get its answers.
const FAULTS_UNTIL_US: u64 = 150_000;
/// A run that is not finished by then is stuck.
const LIMIT_US: u64 = 60_000_000;
/// Start of all clocks.
const EPOCH_MS: u64 = 1_000_000;
/// Greatest difference between two hosts' clocks, without a jump.
const SKEW_MS: u64 = 5000;
const JUMP_MS: i64 = 600_000;

/// One life of a member: its index, and the number of its earlier lives.
type Life = (usize, u64);

/// A scheduled event.
#[derive(Debug)]
enum Action {
    /// A member's core may have work.
    Pump(Life),
    /// An event for a member.
    Tell(Life, Event),
    /// As `Tell`, if the member is still primary of that generation.
    TellOwner(Life, u64, Event),
    /// As `Tell`, with the manager's answer that the member's core waits for.
    Granted(Life, Grant),
    Poll(Life),
    /// A member's request arrives at the manager.
    Manager(Life, Ask),
    /// An operation arrives at the unit on a connection.
    Unit(Life, Conn, u64, Op),
    /// The unit has flushed.
    Flushed(Life, Conn, u64, Op),
    /// The unit's answer arrives.
    Landed(Life, Conn, Op),
    /// A member learns that the unit stopped its connection.
    Stopped(Life, Conn),
    /// The unit notices that a connection is closed.
    Gone(Conn),
    Reconnect(Life),
    /// A client's request arrives.
    Request(usize, usize, u64, crate::machine::Ask),
    /// A member's answer arrives.
    Reply(usize, u64, Result<Vec<u8>, CallError>),
    Impatient(usize, u64),
    Crash(usize),
    Start(usize),
    Pause(usize),
    Resume(usize),
    PowerCut,
    /// The unit and the primary's host lose power together.
    Blackout,
    Switchover(usize),
    ClockJump(usize),
    /// An event for whichever member is primary.
    TellPrimary(Event),
    /// An operator copies the medium while the unit is stopped.
    CopyMedium,
    /// The unit comes back without its medium, or with the older copy.
    LoseMedium,
}

#[derive(Clone, Copy, Debug)]
enum Ask {
    Open,
    /// Opens any region, or creates one.
    OpenAnew,
    OpenBackup,
    TakeOver {
        expected: u64,
    },
    Close {
        generation: u64,
    },
}

#[derive(Debug)]
enum Grant {
    Opened(Conn, u64),
    OpenedAnew(Conn, u64),
    TookOver(Conn, u64),
    Backup,
    Event(Event),
}

/// An operation of a primary on its write connection.
#[derive(Clone, Debug)]
enum Op {
    Append { sequence: u64, set: Vec<u8> },
    Save { sequence: u64, snapshot: Vec<u8> },
    Confirm { number: u64 },
}

struct Member {
    life: u64,
    node: Option<Node<Tally>>,
    paused: bool,
    /// Events that arrived while it was paused.
    frozen: Vec<Action>,
    events: VecDeque<Event>,
    calls: VecDeque<Call>,
    /// The client and attempt to answer, by call.
    callers: Vec<(usize, u64)>,
    /// Its core waits for the manager's answer.
    blocked: bool,
    link: Link,
    kept: Kept,
    skew_ms: u64,
    /// How far its time of day has jumped beside that. A member begins without such a jump.
    jump_ms: i64,
}

enum Link {
    None,
    Backup(Reader, u64),
    Primary(Box<Tenure>),
}

struct Tenure {
    generation: u64,
    conn: Conn,
    /// The unit has stopped the connection for another owner, and has said so on it.
    is_fenced: bool,
    next_sequence: u64,
    output: Output,
    lease: Lease,
    unacknowledged: VecDeque<Op>,
    /// What the member had read as backup. The unit may have lost some of it.
    reader: Reader,
    draining: bool,
    /// Used to deliver messages in the order in which they were sent.
    last_arrival_us: u64,
}

pub(in crate::simulation) struct World {
    bug: Bug,
    trace: bool,
    has_deploys: bool,
    has_effects: bool,
    has_handovers: bool,
    has_leases: bool,
    /// How many thousandths each member's monotonic clock gains, and how far it has jumped.
    drifts: [(u64, u64); MEMBERS],
    /// The snapshots that were dropped before their seal.
    withdrawn: Vec<Name>,
    /// The edition of each generation.
    editions: BTreeMap<u64, u8>,
    random: Random,
    now_us: u64,
    queue: BinaryHeap<Reverse<(u64, u64)>>,
    actions: BTreeMap<u64, Action>,
    next_action: u64,
    region: Region,
    /// The medium is lost when the unit ends. Otherwise the fault is that an older copy replaces
    /// it.
    is_volatile: bool,
    image: Option<Region>,
    /// The last owner, while no other member has all of its state.
    keeper: Option<usize>,
    /// When the manager began to receive the members' reports.
    heard_from_us: u64,
    /// Size limit of a snapshot in bytes.
    max_snapshot: u64,
    /// Until when the members may reconnect after the unit came back.
    grace_until_us: u64,
    members: Vec<Member>,
    clients: Vec<Client>,
    /// For each client, the last attempt that belongs to its previous request.
    first_attempt: Vec<u64>,
    check: Check,
    summary: Summary,
    violation: Option<String>,
    fingerprint: u64,
}

impl World {
    pub(in crate::simulation) fn new(seed: u64, bug: Bug, trace: bool) -> Self {
        let mut random = Random::new(seed);
        let clients: Vec<_> = (0..CLIENTS).map(|id| Client::new(id, &mut random)).collect();
        let members = (0..MEMBERS)
            .map(|_| Member::dead(random.between(0, SKEW_MS)))
            .collect();
        let max_snapshot = if random.chance(300) {
            random.between(SMALL_SNAPSHOT_BYTES.0, SMALL_SNAPSHOT_BYTES.1)
        } else {
            u64::MAX
        };
        let mut world = Self {
            has_deploys: seed >= DEPLOYS,
            has_effects: (EFFECTS..DEPLOYS).contains(&seed),
            has_handovers: (HANDOVERS..EFFECTS).contains(&seed),
            has_leases: (LEASES..HANDOVERS).contains(&seed),
            drifts: Default::default(),
            withdrawn: Vec::new(),
            editions: BTreeMap::new(),
            max_snapshot,
            bug,
            trace,
            random,
            now_us: 0,
            queue: BinaryHeap::new(),
            actions: BTreeMap::new(),
            next_action: 0,
            region: Region::new(JOURNAL_BYTES, bug),
            is_volatile: false,
            image: None,
            keeper: None,
            heard_from_us: 0,
            grace_until_us: 0,
            members,
            clients,
            first_attempt: vec![0; CLIENTS],
            check: Check::default(),
            summary: Summary::default(),
            violation: None,
            fingerprint: 0xcbf2_9ce4_8422_2325,
        };
        world.plan();
        world
    }

    /// Runs the simulation to its end.
    pub(in crate::simulation) fn run(&mut self) -> Result<Summary, String> {
        while let Some(Reverse((at_us, id))) = self.queue.pop() {
            self.now_us = at_us;
            let Some(action) = self.actions.remove(&id) else {
                continue;
            };
            self.fingerprint = (self.fingerprint ^ at_us ^ id).wrapping_mul(0x0100_0000_01b3);
            self.act(action);
            if let Some(violation) = self.violation.take() {
                return Err(format!("at {} us: {violation}", self.now_us));
            }
            if at_us > FAULTS_UNTIL_US && self.is_finished() {
                return self
                    .check
                    .finish(&self.region, self.last_edition())
                    .map(|()| self.summary);
            }
            if at_us > LIMIT_US {
                break;
            }
        }
        Err(format!("no progress: {}", self.describe()))
    }

    /// Whether every client has its answers, and the region has all of the state again.
    fn is_finished(&self) -> bool {
        let mut clients = self.clients.iter();
        self.keeper.is_none() && clients.all(|client| client.doing == Doing::Finished)
    }

    pub(in crate::simulation) fn fingerprint(&self) -> u64 {
        self.fingerprint
    }

    /// Schedules the members, the clients and the faults. The seed decides how many faults there
    /// are.
    fn plan(&mut self) {
        let temper = self.random.between(0, 4);
        for member in 0..MEMBERS - 1 {
            let at_us = self.random.between(0, 2000);
            self.at(at_us, Action::Start(member));
        }
        for client in 0..CLIENTS {
            self.ask(client);
        }
        let faults = self.random.between(2, 10 + 8 * temper);
        for _ in 0..faults {
            let at_us = self.random.between(2000, FAULTS_UNTIL_US);
            let member = self.random.index(MEMBERS);
            let fault = match self.random.between(0, 12) {
                0..=2 => Action::Crash(member),
                3..=5 => Action::Pause(member),
                6 => Action::PowerCut,
                7 => Action::Blackout,
                8 => Action::PowerCut,
                9 => Action::Switchover(member),
                10 => Action::ClockJump(member),
                _ => Action::Start(member),
            };
            self.at(at_us, fault);
        }
        if self.has_deploys {
            return self.plan_deploys();
        }
        if self.has_leases {
            return self.plan_drifts();
        }
        // A state that has outgrown its snapshots could not be written back, and a rollback needs
        // the medium.
        if !self.has_effects && self.max_snapshot == u64::MAX && self.random.chance(250) {
            self.is_volatile = self.random.chance(500);
            let copied_us = self.random.between(2000, FAULTS_UNTIL_US / 2);
            let lost_us = self.random.between(copied_us, FAULTS_UNTIL_US);
            self.at(copied_us, Action::CopyMedium);
            self.at(lost_us, Action::LoseMedium);
        }
    }

    fn act(&mut self, action: Action) {
        if self.trace {
            eprintln!("{:>8} {action:?}", self.now_us);
        }
        if let Some(member) = action.member()
            && self.members[member].paused
        {
            return self.members[member].frozen.push(action);
        }
        if action.life().is_some_and(|life| !self.lives(life)) {
            return;
        }
        match action {
            Action::Pump(life) => self.pump(life),
            Action::Tell(life, event) => {
                self.members[life.0].events.push_back(event);
                self.pump(life);
            }
            Action::TellOwner(life, generation, event) => {
                if self.members[life.0].generation() == Some(generation) {
                    self.members[life.0].events.push_back(event);
                    self.pump(life);
                }
            }
            Action::Granted(life, grant) => self.granted(life, grant),
            Action::Poll(life) => self.poll(life),
            Action::Manager(life, ask) => self.manager(life, ask),
            Action::Unit(life, conn, generation, op) => self.unit(life, conn, generation, op),
            Action::Flushed(life, conn, generation, op) => self.flushed(life, conn, generation, op),
            Action::Landed(life, conn, op) => self.landed(life, conn, &op),
            Action::Stopped(life, conn) => self.stopped(life, conn),
            Action::Gone(conn) => {
                if self.region.writer == Some(conn) {
                    self.region.writer = None;
                }
            }
            Action::Reconnect(life) => self.reconnect(life),
            Action::Request(client, member, attempt, ask) => self.request(client, member, attempt, ask),
            Action::Reply(client, attempt, result) => self.reply(client, attempt, result),
            Action::Impatient(client, attempt) => {
                if self.clients[client].attempt == attempt && self.clients[client].doing != Doing::Finished {
                    self.ask_another(client);
                }
            }
            Action::Crash(member) => self.crash(member),
            Action::Start(member) => self.start(member),
            Action::Pause(member) => {
                self.members[member].paused = true;
                self.after((500, 120_000), Action::Resume(member));
            }
            Action::Resume(member) => self.resume(member),
            Action::PowerCut => self.power_cut(),
            Action::Blackout if self.keeper.is_some() => {}
            Action::Blackout => {
                if self.random.chance(500) {
                    self.read_immediately();
                }
                self.power_cut();
                if let Some(owner) = self.region.owner {
                    self.crash(owner);
                }
            }
            Action::Switchover(member) => {
                if self.members[member]
                    .node
                    .as_ref()
                    .is_some_and(|node| node.role() == Role::Primary)
                {
                    self.summary.switchovers += 1;
                }
                self.members[member].events.push_back(Event::SwitchoverAsked);
                let life = (member, self.members[member].life);
                self.pump(life);
            }
            Action::TellPrimary(event) => self.tell_primary(event),
            Action::CopyMedium => self.copy_medium(),
            Action::LoseMedium => self.lose_medium(),
            Action::ClockJump(member) => self.jump_clock(member),
        }
    }

    fn jump_clock(&mut self, member: usize) {
        let (member, drawn_ms) = (&mut self.members[member], self.random.between(0, SKEW_MS));
        member.skew_ms = drawn_ms;
        if member.node.is_some() {
            member.jump_ms = [-JUMP_MS, 0, JUMP_MS][(drawn_ms % 3) as usize];
            self.summary.jumps_back += u64::from(member.jump_ms < 0);
            self.summary.jumps_forward += u64::from(member.jump_ms > 0);
        }
    }

    fn lives(&self, (index, life): Life) -> bool {
        self.members[index].life == life && self.members[index].node.is_some()
    }

    fn faulty(&self) -> bool {
        self.now_us < FAULTS_UNTIL_US
    }

    fn journal(&self) -> Journal {
        Journal {
            used: self.region.used(),
            capacity: self.region.capacity,
            max_snapshot: self.max_snapshot,
        }
    }

    /// The true time of day.
    fn unix_ms(&self) -> u64 {
        let epoch_ms = if self.has_deploys {
            deploys::EPOCH_MS
        } else {
            EPOCH_MS
        };
        epoch_ms + self.now_us / 1000
    }

    fn clock(&self, member: usize) -> Clock {
        let Member { skew_ms, jump_ms, .. } = self.members[member];
        Clock {
            mono_ms: self.mono_us(member) / 1000 + member as u64,
            unix_ms: (self.unix_ms() + skew_ms).saturating_add_signed(jump_ms),
        }
    }

    fn after(&mut self, (low_us, high_us): (u64, u64), action: Action) {
        let at_us = self.now_us + self.random.between(low_us, high_us);
        self.at(at_us, action);
    }

    fn at(&mut self, at_us: u64, action: Action) {
        self.next_action += 1;
        self.queue.push(Reverse((at_us, self.next_action)));
        self.actions.insert(self.next_action, action);
    }

    fn describe(&self) -> String {
        let roles: Vec<_> = self
            .members
            .iter()
            .map(|member| member.node.as_ref().map(Node::role))
            .collect();
        let doing: Vec<_> = self.clients.iter().map(|client| client.doing).collect();
        format!(
            "members {roles:?}, owner {:?}, writer {:?}, clients {doing:?}",
            self.region.owner, self.region.writer
        )
    }
}

impl Member {
    fn dead(skew_ms: u64) -> Self {
        Self {
            life: 0,
            node: None,
            paused: false,
            frozen: Vec::new(),
            events: VecDeque::new(),
            calls: VecDeque::new(),
            callers: Vec::new(),
            blocked: false,
            link: Link::None,
            kept: Kept::default(),
            skew_ms,
            jump_ms: 0,
        }
    }

    fn die(&mut self) -> Link {
        let link = std::mem::replace(&mut self.link, Link::None);
        *self = Self {
            life: self.life + 1,
            frozen: std::mem::take(&mut self.frozen),
            ..Self::dead(self.skew_ms)
        };
        link
    }

    fn conn(&self) -> Option<Conn> {
        match &self.link {
            Link::Primary(tenure) => Some(tenure.conn),
            _ => None,
        }
    }

    fn generation(&self) -> Option<u64> {
        match &self.link {
            Link::Primary(tenure) => Some(tenure.generation),
            _ => None,
        }
    }
}

impl Op {
    fn is(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Append { sequence: a, .. }, Self::Append { sequence: b, .. })
            | (Self::Save { sequence: a, .. }, Self::Save { sequence: b, .. })
            | (Self::Confirm { number: a }, Self::Confirm { number: b }) => a == b,
            _ => false,
        }
    }
}

impl Action {
    /// The life to which this event belongs. The event is dropped if that life is over.
    fn life(&self) -> Option<Life> {
        match self {
            Self::Pump(life)
            | Self::Tell(life, _)
            | Self::TellOwner(life, ..)
            | Self::Granted(life, _)
            | Self::Poll(life)
            | Self::Landed(life, ..)
            | Self::Stopped(life, _)
            | Self::Reconnect(life) => Some(*life),
            _ => None,
        }
    }

    /// The member that must run for this event to happen.
    fn member(&self) -> Option<usize> {
        match self {
            Self::Switchover(member) | Self::Request(_, member, ..) => Some(*member),
            other => other.life().map(|(member, _)| member),
        }
    }
}
