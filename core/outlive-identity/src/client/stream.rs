//! A stream to a server that has accepted the client.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, BufWriter, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

/// Size of the first read. The server's HTTP/2 settings are much shorter.
const FIRST_BYTES: usize = 512;

/// An encrypted stream to a server. It is created only after the server's first bytes have arrived.
/// In TLS 1.3 the handshake ends on the client's side before the server has checked the client's
/// certificate, so only these bytes show that the server accepted it.
///
/// A flush yields once before it sends. HTTP/2 writes and flushes the head of a call, and then its
/// body from another task. Sent separately, each would wake the server, which adds a tenth of a
/// millisecond to a call.
#[derive(Debug)]
pub struct ClientStream<S = TlsStream<TcpStream>> {
    stream: BufWriter<S>,
    gave_way: bool,
    /// The server's first bytes, until they are read.
    first: Vec<u8>,
}

impl ClientStream {
    /// Waits for the server's first bytes, which an HTTP/2 server sends unasked.
    pub(super) async fn let_in(mut stream: TlsStream<TcpStream>) -> io::Result<Self> {
        let mut first = vec![0; FIRST_BYTES];
        let len = stream.read(&mut first).await?;
        if len == 0 {
            let gone = "the server closed the connection before it said anything";
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, gone));
        }
        first.truncate(len);
        Ok(Self::new(stream, first))
    }
}

impl<S: AsyncWrite> ClientStream<S> {
    fn new(stream: S, first: Vec<u8>) -> Self {
        Self {
            stream: BufWriter::new(stream),
            gave_way: false,
            first,
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for ClientStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.first.is_empty() {
            return Pin::new(&mut self.stream).poll_read(cx, buffer);
        }
        let len = self.first.len().min(buffer.remaining());
        buffer.put_slice(&self.first[..len]);
        self.first.drain(..len);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ClientStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.stream.buffer().is_empty() && !self.gave_way {
            self.gave_way = true;
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
        self.gave_way = false;
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;

    /// Records each write.
    #[derive(Default)]
    struct Sent(Vec<Vec<u8>>);

    impl AsyncWrite for Sent {
        fn poll_write(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            self.0.push(bytes.to_vec());
            Poll::Ready(Ok(bytes.len()))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    #[tokio::test]
    async fn what_others_write_during_a_flush_goes_with_it() {
        let stream = std::cell::RefCell::new(ClientStream::new(Sent::default(), Vec::new()));
        let write = |bytes: &'static [u8]| {
            std::future::poll_fn(|cx| Pin::new(&mut *stream.borrow_mut()).poll_write(cx, bytes))
        };
        let flush = || std::future::poll_fn(|cx| Pin::new(&mut *stream.borrow_mut()).poll_flush(cx));
        let head = async {
            write(b"head ").await?;
            flush().await
        };
        let body = async {
            write(b"body").await?;
            flush().await
        };
        let (head, body) = tokio::join!(head, body);
        head.and(body).expect("sent");
        let mut stream = stream.into_inner();
        assert_eq!(stream.stream.get_ref().0, [b"head body"]);
        stream.write_all(b"next").await.expect("sent");
        stream.flush().await.expect("sent");
        assert_eq!(stream.stream.get_ref().0, [&b"head body"[..], b"next"]);
    }
}
