//! Tests the catalog against a simple model, its allocator, and its decoders with hostile bytes.

use std::collections::{BTreeMap, BTreeSet};

use outlive_layout::catalog::{
    AccessList, AccessRight, Allocator, BackupPlace, Catalog, CatalogError, Content, CopyRule, Directory,
    EXTENT_ALIGN, Extent, IdentityEntry, MAX_EXTENTS, MAX_IDENTITIES, Members, NoSpace, Owner, Purpose,
    Record, UnitEntry, footprint, valid_identity, valid_name,
};
use outlive_layout::metadata::MAX_ACCESS_ENTRIES;
use outlive_layout::{MemberRole, RegionId, RegionKind};
use proptest::prelude::*;

const MEDIUM: Extent = Extent {
    start: 1 << 20,
    len: 64 * EXTENT_ALIGN,
};

fn id(n: u8) -> RegionId {
    RegionId([n; 16])
}

fn created(n: u8, name: &str, blocks: u64, extents: Vec<Extent>) -> Record {
    Record::RegionCreated {
        region: id(n),
        name: name.to_owned(),
        kind: RegionKind::Raw,
        size: blocks * EXTENT_ALIGN,
        slots: 0,
        max_snapshot: 0,
        extents,
        created_ms: 1,
        access: AccessList::new([format!("owner-{n}")], []).expect("a name"),
    }
}

fn opened(n: u8, generation: u64) -> Record {
    Record::Opened {
        region: id(n),
        generation,
        owner: "host:1".into(),
        identity: "primary".into(),
    }
}

fn changed(n: u8, identity: &str, right: AccessRight, allowed: bool) -> Record {
    Record::AccessChanged {
        region: id(n),
        identity: identity.to_owned(),
        right,
        allowed,
    }
}

fn identity(name: &str) -> IdentityEntry {
    IdentityEntry {
        name: name.to_owned(),
        administrator: true,
        revoked: false,
        serials: vec![vec![7; 20], vec![1]],
        issued_ms: 3,
        expires_ms: 9,
        spans: Vec::new(),
    }
}

fn at(block: u64, blocks: u64) -> Extent {
    Extent {
        start: MEDIUM.start + block * EXTENT_ALIGN,
        len: blocks * EXTENT_ALIGN,
    }
}

#[derive(Clone, Debug)]
enum Step {
    Create(u8, u64),
    Grow(u8, u64),
    Delete(u8),
    Open(u8),
    Close(u8),
    Change(u8, u8, AccessRight, bool),
    Know(u8, bool, bool, usize),
}

fn step() -> impl Strategy<Value = Step> {
    let region = 0u8..24;
    prop_oneof![
        4 => (region.clone(), 1u64..12).prop_map(|(region, blocks)| Step::Create(region, blocks)),
        2 => (region.clone(), 1u64..6).prop_map(|(region, blocks)| Step::Grow(region, blocks)),
        2 => region.clone().prop_map(Step::Delete),
        1 => region.clone().prop_map(Step::Open),
        1 => region.clone().prop_map(Step::Close),
        3 => (region, 0u8..20, any::<bool>(), any::<bool>()).prop_map(|(region, who, owner, allowed)| {
            let right = if owner { AccessRight::Owner } else { AccessRight::Reader };
            Step::Change(region, who, right, allowed)
        }),
        1 => (0u8..4, any::<bool>(), any::<bool>(), 0usize..6)
            .prop_map(|(who, administrator, revoked, serials)| Step::Know(who, administrator, revoked, serials)),
    ]
}

/// Applies a record as a manager does: encoded and decoded again.
fn apply(catalog: &mut Catalog, record: &Record) -> Result<(), CatalogError> {
    let payload = Record::encode_all(std::slice::from_ref(record));
    let records = Record::decode_all(&payload).expect("what was encoded is decoded");
    assert_eq!(records.as_slice(), std::slice::from_ref(record));
    catalog.apply(&records[0])
}

fn grow(catalog: &mut Catalog, allocator: &mut Allocator, n: u8, blocks: u64) {
    let entry = catalog.region(id(n)).expect("it exists").clone();
    let mut extents = entry.extents;
    let last = *extents.last().expect("a region has extents");
    match allocator.extend(last, blocks * EXTENT_ALIGN) {
        Some(longer) => *extents.last_mut().expect("as before") = longer,
        None => match allocator.allocate(blocks * EXTENT_ALIGN, MAX_EXTENTS - extents.len()) {
            Ok(more) => extents.extend(more),
            Err(_) => return,
        },
    }
    let record = Record::Resized {
        region: id(n),
        size: entry.size + blocks * EXTENT_ALIGN,
        extents,
    };
    apply(catalog, &record).expect("what the allocator gave fits");
}

