//! A client that finds the primary, for a service's own protocol.

use std::io;
use std::time::Duration;

use thiserror::Error;
use tokio::time::sleep;

/// First and longest pause between two rounds over the members. A takeover takes milliseconds.
const WAIT: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(200));

/// A client that finds the primary of a pair and talks to it over the service's own protocol.
///
/// ```no_run
/// use outlive_pair::{Elsewhere, PairClient};
/// use tokio::io::{AsyncReadExt, AsyncWriteExt};
/// use tokio::net::TcpStream;
///
/// async fn ask(address: String) -> Result<String, Elsewhere> {
///     let mut member = TcpStream::connect(address).await?;
///     member.write_all(b"KEY buy\n").await?;
///     let mut reply = String::new();
///     member.read_to_string(&mut reply).await?;
///     match reply.strip_prefix("the primary is ") {
///         Some(address) => Err(Elsewhere::at(address)),
///         None => Ok(reply),
///     }
/// }
///
/// # async fn example() {
/// let mut client = PairClient::new("10.0.0.1:7000").member("10.0.0.2:7000");
/// let reply = client.ask(ask).await;
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct PairClient {
    members: Vec<String>,
    /// Index of the member to ask next if no primary is known.
    next: usize,
    /// Address of the member that answered last, or that was named as primary since.
    primary: Option<String>,
}

impl PairClient {
    /// A client that knows the address of one member.
    pub fn new(member: impl Into<String>) -> Self {
        Self {
            members: vec![member.into()],
            next: 0,
            primary: None,
        }
    }

    /// Adds the address of another member.
    #[must_use]
    pub fn member(mut self, address: impl Into<String>) -> Self {
        self.members.push(address.into());
        self
    }

    /// Calls `attempt` with the address of one member after another until one answers.
    ///
    /// An attempt may have been carried out even if its connection broke. So give each command a
    /// key, or a session and a number, and use the same in each attempt. This method waits until a
    /// member answers: put a [`timeout`](tokio::time::timeout) around it.
    pub async fn ask<T, F>(&mut self, mut attempt: impl FnMut(String) -> F) -> T
    where
        F: Future<Output = Result<T, Elsewhere>>,
    {
        let mut wait = WAIT.0;
        for asked in 1.. {
            let known = self.primary.take();
            let address = known.unwrap_or_else(|| self.members[self.next].clone());
            match attempt(address.clone()).await {
                Ok(reply) => {
                    self.primary = Some(address);
                    return reply;
                }
                Err(Elsewhere(Some(primary))) => self.primary = Some(primary),
                Err(Elsewhere(None)) => self.next = (self.next + 1) % self.members.len(),
            }
            // Ask every member once before pausing, because any of them may know the primary.
            if asked > self.members.len() {
                sleep(wait).await;
                wait = (wait * 2).min(WAIT.1);
            }
        }
        unreachable!("the range does not end")
    }
}

/// A member did not answer, or is not primary.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("not answered here{}", .0.as_ref().map(|at| format!("; the primary is {at}")).unwrap_or_default())]
pub struct Elsewhere(pub Option<String>);

impl Elsewhere {
    /// The member named this address as that of the primary.
    pub fn at(primary: impl Into<String>) -> Self {
        Self(Some(primary.into()))
    }
}

impl From<io::Error> for Elsewhere {
    /// The member cannot be reached.
    fn from(_: io::Error) -> Self {
        Self(None)
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    /// Makes one call to members that answer as `answer` says. Returns the members that were asked.
    async fn asked(client: &mut PairClient, answer: impl Fn(&str) -> Result<(), Elsewhere>) -> String {
        let mut asked = String::new();
        client
            .ask(|address| {
                asked.push_str(&address);
                ready(answer(&address))
            })
            .await;
        asked
    }

    #[tokio::test]
    async fn the_primary_is_found_and_remembered() {
        let mut client = PairClient::new("a").member("b");
        let only = |primary| move |at: &str| (at == primary).then_some(()).ok_or(Elsewhere(None));
        assert_eq!(asked(&mut client, only("b")).await, "ab");
        assert_eq!(asked(&mut client, only("b")).await, "b");
        // The primary fails, and the other member takes over.
        assert!(asked(&mut client, only("a")).await.ends_with('a'));
        // A member on a new host, which the other members name.
        let moved = |at: &str| (at == "c").then_some(()).ok_or(Elsewhere::at("c"));
        assert_eq!(asked(&mut client, moved).await, "ac");
        assert!(asked(&mut client, only("b")).await.ends_with('b'));
    }
}
