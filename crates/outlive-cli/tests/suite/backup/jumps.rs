//! A server whose one clock jumps ahead, with its owners and its nightly backup.

use std::time::UNIX_EPOCH;

use crate::expiry::clock::Clock;
use crate::support::{Process, World, ends_well, serving};

const DAY_S: u64 = 24 * 3600;

#[test]
fn a_night_with_a_clock_far_ahead_costs_neither_the_history_nor_the_later_nights() {
    for subject in ["notes", "--all"] {
        let world = World::new();
        let Some(clock) = Clock::new(&world, "host") else {
            return;
        };
        let media = format!("file:{},size=64MiB", world.medium().display());
        let server = Process::start(clock.on(world.command(serving(&media))));
        server.line();
        let [state, place] = ["state", "backups"].map(|it| world.path(it).display().to_string());
        let outlive = |line: &[&str], codes: &[i32]| ends_well(&mut clock.on(world.command(line)), codes);
        let night = |day: i32, codes: &[i32]| {
            clock.set(day);
            std::fs::write(&state, format!("night {day}")).unwrap();
            outlive(&["save", "notes", &state], &[0]);
            outlive(&["backup", subject, "--to", &place, "--keep-for", "30d"], codes)
        };
        outlive(&["region", "create", "notes", "--size", "1MiB"], &[0]);
        for day in [1, 2, 3, 100, 101] {
            night(day, &[0]);
        }
        // No jump explains this clock.
        assert!(night(2, &[2]).stderr.contains("ends in the future"));
        for day in [6, 7] {
            night(day, &[0]);
        }
        for day in [1, 2, 6] {
            let at = format!(
                "@{}",
                UNIX_EPOCH.elapsed().unwrap().as_secs() + day * DAY_S + 3600
            );
            let name = format!("day-{day}");
            let one: &[&str] = if subject == "--all" { &["notes"] } else { &[] };
            outlive(
                &[&["restore", &place, "--at", &at, "--as", &name], one].concat(),
                &[0],
            );
            assert_eq!(outlive(&["load", &name], &[0]).text(), format!("night {day}"));
        }
        outlive(&["backup", "verify", &place], &[0]);
    }
}
