//! Raw verbs in front of a file, as the baseline of a benchmark.
//!
//! One call posts an RDMA write and a message. The receiving side calls `pwrite` and `fdatasync`,
//! and answers with a message. One thread plays both sides and spins, so no wake-up is measured.

use std::fs::File;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::offer::Remote;
use super::requests::{Answer, Mailbox, SLOTS};
use super::sys::cm::Id;
use super::sys::domain::Purpose;
use super::sys::{Domain, Queue, Registration, Work, library};
use crate::mapping::Mapping;
use crate::wait::{Interest, await_ready};

/// Bound on connecting, and on the wait for one message.
const PATIENCE: Duration = Duration::from_secs(30);
/// The file is filled in pieces of this size before it is measured.
const FILL_BYTES: usize = 1 << 20;

/// Two connected queue pairs of this process, and a file. It is useless after an error.
pub struct FileBaseline {
    writer: Side,
    receiver: Side,
    file: File,
    file_bytes: usize,
    /// Writes follow each other through the file, as sets do in a journal.
    next_offset: usize,
}

struct Side {
    /// Must be dropped before the memory that it uses.
    queue: Queue,
    mailbox: Mailbox,
    memory: Registration,
}

impl FileBaseline {
    /// Connects the adapter at `address` to itself, and overwrites `file_bytes` of `file`.
    ///
    /// # Errors
    /// Those of the adapter and of the file.
    pub fn new(address: IpAddr, file: File, file_bytes: usize) -> io::Result<Self> {
        let (library, deadline) = (library().map_err(io::Error::other)?, Instant::now() + PATIENCE);
        let listening = Id::listen(library, SocketAddr::new(address, 0))?;
        let id = Id::resolve(library, SocketAddr::new(address, listening.port()), deadline)?;
        let writer = Side::new(id, file_bytes, Purpose::Local, Mailbox::of_initiator)?;
        writer.queue.id().connect(&[])?;
        await_ready(&listening, Interest::Input, None, Some(PATIENCE))?;
        let request = listening.take_request()?.ok_or(io::ErrorKind::TimedOut)?;
        let receiver = Side::new(request.id, file_bytes, Purpose::Write, Mailbox::of_target)?;
        receiver.queue.id().accept()?;
        writer.queue.id().await_established(deadline, None)?;
        receiver.queue.id().await_established(deadline, None)?;
        writer.memory.mapping().store(0, &vec![1; file_bytes]);
        for at in (0..file_bytes).step_by(FILL_BYTES) {
            receiver
                .memory
                .mapping()
                .write_to(&file, at, FILL_BYTES.min(file_bytes - at))?;
        }
        file.sync_all()?;
        Ok(Self {
            writer,
            receiver,
            file,
            file_bytes,
            next_offset: 0,
        })
    }

    /// Sends `len` bytes, and waits for the answer that they are on the device.
    ///
    /// # Errors
    /// Those of the adapter and of the file; `InvalidInput` if `len` is 0 or too long.
    pub fn write(&mut self, len: usize) -> io::Result<()> {
        if !(1..=self.file_bytes).contains(&len) || i32::try_from(len).is_err() {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        let at = if self.next_offset + len <= self.file_bytes {
            self.next_offset
        } else {
            0
        };
        self.next_offset = at + len;
        let Self { writer, receiver, .. } = self;
        let remote = Remote {
            address: receiver.memory.mapping().address(at),
            key: receiver.memory.remote_key(),
        };
        writer.queue.post(
            Work::Write {
                local: writer.memory.local(0, len),
                behind_reads: false,
            },
            remote,
            0,
        );
        writer.mailbox.send_doorbell(&mut writer.queue, 0, 0);
        writer.queue.submit()?;

        let through = receiver.spin_for(Mailbox::take_doorbell)?;
        receiver.memory.mapping().write_to(&self.file, at, len)?;
        self.file.sync_data()?;
        receiver.mailbox.send_answer(
            &mut receiver.queue,
            &Answer {
                through,
                result: Ok(()),
            },
        );
        receiver.queue.submit()?;

        writer.spin_for(Mailbox::take_answer).map(drop)
    }
}

impl Side {
    fn new(
        id: Id,
        len: usize,
        purpose: Purpose,
        mailbox: fn(&mut Queue) -> io::Result<Mailbox>,
    ) -> io::Result<Self> {
        let domain = Domain::new(id.adapter().ok_or(io::ErrorKind::NotFound)?)?;
        let memory = Registration::new(&domain, &Arc::new(Mapping::anonymous(len)?), (0, len), purpose)?;
        let mut queue = Queue::new(id, &domain, SLOTS, SLOTS)?;
        Ok(Self {
            mailbox: mailbox(&mut queue)?,
            queue,
            memory,
        })
    }

    fn spin_for<T>(&mut self, take: fn(&mut Mailbox, &mut Queue) -> io::Result<Option<T>>) -> io::Result<T> {
        let began = Instant::now();
        while began.elapsed() < PATIENCE {
            self.queue.poll_messages()?;
            if let Some(message) = take(&mut self.mailbox, &mut self.queue)? {
                return Ok(message);
            }
        }
        Err(io::ErrorKind::TimedOut.into())
    }
}