proptest! {
    #[test]
    fn nothing_leaks_and_nothing_is_shared(steps in prop::collection::vec(step(), 1..120)) {
        let mut catalog = Catalog::new(MEDIUM);
        let mut allocator = Allocator::new(&catalog);
        let mut model: BTreeMap<u8, (u64, u64)> = BTreeMap::new();
        let mut access: BTreeMap<u8, BTreeSet<(String, bool)>> = BTreeMap::new();
        let mut known: BTreeMap<String, IdentityEntry> = BTreeMap::new();
        for step in steps {
            match step {
                Step::Create(n, blocks) => {
                    let Ok(extents) = allocator.allocate(footprint(blocks * EXTENT_ALIGN).expect("small"), MAX_EXTENTS) else {
                        let used: u64 = model.values().map(|(blocks, _)| blocks + 1).sum();
                        prop_assert!(used + blocks + 1 > 64, "refused with {} of 64 blocks in use", used);
                        continue;
                    };
                    let record = created(n, &format!("region-{n}"), blocks, extents.clone());
                    let outcome = apply(&mut catalog, &record);
                    if let std::collections::btree_map::Entry::Vacant(vacant) = model.entry(n) {
                        prop_assert_eq!(outcome, Ok(()));
                        vacant.insert((blocks, 0));
                        access.insert(n, [(format!("owner-{n}"), true)].into());
                    } else {
                        let taken = matches!(outcome, Err(CatalogError::NameTaken { .. }));
                        prop_assert!(taken);
                        prop_assert_eq!(allocator.check(&catalog, &extents), vec![]);
                        allocator.release(&extents);
                    }
                }
                Step::Grow(n, blocks) if model.contains_key(&n) => {
                    grow(&mut catalog, &mut allocator, n, blocks);
                    let size = catalog.region(id(n)).expect("it exists").size;
                    model.entry(n).and_modify(|entry| entry.0 = size / EXTENT_ALIGN);
                }
                Step::Delete(n) => {
                    let extents = catalog.region(id(n)).map(|entry| entry.extents.clone());
                    let outcome = apply(&mut catalog, &Record::Deleted { region: id(n) });
                    prop_assert_eq!(outcome.is_ok(), model.remove(&n).is_some());
                    access.remove(&n);
                    allocator.release(&extents.unwrap_or_default());
                }
                Step::Open(n) | Step::Grow(n, _) => {
                    let generation = model.get(&n).map_or(1, |entry| entry.1 + 1);
                    let record = opened(n, generation);
                    prop_assert_eq!(apply(&mut catalog, &record).is_ok(), model.contains_key(&n));
                    prop_assert!(catalog.apply(&record).is_err(), "a generation is given once");
                    model.entry(n).and_modify(|entry| entry.1 = generation);
                }
                Step::Close(n) => {
                    let generation = model.get(&n).map_or(0, |entry| entry.1);
                    let outcome = apply(&mut catalog, &Record::Closed { region: id(n), generation });
                    prop_assert_eq!(outcome.is_ok(), model.contains_key(&n));
                }
                Step::Change(n, who, right, allowed) => {
                    let who = format!("who-{who}");
                    let outcome = apply(&mut catalog, &changed(n, &who, right, allowed));
                    let entry = (who, right == AccessRight::Owner);
                    let Some(list) = access.get_mut(&n) else {
                        prop_assert_eq!(outcome, Err(CatalogError::NoSuchRegion { region: id(n) }));
                        continue;
                    };
                    let is_full = allowed && !list.contains(&entry) && list.len() == MAX_ACCESS_ENTRIES;
                    prop_assert_eq!(outcome, if is_full { Err(CatalogError::AccessFull) } else { Ok(()) });
                    match (allowed, is_full) {
                        (true, false) => drop(list.insert(entry)),
                        (false, _) => drop(list.remove(&entry)),
                        (true, true) => {}
                    }
                }
                Step::Know(who, administrator, revoked, serials) => {
                    let entry = IdentityEntry {
                        administrator,
                        revoked,
                        serials: (0..serials).map(|n| vec![u8::try_from(n).expect("few"); n + 1]).collect(),
                        ..identity(&format!("known-{who}"))
                    };
                    let record = Record::IdentitySet { identity: entry.clone() };
                    if serials > 4 {
                        let encoded = Record::encode_all(std::slice::from_ref(&record));
                        prop_assert!(Record::decode_all(&encoded).is_err() && catalog.apply(&record).is_err());
                    } else {
                        prop_assert_eq!(apply(&mut catalog, &record), Ok(()));
                        known.insert(entry.name.clone(), entry);
                    }
                }
            }
            prop_assert_eq!(catalog.check(), vec![]);
            prop_assert_eq!(allocator.check(&catalog, &[]), vec![]);
        }
        let restored = Catalog::decode(&catalog.encode(), MEDIUM).expect("what was encoded is decoded");
        prop_assert_eq!(&restored, &catalog);
        for (n, (blocks, generation)) in model {
            let entry = restored.region_named(&format!("region-{n}")).expect("kept");
            prop_assert_eq!((entry.size, entry.generation), (blocks * EXTENT_ALIGN, generation));
            let owners = entry.access.owners().map(|name| (name.to_owned(), true));
            let listed: BTreeSet<_> = owners.chain(entry.access.readers().map(|name| (name.to_owned(), false))).collect();
            prop_assert_eq!(&listed, &access[&n]);
        }
        prop_assert!(restored.identities().eq(known.values()));
    }

    #[test]
    fn hostile_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..400)) {
        let mut versioned = vec![2, 0];
        versioned.extend_from_slice(&bytes);
        for bytes in [bytes, versioned] {
            let _ = Catalog::decode(&bytes, MEDIUM);
            if let Ok(records) = Record::decode_all(&bytes) {
                let mut catalog = Catalog::new(MEDIUM);
                for record in &records {
                    let _ = catalog.apply(record);
                    prop_assert_eq!(catalog.check(), vec![]);
                }
            }
        }
    }

    #[test]
    fn changed_bytes_never_break_an_invariant(at in any::<prop::sample::Index>(), to in any::<u8>()) {
        let mut catalog = Catalog::new(MEDIUM);
        for n in 0..6u8 {
            let extents = vec![self::at(u64::from(n) * 8, 2), self::at(u64::from(n) * 8 + 4, 2)];
            catalog.apply(&created(n, &format!("r{n}"), 3, extents)).expect("apart");
            catalog.apply(&opened(n, 1)).expect("the first generation");
            let identity = identity(&format!("i{n}"));
            catalog.apply(&Record::IdentitySet { identity }).expect("a name");
        }
        let mut bytes = catalog.encode();
        let at = at.index(bytes.len());
        bytes[at] = to;
        if let Ok(catalog) = Catalog::decode(&bytes, MEDIUM) {
            prop_assert_eq!(catalog.check(), vec![]);
        }
    }
}

