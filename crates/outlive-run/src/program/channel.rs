//! Messages between the supervisor and the processes that hold its program.
//!
//! A pair of connected sockets. The kernel closes one when its process ends, however it ends, and
//! the other side notices immediately.

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::Duration;

use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, Shutdown, SocketFlags, SocketType, recvmsg, sendmsg, socketpair,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// No message is longer: the largest holds the name of a unit of systemd.
const MAX_MESSAGE_BYTES: usize = 320;

/// From the supervisor to the init.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Order {
    /// Start the program. Its standard input may come with this message.
    Start,
    /// Send it this signal.
    Signal(i32),
    /// It is to end, so processes that outlast their parents get this signal from now on.
    EndOthersWith(i32),
    /// Freeze it at this time of the clock of leases, and let it run until then.
    Lease(Duration),
}

/// To the supervisor.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Report {
    /// The directory is mounted; the FUSE device comes with this message. `init` is process 1 of
    /// the program's namespace, as the supervisor sees it.
    Mounted { init: i32 },
    /// The program runs.
    Started,
    /// A step failed. After `Step::Start` the next order is awaited, after others nothing is left.
    Failed(Failure),
    /// The program ended with this wait status.
    Ended { status: i32 },
}

/// A system call that failed in a stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Failure {
    pub(super) step: Step,
    pub(super) errno: i32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Step {
    SharedMount,
    UserNamespace,
    Namespaces,
    OpenDevice,
    Mount,
    Init,
    WorkingDirectory,
    Start,
}

impl Step {
    /// For `map_err`.
    pub(super) fn failed<E: Into<io::Error>>(self) -> impl FnOnce(E) -> Failure {
        move |error| Failure {
            step: self,
            errno: error.into().raw_os_error().unwrap_or(0),
        }
    }
}

/// One end of the connection.
#[derive(Debug)]
pub(crate) struct Channel(OwnedFd);

impl Channel {
    /// Two connected ends.
    pub(crate) fn pair() -> io::Result<(Self, Self)> {
        // Unlike a stream, this kind keeps the borders of messages.
        let kind = SocketType::SEQPACKET;
        let (ours, theirs) = socketpair(AddressFamily::UNIX, kind, SocketFlags::CLOEXEC, None)?;
        Ok((Self(ours), Self(theirs)))
    }

    /// The end that the supervisor has given this process as its standard input.
    pub(crate) fn from_input() -> io::Result<Self> {
        let channel = io::stdin().as_fd().try_clone_to_owned()?;
        rustix::net::sockopt::socket_type(&channel)?;
        Ok(Self(channel))
    }

    pub(crate) fn send(&self, message: &impl Serialize) -> io::Result<()> {
        self.send_with(message, &[])
    }

    /// Sends a message together with open files.
    pub(crate) fn send_with(&self, message: &impl Serialize, files: &[BorrowedFd<'_>]) -> io::Result<()> {
        let mut buffer = [0; MAX_MESSAGE_BYTES];
        let bytes = postcard::to_slice(message, &mut buffer).map_err(io::Error::other)?;
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        if !files.is_empty() && !control.push(SendAncillaryMessage::ScmRights(files)) {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        sendmsg(&self.0, &[IoSlice::new(bytes)], &mut control, SendFlags::NOSIGNAL)?;
        Ok(())
    }

    /// Waits for a message. `None` when the other end is closed.
    pub(crate) fn receive<M: DeserializeOwned>(&self) -> io::Result<Option<(M, Option<OwnedFd>)>> {
        let mut buffer = [0; MAX_MESSAGE_BYTES];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let received = rustix::io::retry_on_intr(|| {
            recvmsg(
                &self.0,
                &mut [IoSliceMut::new(&mut buffer)],
                &mut control,
                RecvFlags::CMSG_CLOEXEC,
            )
        });
        let length = match received {
            Ok(received) => received.bytes,
            // The other end was closed while messages to it were unread.
            Err(rustix::io::Errno::CONNRESET) => 0,
            Err(error) => return Err(error.into()),
        };
        if length == 0 {
            return Ok(None);
        }
        let file = control.drain().find_map(|message| match message {
            RecvAncillaryMessage::ScmRights(mut files) => files.next(),
            _ => None,
        });
        let message = postcard::from_bytes(&buffer[..length]).map_err(io::Error::other)?;
        Ok(Some((message, file)))
    }

    /// Closes the connection, also where another process holds a copy of this end.
    pub(crate) fn close(&self) {
        // An error means that the other end is closed already.
        let _ = rustix::net::shutdown(&self.0, Shutdown::Both);
    }
}

impl AsFd for Channel {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl From<Channel> for OwnedFd {
    fn from(channel: Channel) -> Self {
        channel.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_keep_their_borders_and_bring_files() {
        let (ours, theirs) = Channel::pair().unwrap();
        let file = std::fs::File::open("/dev/null").unwrap();
        ours.send_with(&Report::Mounted { init: 7 }, &[file.as_fd()])
            .unwrap();
        ours.send(&Report::Started).unwrap();
        let (first, device) = theirs.receive::<Report>().unwrap().unwrap();
        assert_eq!(first, Report::Mounted { init: 7 });
        assert!(device.is_some());
        let (second, none) = theirs.receive::<Report>().unwrap().unwrap();
        assert_eq!(second, Report::Started);
        assert!(none.is_none());
    }

    #[test]
    fn a_closed_end_is_noticed_even_if_it_left_messages_unread() {
        let (ours, theirs) = Channel::pair().unwrap();
        ours.send(&Order::Start).unwrap();
        drop(theirs);
        assert!(ours.receive::<Report>().unwrap().is_none());
    }

    #[test]
    fn closing_reaches_the_other_end_past_a_copy() {
        let (ours, theirs) = Channel::pair().unwrap();
        let _copy = ours.0.try_clone().unwrap();
        ours.close();
        assert!(theirs.receive::<Order>().unwrap().is_none());
    }
}
