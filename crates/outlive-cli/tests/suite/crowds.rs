//! Many clients at one real server: many connections, many readers of one region, a flood, clients
//! that never read their answers, garbage. All other clients are served, memory stays bounded, and
//! idle connections use no CPU.

use std::io::Write;
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::support::{Serve, World};
use crate::wire::Wire;
use outlive::{Backup, Level, OpenOptions, Primary, RawOptions, RegionSpec, Session};

const WRITERS: usize = 50;
const READERS: usize = 50;
const OTHERS: usize = 100;
const SETS: u64 = 20;
/// The unit's documented maximum for a connection, and some memory that the manager uses for it.
const CONNECTION_BYTES: u64 = 1 << 20;

#[test]
fn two_hundred_connections_are_served_in_bounded_memory_and_cost_nothing_when_idle() {
    let world = World::with_media("512MiB");
    let serve = world.serve();
    let session = session(&world);
    session
        .create("shared", &RegionSpec::checkpoint(4 << 20))
        .unwrap();
    let shared = session.primary("shared", &quiet()).unwrap();
    let before = resident_bytes(&serve);
    let writers: Vec<Primary> = (0..WRITERS)
        .map(|number| {
            let name = format!("own{number}");
            session.create(&name, &RegionSpec::checkpoint(1 << 20)).unwrap();
            session.primary(&name, &quiet()).unwrap()
        })
        .collect();
    let mut readers: Vec<Backup> = (0..READERS).map(|_| session.backup("shared").unwrap()).collect();
    let mut others: Vec<_> = (0..OTHERS)
        .map(|_| session.raw_reader("shared").unwrap())
        .collect();
    let connections = session.status().unwrap().units[0].connections as usize;
    assert!(connections >= WRITERS + READERS + OTHERS, "{connections}");

    thread::scope(|scope| {
        for writer in &writers {
            scope.spawn(|| {
                for number in 0..SETS {
                    writer.append(number.to_le_bytes()).unwrap().wait().unwrap();
                }
            });
        }
        scope.spawn(|| {
            for number in 0..SETS {
                shared.append(number.to_le_bytes()).unwrap().wait().unwrap();
            }
        });
        for reader in &mut readers {
            scope.spawn(|| await_updates(reader));
        }
        for other in &mut others {
            scope.spawn(|| other.read(12_345, &mut [0; 4097]).unwrap());
        }
    });
    for number in 0..WRITERS {
        let held = session
            .backup(&format!("own{number}"))
            .unwrap()
            .read_all()
            .unwrap();
        assert_eq!(held.updates.len() as u64, SETS);
    }
    let grown = resident_bytes(&serve).saturating_sub(before);
    let allowed = (WRITERS + READERS + OTHERS + 1) as u64 * CONNECTION_BYTES;
    assert!(grown < allowed, "{grown} bytes for {connections} connections");

    // All clients are still connected.
    crate::support::assert_idle(serve.process.id(), Duration::from_secs(5));
}

#[test]
fn a_flood_and_clients_that_take_nothing_leave_others_served_in_bounded_memory() {
    let world = World::new();
    let serve = world.serve();
    let session = session(&world);
    session.create("flooded", &RegionSpec::raw(4 << 20)).unwrap();
    session
        .create("served", &RegionSpec::checkpoint(4 << 20))
        .unwrap();
    let primary = session.primary("served", &quiet()).unwrap();
    let mut backup = session.backup("served").unwrap();
    let before = resident_bytes(&serve);

    // Each client asks for 256 MiB and reads none of it.
    let greedy: Vec<Wire> = (0..8)
        .map(|_| {
            let mut wire = Wire::reader(&world, "flooded");
            (0..64).for_each(|_| wire.ask_for(0, 4 << 20));
            wire
        })
        .collect();
    let (ended, flooded) = (AtomicBool::new(false), AtomicU64::new(0));
    let peak = thread::scope(|scope| {
        scope.spawn(|| {
            let mut flood = session.raw("flooded", &RawOptions::default()).unwrap();
            while !ended.load(Ordering::Acquire) {
                flood.write(4096, &[1; 8]).unwrap();
                flooded.fetch_add(1, Ordering::Relaxed);
            }
        });
        let mut peak = 0;
        for number in 0..300_u64 {
            primary.append(number.to_le_bytes()).unwrap().wait().unwrap();
            assert_eq!(backup.read_new().unwrap().sets.len(), 1);
            peak = peak.max(resident_bytes(&serve));
        }
        ended.store(true, Ordering::Release);
        peak
    });
    assert!(flooded.load(Ordering::Relaxed) > 0, "the flood was served, too");
    let grown = peak.saturating_sub(before);
    // Together they asked for 2 GiB.
    assert!(grown < 64 << 20, "{grown} bytes");
    drop(greedy);
}