#[test]
fn what_would_break_a_rule_is_refused_and_changes_nothing() {
    let mut catalog = Catalog::new(MEDIUM);
    catalog
        .apply(&created(1, "one", 3, vec![at(4, 4)]))
        .expect("room");
    let before = catalog.clone();
    let refused = [
        created(2, "one", 1, vec![at(20, 2)]),
        created(1, "two", 1, vec![at(20, 2)]),
        created(2, "-x", 1, vec![at(20, 2)]),
        created(2, "two", 1, vec![at(7, 2)]),
        created(2, "two", 1, vec![at(3, 2)]),
        created(2, "two", 1, vec![at(5, 2)]),
        created(2, "two", 5, vec![at(3, 6)]),
        created(2, "two", 1, vec![at(20, 1), at(20, 1)]),
        created(2, "two", 1, vec![at(63, 2)]),
        created(
            2,
            "two",
            1,
            vec![Extent {
                start: 0,
                len: 2 * EXTENT_ALIGN,
            }],
        ),
        created(
            2,
            "two",
            1,
            vec![Extent {
                start: u64::MAX - 4095,
                len: 2 * EXTENT_ALIGN,
            }],
        ),
        created(2, "two", 1, vec![at(20, 3)]),
        created(2, "two", 1, vec![]),
        Record::Resized {
            region: id(1),
            size: EXTENT_ALIGN,
            extents: vec![at(4, 2)],
        },
        Record::Resized {
            region: id(1),
            size: 4 * EXTENT_ALIGN,
            extents: vec![at(20, 5)],
        },
        Record::Closed {
            region: id(1),
            generation: 9,
        },
        Record::Deleted { region: id(7) },
        Record::Opened {
            region: id(1),
            generation: 1,
            owner: "host:1".into(),
            identity: String::new(),
        },
        changed(7, "someone", AccessRight::Owner, true),
        changed(1, "no name", AccessRight::Owner, true),
        changed(1, "", AccessRight::Reader, false),
        Record::IdentitySet {
            identity: identity("no name"),
        },
        Record::IdentitySet {
            identity: IdentityEntry {
                serials: vec![vec![1]; 2],
                ..identity("twice")
            },
        },
        Record::ManagerGeneration { generation: 0 },
    ];
    for record in refused {
        assert!(catalog.apply(&record).is_err(), "{record:?}");
        assert_eq!(catalog, before, "{record:?}");
    }
}

