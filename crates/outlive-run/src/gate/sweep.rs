//! Removes the gates that were not lifted, as after a fence or a crash.
//!
//! The connections of a dead service still hold replies whose changes are lost, and TCP sends them
//! again for minutes. So a sweep resets those connections first, which also tells the clients.
//! A *sweeper* process does so when the supervisor ends, however it ends. The next start sweeps
//! too, in case the sweeper was killed.

use std::collections::HashMap;
use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::{Duration, Instant};

use netlink_packet_sock_diag::inet::nlas::Nla;
use netlink_packet_sock_diag::inet::{ExtensionFlags, InetRequest, SocketId, StateFlags};
use netlink_packet_sock_diag::{AF_INET, AF_INET6, IPPROTO_TCP, SockDiagDestroy, SockDiagMessage};
use rustix::net::netlink;
use serde::{Deserialize, Serialize};

use super::network::{Namespace, Network};
use super::queue::Queue;
use super::table::{Nftables, TableName};
use crate::cgroup::{Cgroup, move_to_guards};
use crate::netlink::{Netlink, value_of};
use crate::program::Channel;
use crate::stage;

/// The supervisor waits so long for its sweeper, which then goes on alone.
const AWAITED_FOR: Duration = Duration::from_secs(1);
/// The sweeper tries for so long. If the kernel cannot reset connections, they end by then.
const TRIES_FOR: Duration = Duration::from_secs(300);
/// Its first pause. A container's reset must leave before the engine removes its interface.
const FIRST_PAUSE: Duration = Duration::from_millis(2);
/// The service is killed long before this time. Later, the hooks could stop its successor.
const HOOKS_STAY_FOR: Duration = Duration::from_secs(1);
const INET_DIAG_CGROUP_ID: u16 = 21;

/// Sweeps this thread's network namespace, and returns the queues of the tables that remain. A
/// table stays while its gate lives, or while a process remains in a cgroup that is not `reused`.
pub(crate) fn sweep(reused: &[u64]) -> io::Result<Vec<u16>> {
    let nftables = Nftables::open()?;
    let remove = |table: &TableName| {
        // This fails for a living gate, and keeps other sweeps away.
        let _queue = Queue::bind(table.queue)?;
        let mut ids = nftables.cgroups(table)?;
        let mut living = Cgroup::root().tree();
        living.retain(|it| it.id().is_some_and(|id| ids.contains(&id)));
        if living
            .iter()
            .any(|it| it.is_populated() && it.id().is_some_and(|id| !reused.contains(&id)))
        {
            return Err(io::ErrorKind::ResourceBusy.into());
        }
        ids.extend(living.iter().flat_map(Cgroup::tree).filter_map(|it| it.id()));
        reset_connections(&Netlink::open(netlink::SOCK_DIAG)?, &ids)?;
        nftables.delete(table)?;
        living
            .iter()
            .filter(|it| super::is_gate_cgroup(it))
            .try_for_each(Cgroup::remove)
    };
    let left = nftables.tables()?.into_iter().filter(|it| remove(it).is_err());
    Ok(left.map(|it| it.queue).collect())
}

/// Resets the TCP connections of these cgroups that may have something left to send.
#[allow(clippy::host_endian_bytes, reason = "the kernel chooses the order")]
pub(super) fn reset_connections(sockets: &Netlink, cgroups: &[u64]) -> io::Result<()> {
    let silent = StateFlags::LISTEN | StateFlags::FIN_WAIT2 | StateFlags::TIME_WAIT | StateFlags::CLOSE;
    let request = |family, socket_id| {
        SockDiagMessage::InetRequest(InetRequest {
            family,
            protocol: IPPROTO_TCP,
            extensions: ExtensionFlags::empty(),
            states: StateFlags::all() - silent.clone(),
            socket_id,
        })
    };
    let is_theirs = |attribute: &Nla| match attribute {
        Nla::Other(it) => {
            value_of(it, INET_DIAG_CGROUP_ID).is_some_and(|id| cgroups.contains(&u64::from_ne_bytes(id)))
        }
        _ => false,
    };
    for (family, any) in [(AF_INET, SocketId::new_v4()), (AF_INET6, SocketId::new_v6())] {
        for message in sockets.dump(request(family, any))? {
            if let SockDiagMessage::InetResponse(socket) = message
                && socket.nlas.iter().any(is_theirs)
            {
                match sockets.call([(SockDiagDestroy::new(request(family, socket.header.socket_id)), 0)]) {
                    // It has ended by itself.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    reset => reset?,
                }
            }
        }
    }
    Ok(())
}

