//! A TCP connection as one writes it by hand for low latency: no Nagle delay, and a short spin
//! before it blocks. It spins when Outlive's connections would.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use outlive_fabric::spin::{INITIATOR_SPINNERS, Spinner};
use outlive_layout::checksum::Checksum;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

/// Both ends of Outlive's own connections spin for the same time before they block.
const SPIN: Duration = Duration::from_micros(100);
/// Both sides sum a stream in pieces of this size, which are still in the processor's cache.
pub(super) const SUMMED_BYTES: usize = 256 << 10;

/// One end of a connection.
pub(super) struct Line {
    stream: TcpStream,
    spinner: Spinner,
    /// Longest time without any progress in sending or receiving; `None`: no limit.
    patience: Option<Duration>,
}

impl Line {
    pub(super) fn new(stream: TcpStream, patience: Option<Duration>) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        stream.set_nonblocking(true)?;
        Ok(Self {
            stream,
            spinner: Spinner::new(SPIN, &INITIATOR_SPINNERS),
            patience,
        })
    }

    /// Returns what has arrived, or `None`, without waiting.
    pub(super) fn receive_now(&mut self, into: &mut [u8]) -> io::Result<Option<usize>> {
        match self.stream.read(into) {
            Ok(0) => Err(ErrorKind::UnexpectedEof.into()),
            Ok(count) => Ok(Some(count)),
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Waits until bytes arrive.
    pub(super) fn receive(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if let Some(count) = self.receive_now(into)? {
            return Ok(count);
        }
        let began = Instant::now();
        let mut spinning = self.spinner.turn(began, SPIN);
        loop {
            if spinning.is_none() || began.elapsed() >= SPIN {
                spinning = None;
                self.block(PollFlags::IN)?;
            }
            if let Some(count) = self.receive_now(into)? {
                self.spinner.observe(began.elapsed());
                return Ok(count);
            }
        }
    }

    pub(super) fn receive_all(&mut self, into: &mut [u8]) -> io::Result<()> {
        let mut filled = 0;
        while filled < into.len() {
            filled += self.receive(&mut into[filled..])?;
        }
        Ok(())
    }

    /// As [`receive_all`](Self::receive_all), and sums the bytes while they arrive.
    pub(super) fn receive_summed(&mut self, into: &mut [u8]) -> io::Result<Checksum> {
        let (mut checksum, mut filled) = (Checksum::unseeded(), 0);
        while filled < into.len() {
            let end = into.len().min(filled + SUMMED_BYTES);
            let count = self.receive(&mut into[filled..end])?;
            checksum.update(&into[filled..][..count]);
            filled += count;
        }
        Ok(checksum)
    }

    pub(super) fn send_all(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            match self.stream.write(bytes) {
                Ok(count) => bytes = &bytes[count..],
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.block(PollFlags::OUT)?,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn block(&self, until: PollFlags) -> io::Result<()> {
        let timeout = self
            .patience
            .and_then(|patience| Timespec::try_from(patience).ok());
        match poll(&mut [PollFd::new(&self.stream, until)], timeout.as_ref()) {
            Ok(0) => Err(ErrorKind::TimedOut.into()),
            Ok(_) | Err(rustix::io::Errno::INTR) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}