#[test]
fn a_renamed_region_takes_the_place_of_the_one_that_had_the_name() {
    let mut catalog = Catalog::new(MEDIUM);
    for (n, name) in [(1, "one"), (2, "two")] {
        let extents = vec![at(u64::from(n) * 8, 4)];
        apply(&mut catalog, &created(n, name, 3, extents)).expect("room");
    }
    let renamed = |n: u8, name: &str| Record::Renamed {
        region: id(n),
        name: name.to_owned(),
    };
    let before = catalog.clone();
    for refused in [renamed(7, "three"), renamed(1, "-x")] {
        assert!(catalog.apply(&refused).is_err(), "{refused:?}");
        assert_eq!(catalog, before, "{refused:?}");
    }
    apply(&mut catalog, &renamed(2, "one")).expect("it exists");
    assert_eq!(catalog.region(id(1)), None);
    assert_eq!(catalog.region_named("two"), None);
    assert_eq!(catalog.region_named("one"), catalog.region(id(2)));
    assert_eq!(catalog.free_bytes(), 60 * EXTENT_ALIGN);
    assert_eq!(catalog.check(), []);
    apply(&mut catalog, &renamed(2, "one")).expect("nothing to do");
    assert_eq!(catalog.regions().len(), 1);
}

#[test]
fn fragmented_space_is_given_out_in_several_extents() {
    let mut catalog = Catalog::new(MEDIUM);
    for n in 0..32u8 {
        catalog
            .apply(&created(n, &format!("r{n}"), 1, vec![at(u64::from(n) * 2, 2)]))
            .expect("room");
    }
    for n in (0..32).step_by(2) {
        catalog
            .apply(&Record::Deleted { region: id(n) })
            .expect("it exists");
    }
    let mut allocator = Allocator::new(&catalog);
    let extents = allocator
        .allocate(7 * EXTENT_ALIGN, MAX_EXTENTS)
        .expect("14 blocks are free");
    assert_eq!(extents.len(), 4);
    let refused = allocator.allocate(9 * EXTENT_ALIGN, 3);
    assert_eq!(
        refused,
        Err(NoSpace {
            asked: 9 * EXTENT_ALIGN,
            free: 25 * EXTENT_ALIGN,
            pieces: 3,
            reachable: 6 * EXTENT_ALIGN
        })
    );
    assert_eq!(
        allocator
            .allocate(2 * EXTENT_ALIGN, 1)
            .map(|extents| extents.len()),
        Ok(1)
    );
}

#[test]
fn names_are_sane() {
    for name in ["a", "kv/0", "a.b_c-d:1@host+x", &"n".repeat(200)] {
        assert!(valid_name(name), "{name}");
    }
    for name in ["", "-a", "/a", "a b", "a\n", "ä", "a\0", &"n".repeat(201)] {
        assert!(!valid_name(name), "{name:?}");
    }
}

#[test]
fn identities_are_named_more_briefly_than_regions() {
    assert!(valid_identity(&"n".repeat(64)) && valid_identity("system/manager"));
    assert!(!valid_identity(&"n".repeat(65)) && !valid_identity("") && !valid_identity("a b"));
}

#[test]
fn identities_are_bounded_and_those_that_are_known_can_still_be_changed() {
    let mut catalog = Catalog::new(MEDIUM);
    for n in 0..MAX_IDENTITIES {
        let identity = identity(&format!("i{n}"));
        catalog
            .apply(&Record::IdentitySet { identity })
            .expect("within the bound");
    }
    let one_more = Record::IdentitySet {
        identity: identity("beyond"),
    };
    assert_eq!(catalog.apply(&one_more), Err(CatalogError::IdentitiesFull));
    let revoked = IdentityEntry {
        revoked: true,
        ..identity("i7")
    };
    catalog
        .apply(&Record::IdentitySet {
            identity: revoked.clone(),
        })
        .expect("it is known");
    let restored = Catalog::decode(&catalog.encode(), MEDIUM).expect("what was encoded is decoded");
    assert_eq!(restored.identity("i7"), Some(&revoked));
    assert_eq!(restored, catalog);
}

#[test]
fn the_owner_of_a_generation_is_kept_with_its_identity() {
    let mut catalog = Catalog::new(MEDIUM);
    catalog
        .apply(&created(1, "one", 3, vec![at(4, 4)]))
        .expect("room");
    catalog.apply(&opened(1, 1)).expect("the first generation");
    let restored = Catalog::decode(&catalog.encode(), MEDIUM).expect("what was encoded is decoded");
    let owner = Owner {
        label: "host:1".into(),
        identity: "primary".into(),
    };
    assert_eq!(restored.region(id(1)).expect("kept").owner, Some(owner));
}

/// Checks that an update of any version has these records, and that they are written in the same
/// way.
fn assert_update(bytes: &[u8], records: &[Record]) {
    assert_eq!(Record::decode_all(bytes).as_deref(), Ok(records));
    assert_eq!(Record::encode_all(records), [&[15], &bytes[1..]].concat());
}