#[test]
fn garbage_on_both_ports_disturbs_nobody() {
    let world = World::new();
    let serve = world.serve();
    let session = session(&world);
    session
        .create("served", &RegionSpec::checkpoint(4 << 20))
        .unwrap();
    let primary = session.primary("served", &quiet()).unwrap();
    let mut held = Vec::new();
    for port in ["control", "data"] {
        let address = serve.ready[port].as_str().unwrap();
        for number in 0..40_usize {
            let mut stream = TcpStream::connect(address).unwrap();
            // Some connections send nothing and stay open.
            let garbage = crate::support::noise(number as u64, number * 37);
            // The server may close the connection as soon as it recognises the garbage.
            let _ = stream.write_all(&garbage);
            held.push(stream);
        }
    }
    // Also after a valid handshake.
    let mut wire = Wire::reader(&world, "served");
    wire.send_garbage(&crate::support::noise(7, 4096));
    for number in 0..50_u64 {
        primary.append(number.to_le_bytes()).unwrap().wait().unwrap();
    }
    assert_eq!(
        world.ok(&["load", "served", "--updates"]).len(),
        50 * 8,
        "a newcomer is let in"
    );
    drop(held);
}

#[test]
fn what_a_client_may_not_do_is_refused_by_name_and_its_connection_goes_on() {
    let world = World::new();
    let _serve = world.serve();
    let session = session(&world);
    session.create("r", &RegionSpec::raw(1 << 20)).unwrap();
    let mut owner = session.raw("r", &RawOptions::default()).unwrap();
    owner.write(0, b"held").unwrap();
    let mut wire = Wire::reader(&world, "r");
    let key = wire.key;
    assert!(wire.refused_write(key, 0, b"not yours").contains("read"));
    assert!(wire.refused_read(key, (1 << 20) - 3, 4).contains("range"));
    assert!(wire.refused_read(key, u64::MAX, 4).contains("range"));
    // Keys of other connections and invented keys do not exist on this connection.
    let other = Wire::reader(&world, "r");
    for foreign in [other.key, key ^ 1, key.wrapping_add(1), u64::MAX] {
        assert!(wire.refused_read(foreign, 0, 4).contains("key"));
    }
    assert!(other.refused_again().contains("ticket"), "a ticket lets in once");
    assert_eq!(wire.read(0, 4), b"held");
    let mut found = [0; 4];
    owner.read(0, &mut found).unwrap();
    assert_eq!(&found, b"held");
}

/// Reads until all sets of the shared region have arrived.
fn await_updates(reader: &mut Backup) {
    let (mut read, deadline) = (0, Instant::now() + Duration::from_secs(60));
    while read < SETS {
        read += reader.read_new().unwrap().sets.len() as u64;
        assert!(Instant::now() < deadline, "{read} of {SETS} sets in a minute");
    }
}

fn session(world: &World) -> Session {
    Session::connect(&outlive::Context::load(&world.path("context.json")).unwrap()).unwrap()
}

/// Without heartbeats, so that an idle primary sends nothing. Placed only, because these tests are
/// not about flushes.
fn quiet() -> OpenOptions {
    OpenOptions {
        heartbeat: Duration::ZERO,
        level: Some(Level::Placed),
        ..OpenOptions::default()
    }
}

fn resident_bytes(serve: &Serve) -> u64 {
    serve.process.status_field("VmRSS:") * 1024
}