#[derive(Serialize, Deserialize)]
enum Order {
    /// The gate has a table in the namespace that comes with this message.
    Add {
        namespace: u64,
        queue: u16,
    },
    Forget {
        namespace: u64,
    },
    /// Keep the descriptor that comes with this message.
    Hold,
}

/// The process that sweeps when this is dropped, or when the supervisor is killed.
pub(super) struct Sweeper {
    channel: Channel,
    /// Disconnected when the process has ended.
    ended: Receiver<()>,
}

impl Sweeper {
    /// It also removes the gate's own cgroup. If systemd has started the supervisor, the sweeper
    /// leaves its cgroup, whose processes systemd kills together.
    pub(super) fn start(own: &Cgroup) -> io::Result<Self> {
        let ((ours, mut sweeper), (runs, ended)) =
            (stage::start_helper(stage::SWEEP, own.path())?, channel());
        thread::Builder::new()
            .name("run-reap".to_owned())
            .spawn(move || {
                if std::env::var_os("INVOCATION_ID").is_some() {
                    // Otherwise the next start sweeps.
                    drop(move_to_guards(sweeper.id()));
                }
                drop((sweeper.wait(), runs));
            })?;
        Ok(Self { channel: ours, ended })
    }

    pub(super) fn add(&self, namespace: u64, network: &Network) {
        let order = Order::Add {
            namespace,
            queue: network.queue(),
        };
        // If the sweeper was killed, the next start sweeps.
        drop(self.channel.send_with(&order, &[network.namespace.as_fd()]));
    }

    /// Keeps the hooks running while a killed supervisor's service still does.
    pub(super) fn hold(&self, link: &OwnedFd) -> io::Result<()> {
        self.channel.send_with(&Order::Hold, &[link.as_fd()])
    }

    pub(super) fn forget(&self, namespace: u64) {
        drop(self.channel.send(&Order::Forget { namespace }));
    }
}

impl Drop for Sweeper {
    fn drop(&mut self) {
        self.channel.close();
        let _ = self.ended.recv_timeout(AWAITED_FOR);
    }
}

/// Runs the sweeper, with the supervisor's channel as its standard input. Returns the exit code.
pub(crate) fn run(arguments: &[OsString]) -> i32 {
    let own = arguments
        .first()
        .map(|path| Cgroup::root().below(path))
        .filter(super::is_gate_cgroup);
    let (Some(own), Ok(supervisor)) = (own, Channel::from_input()) else {
        eprintln!("outlive: this option is only for the command itself");
        return 2;
    };
    stage::become_helper(c"outlive-sweeper");
    let (mut tables, mut links) = (HashMap::new(), Vec::new());
    while let Ok(Some((order, file))) = supervisor.receive() {
        match order {
            Order::Add { namespace, queue } => {
                tables.extend(file.map(|it| (namespace, (Namespace::from(File::from(it)), queue))));
            }
            Order::Forget { namespace } => drop(tables.remove(&namespace)),
            Order::Hold => links.extend(file),
        }
    }
    let began = Instant::now();
    while began.elapsed() < TRIES_FOR {
        tables.retain(|_, (namespace, queue)| {
            !namespace
                .enter(|| sweep(&[]))
                .is_ok_and(|left| !left.contains(queue))
        });
        if tables.is_empty() && own.remove().is_ok() {
            return 0;
        }
        if began.elapsed() >= HOOKS_STAY_FOR {
            links.clear();
        }
        thread::sleep(FIRST_PAUSE.max(began.elapsed() / 10));
    }
    1
}