/// The snapshot of this version: today's, without the parts that came later.
fn snapshot_of_version(catalog: &Catalog, version: u8) -> Vec<u8> {
    let empty_parts = [
        (4, 16),
        (5, 4),
        (6, 12),
        (7, 4),
        (9, 4),
        (12, 4),
        (13, 4),
        (15, 4),
    ];
    let later = empty_parts.iter().filter(|(since, _)| *since > version);
    let newest = catalog.encode();
    let end = newest.len() - later.map(|(_, bytes)| bytes).sum::<usize>();
    [&[version], &newest[1..end]].concat()
}

/// Checks that the snapshots from this version on restore the catalog.
fn assert_snapshots(catalog: &Catalog, since: u8) {
    for version in (since..=15).filter(|version| *version != 3) {
        let snapshot = snapshot_of_version(catalog, version);
        assert_eq!(
            Catalog::decode(&snapshot, MEDIUM).as_ref(),
            Ok(catalog),
            "{version}"
        );
    }
}

/// Existing media must stay readable, so any change of these bytes needs a new version.
#[test]
fn the_bytes_of_records_are_those_of_version_2() {
    let records = [
        Record::IdentitySet {
            identity: identity("ann"),
        },
        changed(5, "bob", AccessRight::Owner, true),
        opened(5, 6),
        Record::Closed {
            region: id(5),
            generation: 6,
        },
    ];
    let mut bytes = vec![2, 0, 4, 0, 0, 0];
    bytes.extend([7, 3, 0, b'a', b'n', b'n', 1, 2, 20]);
    bytes.extend([7; 20]);
    bytes.extend([1, 1, 3, 0, 0, 0, 0, 0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0]);
    bytes.push(8);
    bytes.extend([5; 16]);
    bytes.extend([3, 0, b'b', b'o', b'b', 2, 1]);
    bytes.push(3);
    bytes.extend([5; 16]);
    bytes.extend([6, 0, 0, 0, 0, 0, 0, 0]);
    bytes.extend(b"\x06\0host:1\x07\0primary");
    bytes.push(4);
    bytes.extend([5; 16]);
    bytes.extend([6, 0, 0, 0, 0, 0, 0, 0]);
    assert_update(&bytes, &records);
}

#[test]
fn the_bytes_of_a_renaming_are_those_of_version_3() {
    let records = [Record::Renamed {
        region: id(5),
        name: "one".into(),
    }];
    let mut bytes = vec![3, 0, 1, 0, 0, 0, 9];
    bytes.extend([5; 16]);
    bytes.extend(b"\x03\0one");
    assert_update(&bytes, &records);
}

fn members(revision: u64, units: &[(u8, MemberRole)]) -> Members {
    let units = units.iter().map(|(unit, role)| ([*unit; 16], *role)).collect();
    Members {
        revision,
        units,
        moving: None,
    }
}

fn directory(revision: u64, units: &[u8]) -> Directory {
    let unit = |n: &u8| UnitEntry {
        unit: [*n; 16],
        address: format!("host-{n}:7782"),
        host: format!("host-{n}"),
        witness: *n == 3,
        draining: *n == 2,
        manager: String::new(),
        zone: String::new(),
    };
    let units = units.iter().map(unit).collect();
    Directory { revision, units }
}

#[test]
fn a_unit_names_its_manager_since_version_8() {
    let mut directory = directory(1, &[1]);
    directory.units[0].manager = "m:1".to_owned();
    let records = [Record::DirectorySet { directory }];
    let bytes = Record::encode_all(&records);
    assert!(bytes.ends_with(b"\x04\x03\0m:1"));
    assert_update(&[&[8], &bytes[1..]].concat(), &records);
    let mut catalog = Catalog::new(MEDIUM);
    catalog.apply(&records[0]).unwrap();
    assert_snapshots(&catalog, 8);
}

#[test]
fn zones_and_moves_are_kept_since_version_14() {
    let mut directory = directory(1, &[1]);
    directory.units[0].zone = "z".to_owned();
    let mut members = members(1, &[(1, MemberRole::Mirror)]);
    members.moving = Some(outlive_layout::catalog::Move {
        from: [1; 16],
        to: [2; 16],
    });
    let moved = [&[1; 16][..], &[3], &[2; 16], &[4]].concat();
    for (record, end) in [
        (Record::DirectorySet { directory }, &b"\x08\x01\0z"[..]),
        (
            Record::MembersSet {
                region: id(1),
                members,
            },
            &moved,
        ),
    ] {
        let mut catalog = Catalog::new(MEDIUM);
        catalog.apply(&created(1, "one", 3, vec![at(4, 4)])).unwrap();
        catalog.apply(&record).unwrap();
        let records = [record];
        let update = Record::encode_all(&records);
        assert!(update.ends_with(end));
        assert_update(&[&[14], &update[1..]].concat(), &records);
        assert_snapshots(&catalog, 14);
    }
}

