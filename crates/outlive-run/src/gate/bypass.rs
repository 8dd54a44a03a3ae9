//! Lets packets skip the queue while nothing is uncommitted, so that reads wake no thread.
//!
//! A rule asks a small eBPF program, which compares the clock with a deadline. The gate sets that
//! deadline when a packet has not had to wait, and clears it before any change is answered.
//! Changing a rule instead would be slower, and would make other firewall tools repeat their
//! transactions.
//!
//! `unsafe` is needed for `bpf(2)`. The libraries for that call load programs from object files,
//! which would take a second compiler.
#![allow(unsafe_code)]

use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::sync::Mutex;
use std::time::Duration;

use nix::errno::Errno;
use nix::libc::{SYS_bpf, c_int, syscall};
use outlive_directory::{clock, lock};

/// The bypass closes by itself after this time, also if the supervisor has died.
const OPEN_FOR: Duration = Duration::from_millis(50);

pub(super) struct Bypass {
    program: OwnedFd,
    /// In nanoseconds of the [`clock`].
    deadline: Word,
    /// Counts the packets that have taken it.
    passed: Word,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    changes: u64,
    is_open: bool,
}

impl Bypass {
    /// It is closed at first.
    pub(super) fn load() -> io::Result<Self> {
        let (deadline, passed) = (Word::new()?, Word::new()?);
        Ok(Self {
            program: load(&instructions(&deadline, &passed))?,
            deadline,
            passed,
            state: Mutex::default(),
        })
    }

    /// The program for the rule. It matches while the bypass is open.
    pub(super) fn program(&self) -> RawFd {
        self.program.as_raw_fd()
    }

    pub(super) fn passed(&self) -> u64 {
        self.passed.get().unwrap_or(0)
    }

    /// How many changes there have been.
    pub(super) fn changes(&self) -> u64 {
        lock(&self.state).changes
    }

    /// Call it when these [changes](Self::changes) are committed. It does nothing after a later
    /// one.
    pub(super) fn open_after(&self, changes: u64) {
        let mut state = lock(&self.state);
        if state.changes == changes {
            let deadline = u64::try_from((clock::now() + OPEN_FOR).as_nanos()).unwrap_or(0);
            state.is_open |= self.deadline.set(deadline).is_ok();
        }
    }

    /// Call it after a change is recorded, and before it is answered.
    pub(super) fn close(&self) -> io::Result<()> {
        let mut state = lock(&self.state);
        state.changes += 1;
        if state.is_open {
            self.deadline.set(0)?;
            state.is_open = false;
        }
        Ok(())
    }
}

/// `struct bpf_insn`. The two registers share a byte, in the order of a little-endian host.
#[repr(C)]
struct Instruction(u8, u8, i16, i32);

fn instructions(deadline: &Word, passed: &Word) -> Vec<Instruction> {
    const BPF_PSEUDO_MAP_VALUE: u8 = 2;
    const BPF_FUNC_KTIME_GET_BOOT_NS: i32 = 125;
    let step = |code, to: u8, from: u8, offset, value| Instruction(code, from << 4 | to, offset, value);
    vec![
        // r1 = &deadline; r6 = *r1
        step(0x18, 1, BPF_PSEUDO_MAP_VALUE, 0, deadline.0.as_raw_fd()),
        step(0, 0, 0, 0, 0),
        step(0x79, 6, 1, 0, 0),
        // r0 = now; if r0 >= r6, return 0
        step(0x85, 0, 0, 0, BPF_FUNC_KTIME_GET_BOOT_NS),
        step(0xad, 0, 6, 2, 0),
        step(0xb7, 0, 0, 0, 0),
        step(0x95, 0, 0, 0, 0),
        // r1 = &passed; r0 = 1; *r1 += r0, atomically; return r0
        step(0x18, 1, BPF_PSEUDO_MAP_VALUE, 0, passed.0.as_raw_fd()),
        step(0, 0, 0, 0, 0),
        step(0xb7, 0, 0, 0, 1),
        step(0xdb, 1, 0, 0, 0),
        step(0x95, 0, 0, 0, 0),
    ]
}

fn load(instructions: &[Instruction]) -> io::Result<OwnedFd> {
    const BPF_PROG_LOAD: c_int = 5;
    const BPF_PROG_TYPE_SOCKET_FILTER: u32 = 1;
    #[repr(C)]
    struct Load(u32, u32, u64, u64);
    let count = u32::try_from(instructions.len()).map_err(io::Error::other)?;
    let (code, licence) = (instructions.as_ptr() as u64, c"MIT".as_ptr() as u64);
    // SAFETY: the kernel reads `count` instructions and a string, and returns a new descriptor.
    unsafe {
        bpf(
            BPF_PROG_LOAD,
            &Load(BPF_PROG_TYPE_SOCKET_FILTER, count, code, licence),
        )
        .map(|it| OwnedFd::from_raw_fd(it))
    }
}

/// A number that the program shares with this process: a map with one element.
struct Word(OwnedFd);

impl Word {
    fn new() -> io::Result<Self> {
        const BPF_MAP_CREATE: c_int = 0;
        const BPF_MAP_TYPE_ARRAY: u32 = 2;
        let type_key_value_count = [BPF_MAP_TYPE_ARRAY, 4, 8, 1];
        // SAFETY: the argument has no pointer, and the call returns a new descriptor.
        unsafe { bpf(BPF_MAP_CREATE, &type_key_value_count).map(|it| Self(OwnedFd::from_raw_fd(it))) }
    }

    fn get(&self) -> io::Result<u64> {
        const BPF_MAP_LOOKUP_ELEM: c_int = 1;
        self.access(BPF_MAP_LOOKUP_ELEM, 0)
    }

    fn set(&self, value: u64) -> io::Result<()> {
        const BPF_MAP_UPDATE_ELEM: c_int = 2;
        self.access(BPF_MAP_UPDATE_ELEM, value).map(drop)
    }

    fn access(&self, command: c_int, mut value: u64) -> io::Result<u64> {
        #[repr(C)]
        struct Element(RawFd, u32, u64, u64);
        let key = 0_u32;
        let element = Element(
            self.0.as_raw_fd(),
            0,
            &raw const key as u64,
            &raw mut value as u64,
        );
        // SAFETY: key and value have the sizes with which the map was created, and outlive the
        // call.
        unsafe { bpf(command, &element) }?;
        Ok(value)
    }
}

/// # Safety
/// `attributes` must be the start of `union bpf_attr` for this command, without padding, and its
/// pointers must be valid. The kernel takes the rest as zeros.
unsafe fn bpf<T>(command: c_int, attributes: &T) -> io::Result<RawFd> {
    // SAFETY: the caller's promise (bpf(2)).
    let result = unsafe { syscall(SYS_bpf, command, std::ptr::from_ref(attributes), size_of::<T>()) };
    RawFd::try_from(Errno::result(result)?).map_err(io::Error::other)
}
