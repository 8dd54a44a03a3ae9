//! What a connection does while its client leaves replies unread.
//!
//! Many libraries send a whole pipeline before they read. If the server stopped reading as soon as
//! its replies stall, each side would wait for the other.

use std::io;
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::time::sleep;

/// Most bytes of commands that wait to be executed: about half a million `GET`s.
pub(super) const MAX_AHEAD_BYTES: usize = 16 << 20;
/// A shorter wait is only that for a commit.
const STALLS_AFTER: Duration = Duration::from_millis(100);
/// A client that has sent more and takes no reply for this long is disconnected.
const GIVE_UP_AFTER: Duration = Duration::from_secs(30);

/// Reads until `buffer` has `most` bytes, and then fails. Cancel it when a reply was sent.
pub(super) async fn read_ahead(
    input: &mut (impl AsyncRead + Unpin),
    buffer: &mut BytesMut,
    most: usize,
) -> io::Error {
    sleep(STALLS_AFTER).await;
    while buffer.len() < most {
        match input.take((most - buffer.len()) as u64).read_buf(buffer).await {
            // It has sent everything, and may take its time.
            Ok(0) => std::future::pending().await,
            Ok(_) => {}
            Err(error) => return error,
        }
    }
    sleep(GIVE_UP_AFTER).await;
    tracing::warn!(
        "a client is disconnected, because it keeps sending while its replies wait: use shorter pipelines"
    );
    io::ErrorKind::TimedOut.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_endless_pipeline_ends_at_the_bound() {
        let mut buffer = BytesMut::new();
        let error = read_ahead(&mut tokio::io::repeat(0), &mut buffer, 1000).await;
        assert_eq!((error.kind(), buffer.len()), (io::ErrorKind::TimedOut, 1000));
    }
}