#[test]
fn the_spans_of_certificates_are_kept_since_version_11() {
    let mut identity = identity("a");
    identity.spans.push(outlive_layout::catalog::CertificateSpan {
        serial: vec![1],
        from_ms: 4,
        until_ms: 5,
    });
    let records = [Record::IdentitySet { identity }];
    let update = Record::encode_all(&records);
    let span = [1, 1, 1, 4, 0, 0, 0, 0, 0, 0, 0, 5, 0, 0, 0, 0, 0, 0, 0];
    assert!(update.ends_with(&span));
    assert_update(&[&[11], &update[1..]].concat(), &records);
    let mut catalog = Catalog::new(MEDIUM);
    catalog.apply(&records[0]).unwrap();
    assert_snapshots(&catalog, 11);
}

#[test]
fn the_bytes_of_members_and_units_are_those_of_version_4() {
    let records = [
        Record::MembersSet {
            region: id(5),
            members: members(6, &[(1, MemberRole::Mirror), (3, MemberRole::Witness)]),
        },
        Record::DirectorySet {
            directory: directory(7, &[3]),
        },
    ];
    let mut bytes = vec![4, 0, 2, 0, 0, 0, 10];
    bytes.extend([5; 16]);
    bytes.extend([6, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0]);
    bytes.extend([1; 16]);
    bytes.push(1);
    bytes.extend([3; 16]);
    bytes.push(2);
    bytes.extend([11, 7, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0]);
    bytes.extend([3; 16]);
    bytes.extend(b"\x0b\0host-3:7782\x06\0host-3\x01");
    assert_update(&bytes, &records);
}

#[test]
fn members_and_units_are_kept_since_version_4() {
    let mut catalog = Catalog::new(MEDIUM);
    let create = created(1, "one", 3, vec![at(4, 4)]);
    apply(&mut catalog, &create).expect("room");
    assert_snapshots(&catalog, 2);
    let mirrored = Record::MembersSet {
        region: id(1),
        members: members(1, &[(1, MemberRole::Mirror), (2, MemberRole::Mirror)]),
    };
    apply(&mut catalog, &mirrored).expect("the region exists");
    assert_snapshots(&catalog, 4);
    apply(&mut catalog, &Record::Deleted { region: id(1) }).expect("it exists");
    assert_snapshots(&catalog, 2);
    let directory = directory(1, &[1, 2, 3]);
    apply(&mut catalog, &Record::DirectorySet { directory }).expect("the first one");
    assert_snapshots(&catalog, 4);
    assert!(catalog.check().is_empty());
}

#[test]
fn damaged_copies_are_kept_since_version_7() {
    let set = |damaged| Record::DamageSet {
        region: id(1),
        damaged,
    };
    let bytes = [&[7, 0, 1, 0, 0, 0, 15][..], &[1; 16], &[1]].concat();
    assert_update(&bytes, &[set(true)]);

    let mut catalog = Catalog::new(MEDIUM);
    for (record, version, damaged) in [
        // The region may have been deleted while the record was on its way.
        (set(true), 2, 0),
        (created(1, "one", 3, vec![at(4, 4)]), 2, 0),
        (set(true), 7, 1),
        (set(false), 2, 0),
        (set(true), 7, 1),
        (Record::Deleted { region: id(1) }, 2, 0),
    ] {
        apply(&mut catalog, &record).expect("it breaks no rule");
        assert_eq!(catalog.damaged().len(), damaged);
        assert_snapshots(&catalog, version);
    }
}

#[test]
fn backups_that_follow_are_kept_since_version_10() {
    let set = |target: &str, follows| Record::FollowerListed {
        name: "one".to_owned(),
        place: BackupPlace {
            target: target.to_owned(),
            host: "h".to_owned(),
        },
        follows,
    };
    let bytes = b"\x0a\0\x01\0\0\0\x11\x03\0one\x01\0a\x01\0h\x01";
    assert_update(bytes, &[set("a", true)]);

    let (region, name) = (id(2), "one".to_owned());
    let mut catalog = Catalog::new(MEDIUM);
    for (record, version, listed) in [
        (set("a", true), 10, "a"),
        (created(1, "one", 3, vec![at(4, 4)]), 10, "a"),
        (created(2, "two", 3, vec![at(8, 4)]), 10, "a"),
        (Record::Renamed { region, name }, 10, "a"),
        (Record::Deleted { region }, 10, "a"),
        (set("a", false), 2, ""),
    ] {
        apply(&mut catalog, &record).expect("it breaks no rule");
        let targets: String = catalog.followers().of("one").map(|it| &*it.target).collect();
        assert_eq!(targets, listed);
        assert_snapshots(&catalog, version);
    }
    for target in 0..20 {
        apply(&mut catalog, &set(&target.to_string(), true)).expect("it breaks no rule");
    }
    assert_eq!(catalog.followers().all().count(), 8);
}

