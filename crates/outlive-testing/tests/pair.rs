//! Two members of a pair in one test process. One of them is killed.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use outlive::RegionSpec;
use outlive_pair::{Moment, Pair, PairConfig, Role, State};
use outlive_testing::{Process, Server, check_deterministic};
use serde::{Deserialize, Serialize};

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Tally {
    votes: u64,
}

impl State for Tally {
    type Command = u64;
    type Query = ();
    type Reply = u64;

    fn apply(&mut self, votes: u64, _: Moment) -> u64 {
        self.votes += votes;
        self.votes
    }

    fn query(&self, (): (), _: Moment) -> u64 {
        self.votes
    }
}

async fn join(process: &Process, address: &str) -> Pair<Tally> {
    let config = PairConfig::new("tally", address, Some(RegionSpec::checkpoint(4 << 20)));
    Pair::join_with(process.session(), config).await.unwrap()
}

#[tokio::test]
async fn a_killed_member_is_followed() {
    check_deterministic::<Tally>(1..100).unwrap();

    let server = Server::in_memory("64MiB");
    let (one, other) = (server.process(), server.process());
    let first = join(&one, "one").await;
    let second = join(&other, "other").await;
    let client = first.open_session().await.unwrap();
    assert_eq!(first.call(client, 1, 3).await.unwrap(), 3);

    one.kill();
    second.wait_until(|view| view.role == Role::Primary).await;
    // The repeated request is answered, but not carried out again.
    assert_eq!(second.call(client, 1, 3).await.unwrap(), 3);
    assert_eq!(second.call(client, 2, 4).await.unwrap(), 7);
}
