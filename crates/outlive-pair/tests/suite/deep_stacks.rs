//! A service has the stack of a main thread in each of its methods.

use std::hint::black_box;

use outlive_pair::{Moment, Pair, Role, State};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::support::{Server, config, within};

/// Needs twice the stack that Rust gives a thread.
#[inline(never)]
fn descend() {
    black_box(&mut [0_u8; 4 << 20]);
}

#[derive(Clone, Default, PartialEq)]
struct Deep(u64);

impl Serialize for Deep {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        // The caller of `join` writes the initial state on its own thread.
        if self.0 > 0 {
            descend();
        }
        self.0.serialize(to)
    }
}

impl<'de> Deserialize<'de> for Deep {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        descend();
        u64::deserialize(from).map(Self)
    }
}

impl State for Deep {
    type Command = ();
    type Query = ();
    type Reply = u64;

    fn apply(&mut self, (): (), _: Moment) -> u64 {
        descend();
        self.0 += 1;
        self.0
    }

    fn query(&self, (): (), _: Moment) -> u64 {
        descend();
        self.0
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_that_needs_a_deep_stack_serves_and_switches_over() {
    let server = Server::start();
    let join = async |name| {
        let joined = Pair::<Deep>::join_with(server.session(), config("deep", name));
        within(joined).await.expect("it joins")
    };
    let (first, second) = (join("first").await, join("second").await);
    let session = within(first.open_session()).await.expect("a session");
    assert_eq!(within(first.call(session, 1, ())).await.expect("a reply"), 1);
    within(first.switchover()).await.expect("handed over");
    within(second.wait_until(|view| view.role == Role::Primary)).await;
    assert_eq!(within(second.query(())).await.expect("a reply"), 1);
}