#[test]
fn followers_of_version_9_get_the_names_of_their_regions() {
    let update = [&[9, 0, 1, 0, 0, 0, 16][..], &[1; 16], &[1, 0, b'a', 1]].concat();
    let records = Record::decode_all(&update).expect("it is valid");
    assert_update(&update, &records);
    let mut catalog = Catalog::new(MEDIUM);
    for (record, listed) in [
        (&records[0], 0),
        (&created(1, "one", 3, vec![at(4, 4)]), 0),
        (&records[0], 1),
    ] {
        apply(&mut catalog, record).expect("it breaks no rule");
        assert_eq!(catalog.followers().of("one").count(), listed);
    }
    let new = snapshot_of_version(&catalog, 10);
    let common = new[1..]
        .strip_suffix(b"\x03\0one\x01\0a\0\0")
        .expect("the entry is last");
    let old = [&[9], common, &[1; 16], &[1, 0, b'a']].concat();
    assert_eq!(Catalog::decode(&old, MEDIUM), Ok(catalog));
}

#[test]
fn an_unusual_number_of_copies_is_kept_since_version_5() {
    let set = |rule| Record::CopiesSet { region: id(1), rule };
    let three = CopyRule::new(3, 2).expect("in range");
    let mut bytes = vec![5, 0, 1, 0, 0, 0, 12];
    bytes.extend([1; 16]);
    bytes.extend([3, 2]);
    assert_update(&bytes, &[set(three)]);
    for bad in [[0, 0], [2, 0], [2, 3], [4, 1]] {
        bytes[23..].copy_from_slice(&bad);
        assert!(Record::decode_all(&bytes).is_err(), "{bad:?}");
    }

    let mut catalog = Catalog::new(MEDIUM);
    assert!(
        apply(&mut catalog, &set(three)).is_err(),
        "there is no such region"
    );
    apply(&mut catalog, &created(1, "one", 3, vec![at(4, 4)])).expect("room");
    for (record, version, rule) in [
        (set(three), 5, three),
        (set(CopyRule::TWO), 2, CopyRule::TWO),
        (set(CopyRule::ONE), 5, CopyRule::ONE),
        (Record::Deleted { region: id(1) }, 2, CopyRule::TWO),
    ] {
        apply(&mut catalog, &record).expect("the region exists");
        assert_eq!(catalog.copy_rule(id(1)), rule);
        assert_snapshots(&catalog, version);
    }
}

#[test]
fn members_and_units_are_bounded_and_their_revisions_rise() {
    let mirror = MemberRole::Mirror;
    let set = |n, members| Record::MembersSet {
        region: id(n),
        members,
    };
    let mut catalog = Catalog::new(MEDIUM);
    apply(&mut catalog, &created(1, "one", 3, vec![at(4, 4)])).expect("room");
    apply(&mut catalog, &set(1, members(3, &[(1, mirror)]))).expect("the first one");
    assert_eq!(
        apply(&mut catalog, &set(1, members(3, &[(2, mirror)]))),
        Err(CatalogError::Revision {
            revision: 3,
            current: 3
        })
    );
    let six: Vec<_> = (1..7).map(|unit| (unit, mirror)).collect();
    for bad in [
        &[][..],
        &[(1, MemberRole::Witness)],
        &[(1, mirror), (1, mirror)],
        &six,
    ] {
        assert_eq!(
            apply(&mut catalog, &set(1, members(4, bad))),
            Err(CatalogError::Members)
        );
    }
    assert_eq!(
        apply(&mut catalog, &set(2, members(1, &[(1, mirror)]))),
        Err(CatalogError::NoSuchRegion { region: id(2) })
    );
    let set = |directory| Record::DirectorySet { directory };
    apply(&mut catalog, &set(directory(1, &[1, 2]))).expect("the first one");
    assert_eq!(
        apply(&mut catalog, &set(directory(2, &[1, 1]))),
        Err(CatalogError::Units)
    );
    assert!(matches!(
        apply(&mut catalog, &set(directory(1, &[1]))),
        Err(CatalogError::Revision { .. })
    ));
}

#[test]
fn the_bytes_of_listed_names_are_those_of_version_6() {
    let (unit, name) = ([3; 16], "one".to_owned());
    let records = [
        Record::NameListed {
            unit,
            name,
            listed: true,
        },
        Record::NamesComplete { revision: 7 },
    ];
    let mut bytes = vec![6, 0, 2, 0, 0, 0, 13];
    bytes.extend([3; 16]);
    bytes.extend(b"\x03\0one\x01\x0e\x07\0\0\0\0\0\0\0");
    assert_update(&bytes, &records);
    let mut catalog = Catalog::new(MEDIUM);
    for record in &records {
        apply(&mut catalog, record).expect("a name");
    }
    assert_snapshots(&catalog, 6);
}

