//! A proxy before a pair, with a cable to each member that the test can spoil.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex};
use std::thread;
use std::time::Duration;

use outlive_kv::KvOptions;
use outlive_kv::proxy::{Proxy, ProxyOptions};
use outlive_pair::Role;
use tokio::runtime::Runtime;
use tokio::sync::{oneshot, watch};

use crate::support::{Lab, Member, PAIR, eventually};
use crate::wire::Wire;

pub(crate) struct Rig {
    pub(crate) proxy: Proxy,
    pub(crate) address: SocketAddr,
    /// The primary comes first.
    pub(crate) members: Vec<(Member, Cable)>,
    pub(crate) listed: watch::Sender<Vec<String>>,
    pub(crate) stop: Option<oneshot::Sender<()>>,
    configure: fn(&mut KvOptions),
    _runtime: Runtime,
    pub(crate) lab: Lab,
}

impl Rig {
    pub(crate) fn start() -> Self {
        Self::start_with(|_| {}, |_| {})
    }

    pub(crate) fn start_with(configure: fn(&mut KvOptions), change: impl FnOnce(&mut ProxyOptions)) -> Self {
        let mut options = ProxyOptions::new(PAIR);
        change(&mut options);
        let (listed, members) = watch::channel(Vec::new());
        let (proxy, runtime) = (Proxy::new(options, members), Runtime::new().expect("a runtime"));
        let listener = runtime
            .block_on(tokio::net::TcpListener::bind("127.0.0.1:0"))
            .expect("a port");
        let (address, (stop, stopped)) = (listener.local_addr().expect("an address"), oneshot::channel());
        let serving = proxy.clone();
        runtime.spawn(async move { serving.serve(listener, async { drop(stopped.await) }).await });
        let (members, stop, lab) = (Vec::new(), Some(stop), Lab::start());
        let mut rig = Self {
            proxy,
            address,
            members,
            listed,
            stop,
            configure,
            _runtime: runtime,
            lab,
        };
        rig.add_member();
        rig.add_member();
        rig
    }

    pub(crate) fn add_member(&mut self) {
        self.add(self.lab.member_with(self.configure));
    }

    pub(crate) fn add(&mut self, member: Member) {
        let cable = Cable::to(member.address);
        self.members.push((member, cable));
        let addresses = self.members.iter().map(|(_, cable)| cable.address.to_string());
        self.listed.send_replace(addresses.collect());
    }

    pub(crate) fn primary(&self) -> &Member {
        &self.members[0].0
    }

    pub(crate) fn cable(&self, member: usize) -> &Cable {
        &self.members[member].1
    }

    /// A client of the proxy.
    pub(crate) fn client(&self) -> Wire {
        Wire::over(self.socket())
    }

    pub(crate) fn socket(&self) -> TcpStream {
        let socket = TcpStream::connect(self.address).expect("connects");
        socket
            .set_read_timeout(Some(Duration::from_secs(60)))
            .expect("sets");
        socket
    }

    /// A client of the primary itself.
    pub(crate) fn direct(&self) -> Wire {
        Wire::to(self.primary())
    }

    /// Waits until the primary gives this reply to the last of these commands.
    pub(crate) fn await_reply(&self, commands: &str, reply: &str) {
        let mut direct = self.direct();
        eventually(|| (direct.ask(commands) == reply).then_some(()));
    }

    /// Kills the primary, and starts another backup once the first has taken over.
    pub(crate) fn kill(&mut self) {
        drop(self.members.remove(0));
        self.primary().wait_for(Role::Primary);
        self.add_member();
    }

    pub(crate) fn switch_over(&mut self) {
        self.primary().switch_over();
        self.members.swap(0, 1);
        self.members[1].0.wait_for(Role::Backup);
        self.primary().wait_for(Role::Primary);
    }
}

/// Forwards connections to a member. Dropping it ends them.
pub(crate) struct Cable {
    pub(crate) address: SocketAddr,
    state: Arc<(Mutex<State>, Condvar)>,
}

#[derive(Default)]
struct State {
    holds_replies: bool,
    /// Bytes that the member has yet to send.
    awaited: Option<&'static [u8]>,
    is_dropped: bool,
    sockets: Vec<TcpStream>,
}

impl Cable {
    fn to(member: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let cable = Self {
            address: listener.local_addr().expect("an address"),
            state: Arc::default(),
        };
        let state = cable.state.clone();
        thread::spawn(move || {
            for near in listener.incoming().flatten() {
                let mut known = state.0.lock().expect("no panic");
                let far = match TcpStream::connect(member) {
                    _ if known.is_dropped => return,
                    Ok(far) => far,
                    Err(_) => continue,
                };
                let copy = |socket: &TcpStream| socket.try_clone().expect("a descriptor");
                known.sockets.extend([copy(&near), copy(&far)]);
                for (from, to, is_reply) in [(copy(&near), copy(&far), false), (far, near, true)] {
                    let state = state.clone();
                    thread::spawn(move || forward(from, to, is_reply, &state));
                }
            }
        });
        cable
    }

    /// Lets commands reach the member, but holds back all that it says.
    pub(crate) fn hold_replies(&self, holds: bool) {
        self.state.0.lock().expect("no panic").holds_replies = holds;
        self.state.1.notify_all();
    }

    /// Calls `cause`, and waits until the member has sent these bytes to the proxy.
    pub(crate) fn await_passage(&self, bytes: &'static [u8], cause: impl FnOnce()) {
        let state = || self.state.0.lock().expect("no panic");
        state().awaited = Some(bytes);
        cause();
        eventually(|| state().awaited.is_none().then_some(()));
    }

    /// Ends the present connections, and loses what they hold.
    pub(crate) fn cut(&self) {
        let sockets = std::mem::take(&mut self.state.0.lock().expect("no panic").sockets);
        sockets
            .iter()
            .for_each(|socket| drop(socket.shutdown(Shutdown::Both)));
        self.hold_replies(false);
    }
}

impl Drop for Cable {
    fn drop(&mut self) {
        self.state.0.lock().expect("no panic").is_dropped = true;
        self.cut();
        drop(TcpStream::connect(self.address));
    }
}

fn forward(mut from: TcpStream, mut to: TcpStream, is_reply: bool, state: &(Mutex<State>, Condvar)) {
    let mut buffer = vec![0; 64 << 10];
    drop(to.set_nodelay(true));
    loop {
        let bytes = from.read(&mut buffer).unwrap_or(0);
        let known = state.0.lock().expect("no panic");
        drop(state.1.wait_while(known, |known| is_reply && known.holds_replies));
        if bytes == 0 || to.write_all(&buffer[..bytes]).is_err() {
            return drop(to.shutdown(Shutdown::Both));
        }
        let has_passed =
            |awaited: &mut &[u8]| is_reply && buffer[..bytes].windows(awaited.len()).any(|it| it == *awaited);
        state.0.lock().expect("no panic").awaited.take_if(has_passed);
    }
}
