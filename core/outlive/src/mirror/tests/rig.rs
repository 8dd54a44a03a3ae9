//! Three units on loopback, and the steps that the tests take with them.

use super::*;

pub(super) const LEN: usize = 2 << 20;
pub(super) const ROLES: [MemberRole; 3] = [MemberRole::Mirror, MemberRole::Mirror, MemberRole::Witness];
pub(super) const LONG: Duration = Duration::from_secs(30);

pub(super) struct Loopback;

/// Allows no new connections.
pub(super) struct Nowhere;

impl Transport for Nowhere {
    fn control(&self, _: Duration) -> Connecting {
        unreachable!("no manager is needed")
    }

    fn data(&self, _: &str, _: &Ticket, _: &ConnectOptions) -> Result<Box<dyn Endpoint>, FabricError> {
        Err(FabricError::Protocol("a connection is there already".to_owned()))
    }
}

impl Transport for Loopback {
    fn control(&self, _: Duration) -> Connecting {
        unreachable!("no manager is needed")
    }

    fn data(
        &self,
        address: &str,
        ticket: &Ticket,
        options: &ConnectOptions,
    ) -> Result<Box<dyn Endpoint>, FabricError> {
        deafness::connect(address, ticket, options)
    }
}

/// A unit that can be shut down and started again over the same memory.
pub(super) struct Unit {
    pub(super) id: UnitId,
    pub(super) role: MemberRole,
    pub(super) target: Arc<TestTarget>,
    pub(super) listener: Option<Listener>,
}

impl Unit {
    pub(super) fn start(&mut self) {
        self.target = self.target.restarted();
        self.listener = Some(listen(&self.target));
    }

    pub(super) fn stop(&mut self) {
        self.listener.take().expect("it runs").shutdown();
    }

    /// The grant that a manager gives for this unit. `None` while it is down.
    pub(super) fn grant(&self, rights: Rights) -> Option<v1::Opened> {
        let address = self.listener.as_ref()?.local_addr().to_string();
        let Ticket { id, secret, terms } = self.target.issue(rights);
        let role = match self.role {
            MemberRole::Mirror => v1::MemberRole::Mirror,
            MemberRole::Witness => v1::MemberRole::Witness,
        };
        Some(v1::Opened {
            data_address: address,
            ticket_id: id.0.to_vec(),
            ticket_secret: secret.as_bytes().to_vec(),
            identity: terms.identity,
            generation: terms.generation,
            writable: rights.allows_write(),
            incarnation: terms.incarnation,
            strongest: v1::Level::Persistent.into(),
            unit: self.id.to_vec(),
            role: role.into(),
            ..v1::Opened::default()
        })
    }
}

pub(super) fn listen(target: &Arc<TestTarget>) -> Listener {
    let admission: Arc<dyn outlive_fabric::Admission> = target.clone();
    Listener::bind("127.0.0.1:0", admission, Limits::default()).expect("loopback can be bound")
}

/// Two mirrors and a witness, with the first view of a new region.
pub(super) fn units() -> [Unit; 3] {
    units_of(ROLES)
}

pub(super) fn units_of(roles: [MemberRole; 3]) -> [Unit; 3] {
    units_with(roles, LEN)
}

pub(super) fn units_with(roles: [MemberRole; 3], len: usize) -> [Unit; 3] {
    let ids = [1, 2, 3].map(|id| [id; 16]);
    let view = View::first(ids.into_iter().zip(roles)).encode(RegionId(REGION.0));
    let mut index = 0;
    ids.map(|id| {
        let role = roles[index];
        index += 1;
        let len = match role {
            MemberRole::Mirror => len,
            MemberRole::Witness => usize::try_from(WITNESS_BYTES).unwrap(),
        };
        let target = TestTarget::new(Memory::new(len, false));
        let listener = listen(&target);
        let unit = Unit {
            id,
            role,
            target,
            listener: Some(listener),
        };
        write_view(&unit, &view);
        unit
    })
}

pub(super) fn write_view(unit: &Unit, view: &[u8]) {
    write_at(unit, &VIEW_OFFSETS, view);
}

