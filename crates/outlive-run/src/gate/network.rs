//! The part of a gate in one network namespace. Only there does the kernel know a packet's sender.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::thread;

use rustix::net::netlink;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use super::queue::Queue;
use super::release::{self, Shared};
use super::rules::Scope;
use super::sweep::reset_connections;
use super::table::{Nftables, Table};
use crate::netlink::Netlink;

/// Gates use the upper half of the numbers of queues. Other programs prefer small ones.
const FIRST_QUEUE: u16 = 1 << 15;
/// Numbers that are drawn before it is clear that no queue is allowed.
const DRAWS: usize = 8;

/// A network namespace, which exists at least as long as this does.
pub(super) struct Namespace(File);

impl Namespace {
    pub(super) fn of(thread: u32) -> io::Result<Self> {
        File::open(format!("/proc/{thread}/ns/net")).map(Self)
    }

    pub(super) fn id(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.ino())
    }

    /// Runs `work` on a thread in this namespace. Sockets stay in the one where they were opened.
    pub(super) fn enter<T: Send>(&self, work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
        thread::scope(|scope| {
            let entered = thread::Builder::new().spawn_scoped(scope, || {
                move_into_link_name_space(self.0.as_fd(), Some(LinkNameSpaceType::Network))?;
                work()
            });
            entered?
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }
}

impl From<File> for Namespace {
    fn from(file: File) -> Self {
        Self(file)
    }
}

impl AsFd for Namespace {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// Dropping it drops the packets that wait, and the table then drops all further ones.
pub(super) struct Network {
    pub(super) namespace: Namespace,
    pub(super) table: Table,
    /// Lists the namespace's sockets.
    pub(super) sockets: Netlink,
    queue: Arc<Queue>,
}

impl Network {
    /// It covers nothing yet.
    pub(super) fn open(namespace: Namespace, shared: &Arc<Shared>) -> io::Result<Self> {
        let (queue, table, sockets) = namespace.enter(|| {
            let (queue, sockets) = (free_queue()?, Netlink::open(netlink::SOCK_DIAG)?);
            Table::create(queue.number()).map(|table| (Arc::new(queue), table, sockets))
        })?;
        let network = Self {
            namespace,
            table,
            sockets,
            queue,
        };
        release::start(&network.queue, shared)?;
        Ok(network)
    }

    pub(super) fn queue(&self) -> u16 {
        self.queue.number()
    }

    /// Keeps all that the service has sent so far from arriving.
    pub(super) fn discard(&self) -> io::Result<()> {
        // Otherwise TCP would send the dropped packets again.
        let reset = reset_connections(&self.sockets, &Vec::from_iter(self.table.cgroups().ids()));
        self.queue.drop_all().and(reset)
    }

    /// Lets all packets pass, and removes the table. All changes must be committed.
    pub(super) fn lift(self) -> io::Result<()> {
        self.table.change(|scope| *scope = Scope::default())?;
        self.queue.release_all()?;
        self.table.delete()
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        self.queue.close();
    }
}

/// Binds a queue of this thread's namespace. The table of an earlier gate must not lead to it,
/// because that table holds back replies whose changes are lost.
pub(super) fn free_queue() -> io::Result<Queue> {
    let taken = Nftables::open()?.tables()?;
    let draw = || FIRST_QUEUE | uuid::Uuid::new_v4().as_fields().1;
    let mut bound = Err(io::ErrorKind::AddrInUse.into());
    for number in std::iter::repeat_with(draw)
        .take(DRAWS)
        .filter(|it| taken.iter().all(|table| table.queue != *it))
    {
        bound = bound.or_else(|_| Queue::bind(number));
    }
    bound
}