#[test]
fn a_list_of_names_stays_complete_only_over_the_next_revision_of_the_same_units() {
    for (next, complete_at) in [
        (directory(2, &[3, 2, 1]), 2),
        (directory(3, &[1, 2, 3]), 1),
        (directory(2, &[1, 2, 4]), 1),
    ] {
        let mut catalog = Catalog::new(MEDIUM);
        let set = |directory| Record::DirectorySet { directory };
        for record in [
            set(directory(1, &[1, 2, 3])),
            Record::NamesComplete { revision: 1 },
            set(next),
        ] {
            apply(&mut catalog, &record).expect("revisions rise");
        }
        assert_eq!(catalog.name_list().complete_at(), complete_at);
    }
}

#[test]
fn the_format_level_only_rises_and_has_the_bytes_of_version_12() {
    let raise = |level| Record::FormatRaised { level };
    let bytes = [12, 0, 1, 0, 0, 0, 18, 2, 0, 0, 0];
    assert_update(&bytes, &[raise(2)]);
    let mut catalog = Catalog::new(MEDIUM);
    assert_eq!(catalog.format_level(), 1);
    for level in [2, 1] {
        apply(&mut catalog, &raise(level)).expect("any level");
    }
    assert_eq!(catalog.format_level(), 2);
    assert_snapshots(&catalog, 12);
}

/// An update that gives region 1 a purpose of revision 7 with these fields.
fn purpose_update(fields: &[u8]) -> Vec<u8> {
    [
        &[13, 0, 1, 0, 0, 0, 19][..],
        &id(1).0,
        &7u64.to_le_bytes(),
        fields,
        &[0],
    ]
    .concat()
}

#[test]
fn a_purpose_keeps_unknown_fields_and_the_greatest_one_counts() {
    let bytes = purpose_update(&[1, 1, 2, 2, 1, b'p', 6, 2, 44, 1, 22, 1, 1, 200, 2, 9, 0]);
    let records = Record::decode_all(&bytes).expect("valid");
    let mut catalog = Catalog::new(MEDIUM);
    let older = Record::PurposeSet {
        region: id(1),
        purpose: Purpose::default(),
    };
    for record in [&created(1, "one", 1, vec![at(0, 2)]), &records[0], &older] {
        catalog.apply(record).expect("valid");
    }
    assert_snapshots(&catalog, 13);
    let purpose = catalog.purposes()[&id(1)].clone();
    assert_eq!(
        (purpose.content, &*purpose.parent, purpose.max_backup_age_s),
        (Some(Content::Pair), "p", 300)
    );
    assert!(purpose.is_inactive);
    let region = id(1);
    assert_update(&bytes, &[Record::PurposeSet { region, purpose }]);
    for record in [&Record::Deleted { region: id(1) }, &records[0]] {
        catalog.apply(record).expect("valid");
        assert!(catalog.purposes().is_empty());
    }
}

#[test]
fn a_malformed_purpose_is_refused() {
    let too_long = [4, 9, 1, 1, 1, 1, 1, 1, 1, 1, 1];
    for fields in [
        &[1, 1, 2, 1, 1, 2][..],
        &[1, 0],
        &[1, 1, 0],
        &[2, 1, 255],
        &[9, 5, 1],
        &too_long,
    ] {
        assert!(Record::decode_all(&purpose_update(fields)).is_err(), "{fields:?}");
    }
}

#[test]
fn the_latest_deletions_are_kept_in_any_order_and_have_the_bytes_of_version_15() {
    let listed = |number: u16| {
        let mut region = id(0);
        region.0[..2].copy_from_slice(&number.to_le_bytes());
        let deleted_ms = u64::from(number / 3);
        Record::DeletionListed { region, deleted_ms }
    };
    let bytes = [
        &[15, 0, 1, 0, 0, 0, 20, 6, 0][..],
        &id(0).0[2..],
        &2u64.to_le_bytes(),
    ]
    .concat();
    assert_update(&bytes, &[listed(6)]);
    let (mut forwards, mut backwards) = (Catalog::new(MEDIUM), Catalog::new(MEDIUM));
    for number in 0..1100 {
        forwards.apply(&listed(number)).expect("valid");
        backwards.apply(&listed(1099 - number)).expect("valid");
    }
    assert_eq!(forwards, backwards);
    let times = forwards.deletions().all().map(|(_, deleted_ms)| deleted_ms);
    assert_eq!((times.len(), times.min()), (1000, Some(33)));
    assert_snapshots(&forwards, 15);
}
