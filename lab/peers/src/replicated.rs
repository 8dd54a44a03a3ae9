//! Writes that a replica acknowledges: `SET`s, followed by a `WAIT` if the server needs it.
//!
//! `redis-benchmark` sends only one kind of command at a time. This client sends both together.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::error::{PeerError, Result};
use crate::redis_server::VALUE_BYTES;

/// The requests that a client sends together, and the expected replies.
#[derive(Clone, Debug)]
pub(crate) struct Burst {
    writes: usize,
    request: Vec<u8>,
    reply: Vec<u8>,
}

impl Burst {
    /// This many writes, followed by `WAIT 1 0` if `wait` is set.
    pub(crate) fn new(writes: usize, wait: bool) -> Self {
        let value = "x".repeat(VALUE_BYTES);
        let mut request = String::new();
        for number in 0..writes {
            let key = format!("key:{number:012}");
            request += &format!(
                "*3\r\n$3\r\nSET\r\n${}\r\n{key}\r\n${VALUE_BYTES}\r\n{value}\r\n",
                key.len()
            );
        }
        let mut reply = "+OK\r\n".repeat(writes);
        if wait {
            request += "*3\r\n$4\r\nWAIT\r\n$1\r\n1\r\n$1\r\n0\r\n";
            reply += ":1\r\n";
        }
        Self {
            writes,
            request: request.into_bytes(),
            reply: reply.into_bytes(),
        }
    }

    /// Writes per second of this many clients. Each client sends the next burst when it has all
    /// replies to the last one.
    ///
    /// # Errors
    /// [`PeerError::Answer`] if a reply is not as expected.
    pub(crate) fn rate(&self, address: SocketAddr, clients: usize, time: Duration) -> Result<f64> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_io()
            .build()?;
        runtime.block_on(async {
            let mut connections = Vec::new();
            for _ in 0..clients {
                let connection = TcpStream::connect(address).await?;
                connection.set_nodelay(true)?;
                connections.push(connection);
            }
            let began = Instant::now();
            let mut working = JoinSet::new();
            for connection in connections {
                working.spawn(self.clone().repeat(connection, began + time));
            }
            let mut writes = 0;
            while let Some(done) = working.join_next().await {
                writes += done.map_err(std::io::Error::other)??;
            }
            #[allow(clippy::cast_precision_loss, reason = "far fewer than 2^52")]
            let writes = writes as f64;
            Ok(writes / began.elapsed().as_secs_f64())
        })
    }

    async fn repeat(self, mut connection: TcpStream, until: Instant) -> Result<usize> {
        let mut got = vec![0; self.reply.len()];
        let mut writes = 0;
        loop {
            connection.write_all(&self.request).await?;
            connection.read_exact(&mut got).await?;
            if got != self.reply {
                return Err(PeerError::Answer {
                    peer: "the server",
                    answer: String::from_utf8_lossy(&got).into_owned(),
                });
            }
            writes += self.writes;
            // Tested after the burst, so that each client sends at least one.
            if Instant::now() >= until {
                return Ok(writes);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;

    use super::*;

    /// Runs a server that answers each burst of one client with `reply`.
    fn rate_with(reply: &'static str) -> Result<f64> {
        let listener = TcpListener::bind("127.0.0.1:0").expect("an address");
        let address = listener.local_addr().expect("bound");
        let burst = Burst::new(2, true);
        let mut request = vec![0; burst.request.len()];
        std::thread::scope(|scope| {
            scope.spawn(move || {
                let (mut stream, _) = listener.accept().expect("a client");
                while stream.read_exact(&mut request).is_ok() {
                    assert!(request.ends_with(b"WAIT\r\n$1\r\n1\r\n$1\r\n0\r\n"));
                    if stream.write_all(reply.as_bytes()).is_err() {
                        break;
                    }
                }
            });
            burst.rate(address, 1, Duration::from_millis(5))
        })
    }

    #[test]
    fn writes_count_when_the_replica_has_them() {
        assert!(rate_with("+OK\r\n+OK\r\n:1\r\n").expect("acknowledged") > 0.0);
        let error = rate_with("+OK\r\n+OK\r\n:0\r\n").expect_err("no replica has it");
        assert!(error.to_string().ends_with(":0\r\n"), "{error}");
    }
}
