//! The program's TCP ports. While another process has one of them, a failure does not show that
//! the program is broken.
//!
//! The options may name none. So the owner looks where the program listens, and the directory's
//! history tells later starts and other hosts.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use outlive_directory::{Owned, processes};
use socket2::{Domain, Socket, Type};

use crate::supervisor::host::Host;
use crate::supervisor::monitors::check::Check;

/// Most ports in the history. The lowest are kept, because the kernel assigns high ones at random.
const REMEMBERED: usize = 8;
/// A program that listens after this time has opened all its ports, so earlier ones are forgotten.
const OPENED_WITHIN: Duration = Duration::from_secs(60);

/// A function to call now and then with the processes of a program that has just started.
pub(crate) fn learner(directory: &Owned) -> impl FnMut(&[u32]) + Send + use<> {
    let (record, earlier) = (directory.port_recorder(), directory.history().ports);
    let (started, mut is_done) = (Instant::now(), false);
    move |family| {
        if !is_done {
            let mut ports = BTreeSet::from_iter(processes::listening_ports(family));
            is_done = !ports.is_empty() && started.elapsed() >= OPENED_WITHIN;
            if !ports.is_empty() {
                ports.extend(earlier.iter().filter(|_| !is_done));
                record(ports.into_iter().take(REMEMBERED).collect());
            }
        }
    }
}

/// One of the program's ports that a process has.
pub(in crate::supervisor) fn taken(host: &Host<'_>, directory: &Owned) -> Option<u16> {
    let relay = host.relay.as_ref().map(|relay| relay.address().port());
    let checked = host.supervision.check.as_ref().and_then(Check::local_port);
    let forwarded = host.options.forwarding.as_ref().map(|it| it.program_port);
    let mut ports = checked
        .into_iter()
        .chain(forwarded)
        .chain(directory.history().ports);
    ports.find(|port| Some(*port) != relay && is_taken(*port))
}

/// The probe does not listen, so a server can bind the port meanwhile.
pub(crate) fn is_taken(port: u16) -> bool {
    let bound = Socket::new(Domain::IPV4, Type::STREAM, None).and_then(|socket| {
        socket.set_reuse_address(true)?;
        socket.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, port)).into())
    });
    bound.is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
}
