//! Sets of any size arrive as they were appended: side by side, in pieces, around the journal's
//! end, and also after a lost connection.

use std::io::ErrorKind;

use outlive::{Commit, Error, OpenOptions, Primary, RegionSpec};
use outlive_fabric::FabricError;

use crate::support::{Interrupted, Server};

/// Longest operation. Larger sets, and sets that are sent together, are split.
const OPERATION_BYTES: u32 = 5000;
const LENGTHS: [usize; 10] = [0, 1, 7, 8, 64, 1000, 5000, 5001, 70_000, 3];
/// Each round fills more than half of the journal.
const ROUNDS: u8 = 12;

#[test]
fn sets_arrive_whole_though_their_connection_is_lost() {
    let server = Server::in_memory("64MiB");
    let (session, interruption) = Interrupted::session(&server);
    interruption.limit_operations(OPERATION_BYTES);
    let spec = RegionSpec::checkpoint(400 << 10).max_snapshot(100);
    session.create("pieces", &spec).unwrap();
    let primary = session.primary("pieces", &OpenOptions::default()).unwrap();
    let mut backup = session.backup("pieces").unwrap();
    for round in 0..ROUNDS {
        primary.save(vec![round]).unwrap().wait().unwrap();
        let mut expected = Vec::new();
        let mut commits = append(&primary, round, &mut expected);
        if round % 3 > 0 {
            interruption.before(1, || Err(FabricError::Lost(ErrorKind::ConnectionReset.into())));
            // The result comes over the next connection.
            primary.confirm().unwrap().wait().unwrap();
            assert!(!interruption.is_due());
        }
        commits.extend(append(&primary, round + 100, &mut expected));
        commits.into_iter().for_each(|commit| _ = commit.wait().unwrap());
        let sets = backup.read_all().unwrap();
        assert_eq!(sets.snapshot.unwrap().bytes, [round]);
        let found: Vec<_> = sets.updates.into_iter().map(|set| set.bytes).collect();
        assert!(found == expected, "in round {round}");
    }
}

fn append(primary: &Primary, mark: u8, expected: &mut Vec<Vec<u8>>) -> Vec<Commit> {
    let commits = LENGTHS.iter().map(|length| {
        let set = vec![mark; *length];
        let commit = primary.append(&set);
        expected.push(set);
        commit
    });
    commits.collect::<Result<_, Error>>().expect("there is room")
}