/// Writes to one unit alone.
pub(super) fn write_at(unit: &Unit, offsets: &[u64], bytes: &[u8]) {
    let ticket = unit.target.issue(Rights::ReadWrite);
    let listener = unit.listener.as_ref().expect("it runs");
    let address = listener.local_addr().to_string();
    let mut endpoint = tcp::connect(&address, &ticket, &ConnectOptions::default()).unwrap();
    let key = endpoint.session().access[0].key;
    for offset in offsets {
        endpoint.post_write(key, *offset, &[IoSlice::new(bytes)]).unwrap();
    }
    let len = endpoint.session().access[0].len;
    endpoint.post_persist(key, 0, len).unwrap();
    let mut done = Vec::new();
    while done.len() <= offsets.len() {
        endpoint.wait(&mut done, LONG).unwrap();
    }
}

/// Which members the unit's newest view names in sync.
pub(super) fn named_in_sync(unit: &Unit) -> Vec<bool> {
    let memory = unit.target.memory().persistent();
    let view = |at: u64| View::decode(RegionId(REGION.0), &memory[usize::try_from(at).unwrap()..]);
    let newest = VIEW_OFFSETS.into_iter().filter_map(view).max_by_key(View::order);
    newest
        .unwrap()
        .members
        .iter()
        .map(|member| member.in_sync)
        .collect()
}

pub(super) fn open(units: &[Unit], rights: Rights) -> Result<Link, LinkError> {
    open_in(1, units, rights)
}

pub(super) fn open_in(generation: u64, units: &[Unit], rights: Rights) -> Result<Link, LinkError> {
    let transport: Arc<dyn Transport> = Arc::new(Loopback);
    connect(&transport, grant(generation, units, rights), None).map(|granted| granted.link)
}

/// The grant that a manager gives for the region.
pub(super) fn grant(generation: u64, units: &[Unit], rights: Rights) -> v1::Opened {
    v1::Opened {
        region: Some(v1::Region {
            name: "r".to_owned(),
            id: REGION.0.to_vec(),
            ..v1::Region::default()
        }),
        generation,
        members: units.iter().filter_map(|unit| unit.grant(rights)).collect(),
        ..v1::Opened::default()
    }
}

pub(super) fn owner(units: &[Unit]) -> Link {
    let mut link = open(units, Rights::ReadWrite).expect("most members are there");
    link.own(Level::Persistent, false).expect("they take a view");
    link
}

/// Does what the owner's thread does when the manager gives it a ticket for a missing member.
pub(super) fn rejoin(link: &Link, unit: &Unit) {
    dial(unit, &link.mirrors.as_ref().expect("a mirrored region").news);
}

pub(super) fn dial(unit: &Unit, news: &Sender<MemberEvent>) {
    let grant = unit.grant(Rights::ReadWrite).map(|opened| v1::Opened {
        region: Some(v1::Region {
            id: REGION.0.to_vec(),
            ..v1::Region::default()
        }),
        ..opened
    });
    let transport: Arc<dyn Transport> = Arc::new(Loopback);
    dial_all(
        &transport,
        grant.into_iter().collect(),
        Vec::new(),
        &FirstReads::default(),
        news,
    );
}

/// Polls the connection, as its owner's thread does, until this many copies are in sync.
pub(super) fn await_copies(link: &mut Link, copies: u32) {
    let begun = Instant::now();
    let mut completions = Vec::new();
    while link.copies() != copies {
        assert!(begun.elapsed() < LONG, "{} copies, not {copies}", link.copies());
        link.endpoint
            .wait(&mut completions, Duration::from_millis(1))
            .expect("it goes on");
    }
    assert!(completions.is_empty());
}

/// Polls the connection until the unit has a view.
pub(super) fn await_vote(link: &mut Link, unit: &Unit) {
    let begun = Instant::now();
    let has_view = || {
        let memory = unit.target.memory().persistent();
        let mut offsets = VIEW_OFFSETS
            .into_iter()
            .map(|offset| usize::try_from(offset).unwrap());
        offsets.any(|offset| View::decode(RegionId(REGION.0), &memory[offset..]).is_some())
    };
    while !has_view() {
        assert!(begun.elapsed() < LONG, "it never gets a view");
        let polled = link.endpoint.wait(&mut Vec::new(), Duration::from_millis(1));
        polled.expect("it goes on");
    }
}

pub(super) fn assert_equal(units: &[Unit]) {
    let [first, second] = [0, 1].map(|index| units[index].target.memory().persistent());
    for range in mirrored_ranges(LEN as u64) {
        let range = usize::try_from(range.start).unwrap()..usize::try_from(range.end).unwrap();
        assert!(first[range.clone()] == second[range.clone()], "{range:?} differs");
    }
}

pub(super) fn commit(link: &mut Link, at: u64, bytes: &[u8]) {
    link.commit(&[(at, bytes)], true).expect("it is committed");
}
