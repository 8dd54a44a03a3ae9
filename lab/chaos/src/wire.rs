//! The network between the hosts of a lab: a switch that loses, delays, duplicates and reorders
//! Ethernet frames, separately for each direction between two hosts.
//!
//! Each host has a TAP device whose other end is in this process. This needs neither `tc` nor
//! packet filters nor a kernel with `netem`, and the network disappears with the process. The hosts
//! use the kernel's own TCP.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use fastrand::Rng;
use rustix::event::{PollFd, PollFlags, poll};
use tappers::Tap;

use crate::lock;
use crate::random::{permille, seeded};

/// First bytes of every host's Ethernet address. The last byte is the host's number.
const ADDRESS_PREFIX: [u8; 5] = [0x02, 0x6f, 0x6c, 0x00, 0x00];
/// Longer than any frame: the devices' MTU is smaller.
const LONGEST_FRAME: usize = 16 << 10;
const ETHERNET_HEADER: usize = 14;
/// The last two bytes of the header of a frame that carries IPv4.
const IPV4: [u8; 2] = [0x08, 0x00];
/// Most frames in transit. A full switch drops frames, as real switches do. This is about a second
/// of all traffic of a test.
const FRAMES_UNDER_WAY: usize = 20_000;
/// How long the switch may take to notice that it was dropped.
const NOTICE_END: Duration = Duration::from_millis(50);
/// Most frames that are taken from one port before the others have their turn.
const FRAMES_PER_TURN: usize = 32;

/// What happens to frames in one direction between two hosts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Link {
    /// All frames are lost.
    pub cut: bool,
    /// How many frames of a thousand are lost.
    pub loss_permille: u32,
    /// How many frames of a thousand arrive twice.
    pub twice_permille: u32,
    /// Minimum delay of each frame.
    pub delay: Duration,
    /// Largest additional delay. It is random for each frame, so frames overtake one another.
    pub jitter: Duration,
}

impl Link {
    /// The combined effect of both.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self {
            cut: self.cut || other.cut,
            loss_permille: (self.loss_permille + other.loss_permille).min(1000),
            twice_permille: (self.twice_permille + other.twice_permille).min(1000),
            delay: self.delay + other.delay,
            jitter: self.jitter + other.jitter,
        }
    }
}

/// A running switch. Dropping it stops all frames.
pub(crate) struct Wire {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

struct Shared {
    ports: Vec<Tap>,
    /// The link from host `a` to host `b` (numbers from 0) is at `a * hosts + b`.
    links: Mutex<Vec<Link>>,
    /// The bytes of IP packets that were sent into each link, in the same order.
    sent: Vec<AtomicU64>,
    ended: AtomicBool,
}

/// The switch's only thread. More threads would spend most of their time on waking each other.
struct Switch<'a> {
    shared: &'a Shared,
    /// The random choices for the frames of each host.
    random: Vec<Rng>,
    /// In the order in which they are due.
    waiting: VecDeque<Waiting>,
}

/// A frame in transit.
struct Waiting {
    due: Instant,
    to: usize,
    frame: Vec<u8>,
}

/// The Ethernet address of a host's device.
pub(crate) fn ethernet_address(host: usize) -> String {
    let [a, b, c, d, e] = ADDRESS_PREFIX;
    format!("{a:02x}:{b:02x}:{c:02x}:{d:02x}:{e:02x}:{host:02x}")
}

impl Wire {
    /// Connects the switch's ends of the hosts' devices. `seed` decides which frames are lost or
    /// delayed.
    pub(crate) fn new(mut ports: Vec<Tap>, seed: u64) -> io::Result<Self> {
        for port in &mut ports {
            port.set_nonblocking(true)?;
        }
        let hosts = ports.len();
        let shared = Arc::new(Shared {
            ports,
            links: Mutex::new(vec![Link::default(); hosts * hosts]),
            sent: (0..hosts * hosts).map(|_| AtomicU64::new(0)).collect(),
            ended: AtomicBool::new(false),
        });
        let switched = shared.clone();
        let thread = Some(std::thread::spawn(move || Switch::new(&switched, seed).run()));
        Ok(Self { shared, thread })
    }

    /// The bytes of IP packets from each host to each other one, including lost packets.
    pub(crate) fn sent_bytes(&self) -> Vec<Vec<u64>> {
        let load = |row: &[AtomicU64]| row.iter().map(|sent| sent.load(Ordering::Relaxed)).collect();
        self.shared
            .sent
            .chunks(self.shared.ports.len())
            .map(load)
            .collect()
    }

