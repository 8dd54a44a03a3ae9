//! A backup loses nothing if the primary clears and continues between any two of its reads.

use std::sync::Arc;

use outlive::{Backup, Primary, Set, SetKind};

use crate::support::{Interrupted, Server, primary_of};

fn apply(state: &mut Vec<u8>, set: &Set) {
    match set.kind {
        SetKind::Snapshot => state.clone_from(&set.bytes),
        SetKind::Clear => state.clear(),
        _ => state.extend(&set.bytes),
    }
}

fn catch_up(backup: &mut Backup, state: &mut Vec<u8>) {
    loop {
        let fresh = backup.read_new().expect("read");
        fresh.sets.iter().for_each(|set| apply(state, set));
        if fresh.sets.is_empty() && !fresh.more {
            return;
        }
    }
}

fn append(primary: &Primary, bytes: &[u8]) {
    primary.append(bytes).expect("sent").wait().expect("committed");
}

#[test]
fn whichever_two_reads_they_are() {
    let server = Server::in_memory("32MiB");
    let (follower, interruption) = Interrupted::session(&server);
    let mut reached = 0;
    for read in 1..20 {
        let region = format!("r{read}");
        let (_, primary) = primary_of(&server, &region);
        let primary = Arc::new(primary);
        append(&primary, b"a");
        let mut backup = follower.backup(&region).expect("opened");
        let mut state = Vec::new();
        catch_up(&mut backup, &mut state);
        primary.save("ab").expect("sent").wait().expect("committed");
        append(&primary, b"c");
        let clearing = Arc::clone(&primary);
        let act = move || {
            clearing.clear().expect("sent").wait().expect("committed");
            append(&clearing, b"d");
            Ok(())
        };
        interruption.before(read, act);
        catch_up(&mut backup, &mut state);
        if interruption.is_due() {
            // A call does not make that many reads.
            break;
        }
        catch_up(&mut backup, &mut state);
        assert_eq!(state, b"d", "when the primary cleared before read {read}");
        reached = read;
    }
    assert!(reached > 2, "only {reached} reads");
}
