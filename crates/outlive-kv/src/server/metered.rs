//! Counts the bytes of a connection, without those that TLS adds.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::tls::{Input, Output};
use crate::stats::Stats;

pub(super) fn meter((input, output): (Input, Output), stats: &Arc<Stats>) -> (Input, Output) {
    stats.connections.add(1);
    (
        Box::new(Metered(input, stats.clone())),
        Box::new(Metered(output, stats.clone())),
    )
}

struct Metered<T>(T, Arc<Stats>);

impl AsyncRead for Metered<Input> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        to: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = to.filled().len();
        let read = Pin::new(&mut self.0).poll_read(cx, to);
        self.1.input_bytes.add(to.filled().len() - before);
        read
    }
}

impl AsyncWrite for Metered<Output> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.0).poll_write(cx, bytes);
        written.map(|written| written.inspect(|count| self.1.output_bytes.add(*count)))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