    /// Replaces the behaviour of every link: `of(from, to)`, with host numbers from 0.
    pub(crate) fn set(&self, of: impl Fn(usize, usize) -> Link) {
        let hosts = self.shared.ports.len();
        let mut links = lock(&self.shared.links);
        for from in 0..hosts {
            for to in 0..hosts {
                links[from * hosts + to] = of(from, to);
            }
        }
    }
}

impl Drop for Wire {
    fn drop(&mut self) {
        self.shared.ended.store(true, Ordering::Release);
        if let Some(thread) = self.thread.take() {
            // A thread that panicked has already printed the reason.
            let _ = thread.join();
        }
    }
}

impl<'a> Switch<'a> {
    fn new(shared: &'a Shared, seed: u64) -> Self {
        Self {
            shared,
            random: (0..shared.ports.len())
                .map(|from| seeded(seed, from as u64))
                .collect(),
            waiting: VecDeque::new(),
        }
    }

    fn run(mut self) {
        let ports = &self.shared.ports;
        let mut polled = Vec::from_iter(ports.iter().map(|port| PollFd::new(port, PollFlags::IN)));
        let mut buffer = vec![0; LONGEST_FRAME];
        while !self.shared.ended.load(Ordering::Acquire) {
            let wait = self.deliver_due().min(NOTICE_END);
            // Ignore the result: the next read shows whether there is a frame.
            let _ = poll(&mut polled, wait.try_into().ok().as_ref());
            for (from, port) in polled.iter().enumerate() {
                if !port.revents().is_empty() {
                    self.take(from, &mut buffer);
                }
            }
        }
    }

    /// Receives the frames that host `from` has sent.
    fn take(&mut self, from: usize, buffer: &mut [u8]) {
        for _ in 0..FRAMES_PER_TURN {
            match self.shared.ports[from].recv(buffer) {
                Ok(bytes) => self.route(from, &buffer[..bytes]),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                // A device that was removed fails at each attempt, so wait before the next one.
                Err(_) => return std::thread::sleep(Duration::from_millis(1)),
            }
        }
    }

    fn route(&mut self, from: usize, frame: &[u8]) {
        let Some(address) = frame.get(..6) else { return };
        let hosts = self.shared.ports.len();
        if address[0] & 1 == 1 {
            for to in (0..hosts).filter(|to| *to != from) {
                self.send(from, to, frame);
            }
        } else if address[..5] == ADDRESS_PREFIX {
            // Ethernet addresses count hosts from 1.
            let to = usize::from(address[5]).wrapping_sub(1);
            if to < hosts {
                self.send(from, to, frame);
            }
        }
    }

    fn send(&mut self, from: usize, to: usize, frame: &[u8]) {
        let index = from * self.shared.ports.len() + to;
        if let Some((header, packet)) = frame.split_at_checked(ETHERNET_HEADER)
            && header.ends_with(&IPV4)
        {
            self.shared.sent[index].fetch_add(packet.len() as u64, Ordering::Relaxed);
        }
        let link = lock(&self.shared.links)[index];
        let mut happens = |chance| chance > 0 && permille(&mut self.random[from], chance);
        if link.cut || happens(link.loss_permille) {
            return;
        }
        if happens(link.twice_permille) {
            self.transmit(from, to, frame, &link);
        }
        self.transmit(from, to, frame, &link);
    }

    fn transmit(&mut self, from: usize, to: usize, frame: &[u8], link: &Link) {
        let mut late = link.delay;
        if !link.jitter.is_zero() {
            late += link.jitter.mul_f64(self.random[from].f64());
        }
        if late.is_zero() {
            // If the host does not accept the frame, it is lost.
            let _ = self.shared.ports[to].send(frame);
        } else if self.waiting.len() < FRAMES_UNDER_WAY {
            let (due, frame) = (Instant::now() + late, frame.to_vec());
            let new = Waiting { due, to, frame };
            if self.waiting.back().is_none_or(|last| last.due <= due) {
                self.waiting.push_back(new);
            } else {
                let at = self.waiting.partition_point(|other| other.due <= due);
                self.waiting.insert(at, new);
            }
        }
    }

    /// Returns the time until the next frame is due.
    fn deliver_due(&mut self) -> Duration {
        let now = Instant::now();
        while let Some(next) = self.waiting.front() {
            if next.due > now {
                return next.due.saturating_duration_since(Instant::now());
            }
            let _ = self.shared.ports[next.to].send(&next.frame);
            self.waiting.pop_front();
        }
        Duration::MAX
    }
}
