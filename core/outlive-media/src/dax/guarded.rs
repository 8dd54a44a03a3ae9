//! Access to persistent memory that survives memory errors: copies in both directions, and the
//! write-back of cache lines.
//!
//! A load from a poisoned cache line raises SIGBUS, and so does any access to a page that was
//! truncated from its file. Therefore only the few assembly routines here access DAX memory. They
//! use no stack and count down in one register. If one of them faults, the signal handler makes it
//! return immediately with the count that is left, and the caller returns an error. No page is
//! replaced, so other data on it is not lost. SIGBUS from any other code is passed on as if this
//! handler did not exist.
//!
//! The routines access memory as the hardware does, outside Rust's memory model. Aligned words are
//! atomic. Other overlapping accesses yield some mix of bytes, as with every mapping.

#![allow(unsafe_code)]

use std::arch::{asm, global_asm};
use std::ffi::{c_int, c_void};
use std::io;
use std::sync::OnceLock;

use crate::mapping::Mapping;

const WORD: usize = 8;
/// The unit of [`stream_in`], and of memory errors: a poisoned line is lost as a whole.
pub(super) const LINE: usize = 64;

/// A memory error stopped an access.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Fault {
    /// Bytes completed before the fault.
    pub(super) done: usize,
}

/// Copies `count` units, or writes back `count` lines at a distance of `from` bytes. Returns how
/// many are left.
type Routine = unsafe extern "C" fn(to: *mut u8, from: *const u8, count: usize) -> usize;

unsafe extern "C" {
    fn outlive_dax_copy_bytes(to: *mut u8, from: *const u8, count: usize) -> usize;
    fn outlive_dax_copy_words(to: *mut u8, from: *const u8, count: usize) -> usize;
    static outlive_dax_begin: u8;
    static outlive_dax_stopped: u8;
}

/// Copies into the mapping. Panics outside it.
pub(super) fn copy_in(mapping: &Mapping, at: usize, bytes: &[u8]) -> Result<(), Fault> {
    let to = mapping.pointer(at, bytes.len());
    // SAFETY: `pointer` has checked that `bytes.len()` bytes at `to` lie inside the mapping, which
    // outlives the call. No reference to them exists.
    unsafe { copy(to, bytes.as_ptr(), bytes.len(), to.align_offset(WORD)) }
}

/// Copies out of the mapping. Panics outside it.
pub(super) fn copy_out(mapping: &Mapping, at: usize, into: &mut [u8]) -> Result<(), Fault> {
    let from = mapping.pointer(at, into.len());
    // SAFETY: `into` is borrowed for writing. `pointer` has checked that `into.len()` bytes at
    // `from` lie inside the mapping, which outlives the call.
    unsafe { copy(into.as_mut_ptr(), from, into.len(), from.align_offset(WORD)) }
}

/// # Safety
/// `to` must be valid for writes and `from` for reads of `len` bytes, apart from memory errors.
unsafe fn copy(to: *mut u8, from: *const u8, len: usize, head: usize) -> Result<(), Fault> {
    let head = head.min(len);
    let words = (len - head) / WORD;
    let parts: [(Routine, usize, usize); 3] = [
        (outlive_dax_copy_bytes, head, 1),
        (outlive_dax_copy_words, words, WORD),
        (outlive_dax_copy_bytes, (len - head) % WORD, 1),
    ];
    let mut done = 0;
    for (routine, count, unit) in parts {
        // SAFETY: the parts add up to `len`, for which the caller guarantees validity.
        let left = unsafe { routine(to.add(done), from.add(done), count) };
        done += (count - left) * unit;
        if left > 0 {
            return Err(Fault { done });
        }
    }
    Ok(())
}

/// Writes back the cache lines of a range. They are persistent only after a [`fence`] on the same
/// thread. Panics outside the mapping.
pub(super) fn write_back(mapping: &Mapping, at: usize, len: usize, how: LineWriteBack) -> Result<(), Fault> {
    let step = how.line();
    let first = at / step * step;
    let to = mapping.pointer(first, at + len - first);
    let lines = (at + len - first).div_ceil(step);
    // SAFETY: the lines hold bytes of a mapping that outlives the call, and a write-back changes no
    // byte. These routines use the second argument as a distance, not as a pointer.
    let left = unsafe { how.routine()(to, std::ptr::without_provenance(step), lines) };
    match left {
        0 => Ok(()),
        left => Err(Fault {
            done: (lines - left) * step,
        }),
    }
}

pub(super) use native::{LineWriteBack, fence, stream_in};

#[cfg(target_arch = "x86_64")]
mod native {
    use super::*;

    // Arguments are in rdi, rsi and rdx. rdx counts down, and is returned.
    global_asm!(
        ".pushsection .text.outlive_dax, \"ax\", @progbits",
        ".globl outlive_dax_begin, outlive_dax_stopped, outlive_dax_copy_bytes, outlive_dax_copy_words",
        ".globl outlive_dax_stream, outlive_dax_clwb, outlive_dax_clflushopt, outlive_dax_clflush",
        ".hidden outlive_dax_begin, outlive_dax_stopped, outlive_dax_copy_bytes, outlive_dax_copy_words",
        ".hidden outlive_dax_stream, outlive_dax_clwb, outlive_dax_clflushopt, outlive_dax_clflush",
        ".balign 64",
        "outlive_dax_begin:",
        "outlive_dax_copy_bytes:",
        "test rdx, rdx",
        "jz outlive_dax_stopped",
        "2: mov al, [rsi]",
        "mov [rdi], al",
        "inc rsi",
        "inc rdi",
        "dec rdx",
        "jnz 2b",
        "jmp outlive_dax_stopped",
        "outlive_dax_copy_words:",
        "test rdx, rdx",
        "jz outlive_dax_stopped",
        "2: mov rax, [rsi]",
        "mov [rdi], rax",
        "add rsi, 8",
        "add rdi, 8",
        "dec rdx",
        "jnz 2b",
        "jmp outlive_dax_stopped",
        "outlive_dax_stream:",
        "test rdx, rdx",
        "jz outlive_dax_stopped",
        "2: movups xmm0, [rsi]",
        "movups xmm1, [rsi + 16]",
        "movups xmm2, [rsi + 32]",
        "movups xmm3, [rsi + 48]",
        "movntps [rdi], xmm0",
        "movntps [rdi + 16], xmm1",
        "movntps [rdi + 32], xmm2",
        "movntps [rdi + 48], xmm3",
        "add rsi, 64",
        "add rdi, 64",
        "dec rdx",
        "jnz 2b",
        "jmp outlive_dax_stopped",
        "outlive_dax_clwb:",
        "test rdx, rdx",
        "jz outlive_dax_stopped",
        "2: clwb [rdi]",
        "add rdi, rsi",
        "dec rdx",
        "jnz 2b",
        "jmp outlive_dax_stopped",
        "outlive_dax_clflushopt:",
        "test rdx, rdx",
        "jz outlive_dax_stopped",
        "2: clflushopt [rdi]",
        "add rdi, rsi",
        "dec rdx",
        "jnz 2b",
        "jmp outlive_dax_stopped",
        "outlive_dax_clflush:",
        "test rdx, rdx",
        "jz outlive_dax_stopped",
        "2: clflush [rdi]",
        "add rdi, rsi",
        "dec rdx",
        "jnz 2b",
        "outlive_dax_stopped:",
        "mov rax, rdx",
        "ret",
        ".popsection",
    );

    unsafe extern "C" {
        fn outlive_dax_stream(to: *mut u8, from: *const u8, lines: usize) -> usize;
        fn outlive_dax_clwb(to: *mut u8, step: *const u8, lines: usize) -> usize;
        fn outlive_dax_clflushopt(to: *mut u8, step: *const u8, lines: usize) -> usize;
        fn outlive_dax_clflush(to: *mut u8, step: *const u8, lines: usize) -> usize;
    }

    /// The instruction that writes a cache line back.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub(in crate::dax) enum LineWriteBack {
        /// Keeps the line cached.
        Clwb,
        /// Evicts the line. Evictions can overlap.
        ClflushOpt,
        /// Evicts the line. Evictions are serialized.
        Clflush,
    }

    impl LineWriteBack {
        /// The cheapest instruction that this processor has.
        pub(in crate::dax) fn detect() -> Self {
            const LEAF: u32 = 7;
            let (clflushopt, clwb) = (1 << 23, 1 << 24);
            if std::arch::x86_64::__cpuid(0).eax < LEAF {
                return Self::Clflush;
            }
            match std::arch::x86_64::__cpuid_count(LEAF, 0).ebx {
                has if has & clwb != 0 => Self::Clwb,
                has if has & clflushopt != 0 => Self::ClflushOpt,
                _ => Self::Clflush,
            }
        }

        pub(super) fn line(self) -> usize {
            LINE
        }

        pub(super) fn routine(self) -> Routine {
            match self {
                Self::Clwb => outlive_dax_clwb,
                Self::ClflushOpt => outlive_dax_clflushopt,
                Self::Clflush => outlive_dax_clflush,
            }
        }
    }

    /// Copies whole lines into the mapping with non-temporal stores: no line is read first, and
    /// none needs a write-back. The bytes are persistent, and ordered for other threads, only after
    /// a [`fence`] on the same thread. Panics outside the mapping, and if these are not whole
    /// lines.
    pub(in crate::dax) fn stream_in(mapping: &Mapping, at: usize, bytes: &[u8]) -> Result<(), Fault> {
        let to = mapping.pointer(at, bytes.len());
        let lines = bytes.len() / LINE;
        assert!(
            to.align_offset(LINE) == 0 && lines * LINE == bytes.len(),
            "whole lines"
        );
        // SAFETY: `pointer` has checked that `bytes.len()` bytes at `to` lie inside the mapping,
        // which outlives the call. No reference to them exists.
        match unsafe { outlive_dax_stream(to, bytes.as_ptr(), lines) } {
            0 => Ok(()),
            left => Err(Fault {
                done: (lines - left) * LINE,
            }),
        }
    }

    /// Returns once all earlier write-backs and streamed stores of this thread are in the
    /// persistence domain.
    pub(in crate::dax) fn fence() {
        // SAFETY: it only orders stores.
        unsafe { asm!("sfence", options(nostack, preserves_flags)) };
    }

    pub(super) fn program_counter(context: &mut libc::ucontext_t) -> &mut i64 {
        &mut context.uc_mcontext.gregs[libc::REG_RIP as usize]
    }
}

/// Tested under QEMU's user emulation only.
#[cfg(target_arch = "aarch64")]
mod native {
    use super::*;

    // Arguments are in x0, x1 and x2. x2 counts down, and is returned.
    global_asm!(
        ".pushsection .text.outlive_dax, \"ax\", @progbits",
        ".globl outlive_dax_begin, outlive_dax_stopped, outlive_dax_copy_bytes, outlive_dax_copy_words",
        ".globl outlive_dax_cvap, outlive_dax_cvac",
        ".hidden outlive_dax_begin, outlive_dax_stopped, outlive_dax_copy_bytes, outlive_dax_copy_words",
        ".hidden outlive_dax_cvap, outlive_dax_cvac",
        ".balign 64",
        "outlive_dax_begin:",
        "outlive_dax_copy_bytes:",
        "cbz x2, outlive_dax_stopped",
        "2: ldrb w3, [x1], #1",
        "strb w3, [x0], #1",
        "sub x2, x2, #1",
        "cbnz x2, 2b",
        "b outlive_dax_stopped",
        "outlive_dax_copy_words:",
        "cbz x2, outlive_dax_stopped",
        "2: ldr x3, [x1], #8",
        "str x3, [x0], #8",
        "sub x2, x2, #1",
        "cbnz x2, 2b",
        "b outlive_dax_stopped",
        "outlive_dax_cvap:",
        "cbz x2, outlive_dax_stopped",
        // `dc cvap, x0` as a number, since assemblers for older processors do not know the name.
        "2: sys #3, c7, c12, #1, x0",
        "add x0, x0, x1",
        "sub x2, x2, #1",
        "cbnz x2, 2b",
        "b outlive_dax_stopped",
        "outlive_dax_cvac:",
        "cbz x2, outlive_dax_stopped",
        "2: dc cvac, x0",
        "add x0, x0, x1",
        "sub x2, x2, #1",
        "cbnz x2, 2b",
        "outlive_dax_stopped:",
        "mov x0, x2",
        "ret",
        ".popsection",
    );

    unsafe extern "C" {
        fn outlive_dax_cvap(to: *mut u8, step: *const u8, lines: usize) -> usize;
        fn outlive_dax_cvac(to: *mut u8, step: *const u8, lines: usize) -> usize;
    }

    /// The instruction that writes a cache line back.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub(in crate::dax) enum LineWriteBack {
        /// Cleans to the point of persistence.
        Cvap,
        /// Cleans to the point of coherency, which is memory on processors without a point of
        /// persistence.
        Cvac,
    }

    impl LineWriteBack {
        /// The best instruction that this processor has.
        pub(in crate::dax) fn detect() -> Self {
            if std::arch::is_aarch64_feature_detected!("dpb") {
                Self::Cvap
            } else {
                Self::Cvac
            }
        }

        pub(super) fn line(self) -> usize {
            let kind: u64;
            // SAFETY: it reads a register that Linux lets every process read.
            unsafe { asm!("mrs {}, ctr_el0", out(reg) kind, options(nomem, nostack, preserves_flags)) };
            4 << (kind >> 16 & 0xF)
        }

        pub(super) fn routine(self) -> Routine {
            match self {
                Self::Cvap => outlive_dax_cvap,
                Self::Cvac => outlive_dax_cvac,
            }
        }
    }

    /// Like [`copy_in`] with a write-back, which this processor needs after every store.
    pub(in crate::dax) fn stream_in(mapping: &Mapping, at: usize, bytes: &[u8]) -> Result<(), Fault> {
        copy_in(mapping, at, bytes)?;
        write_back(mapping, at, bytes.len(), LineWriteBack::detect())
    }

    /// Returns once all earlier write-backs of this thread are in the persistence domain.
    pub(in crate::dax) fn fence() {
        // SAFETY: a barrier changes no memory.
        unsafe { asm!("dsb sy", options(nostack, preserves_flags)) };
    }

    pub(super) fn program_counter(context: &mut libc::ucontext_t) -> &mut u64 {
        &mut context.uc_mcontext.pc
    }
}

/// The SIGBUS action from before ours, for faults of other code.
static OTHERS: OnceLock<libc::sigaction> = OnceLock::new();

/// Installs the SIGBUS handler that lets the routines survive faults, once per process.
pub(super) fn catch_faults() -> io::Result<()> {
    static CAUGHT: OnceLock<Result<(), i32>> = OnceLock::new();
    let install = || -> io::Result<()> {
        // SAFETY: a sigaction of zeroes is the default action with an empty mask.
        let mut ours: libc::sigaction = unsafe { std::mem::zeroed() };
        let mut others = ours;
        ours.sa_sigaction = on_bus_error as *const () as usize;
        ours.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK;
        // SAFETY: sigaction(2) with a null action only reads the current one.
        check(unsafe { libc::sigaction(libc::SIGBUS, std::ptr::null(), &raw mut others) })?;
        OTHERS.get_or_init(|| others);
        // SAFETY: the handler has the signature that SA_SIGINFO requires, and is async-signal-safe.
        check(unsafe { libc::sigaction(libc::SIGBUS, &raw const ours, std::ptr::null_mut()) })
    };
    let caught = CAUGHT.get_or_init(|| install().map_err(|error| error.raw_os_error().unwrap_or_default()));
    caught.map_err(io::Error::from_raw_os_error)
}

fn check(result: c_int) -> io::Result<()> {
    if result == 0 {
        Ok(())
    } else {
        Err(io::Error::last_os_error())
    }
}

/// Async-signal-safe: allocates nothing, takes no lock, and changes `errno` only if the process is
/// about to end.
extern "C" fn on_bus_error(signal: c_int, info: *mut libc::siginfo_t, context: *mut c_void) {
    // SAFETY: both pointers come from the kernel and are valid during the call.
    let (code, interrupted) = unsafe { ((*info).si_code, &mut *context.cast::<libc::ucontext_t>()) };
    if code == libc::BUS_MCEERR_AO {
        // The kernel reports an error in memory that no thread was reading ("action optional"). A
        // later read of it gets the error.
        return;
    }
    let counter = native::program_counter(interrupted);
    let ours = (&raw const outlive_dax_begin).addr()..(&raw const outlive_dax_stopped).addr();
    if usize::try_from(*counter).is_ok_and(|at| ours.contains(&at)) {
        *counter = (&raw const outlive_dax_stopped).addr() as _;
        return;
    }
    let others = OTHERS.get().map(|others| (others.sa_sigaction, others.sa_flags));
    match others {
        Some((handler, flags)) if ![libc::SIG_DFL, libc::SIG_IGN].contains(&handler) => {
            if flags & libc::SA_SIGINFO == 0 {
                // SAFETY: without SA_SIGINFO the installed handler takes only the signal.
                let handler: extern "C" fn(c_int) = unsafe { std::mem::transmute(handler) };
                handler(signal);
            } else {
                // SAFETY: with SA_SIGINFO the installed handler takes these three arguments.
                let handler: extern "C" fn(c_int, *mut libc::siginfo_t, *mut c_void) =
                    unsafe { std::mem::transmute(handler) };
                handler(signal, info, context);
            }
        }
        // SAFETY: sigaction(2) may be called in a handler. The interrupted instruction then faults
        // again, and the default action ends the process.
        _ => unsafe {
            let default: libc::sigaction = std::mem::zeroed();
            libc::sigaction(signal, &raw const default, std::ptr::null_mut());
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_that_nobody_was_about_to_read_ends_nothing() {
        catch_faults().unwrap();
        // SAFETY: an all-zero siginfo_t is valid. rt_tgsigqueueinfo(2) only reads it, and lets a
        // thread send itself any code.
        let sent = unsafe {
            let mut info: libc::siginfo_t = std::mem::zeroed();
            info.si_signo = libc::SIGBUS;
            info.si_code = libc::BUS_MCEERR_AO;
            libc::syscall(
                libc::SYS_rt_tgsigqueueinfo,
                libc::getpid(),
                libc::gettid(),
                libc::SIGBUS,
                &raw const info,
            )
        };
        assert_eq!(sent, 0, "{}", io::Error::last_os_error());
    }

    #[test]
    #[cfg(target_arch = "x86_64")]
    fn each_way_to_write_a_line_back_keeps_its_bytes() {
        let mapping = Mapping::anonymous(4096).unwrap();
        let best = LineWriteBack::detect();
        let all = [
            LineWriteBack::Clflush,
            LineWriteBack::ClflushOpt,
            LineWriteBack::Clwb,
        ];
        // A processor that has one of them also has those before it.
        let known = all.iter().position(|how| *how == best).unwrap();
        for how in &all[..=known] {
            copy_in(&mapping, 60, b"across two lines").unwrap();
            write_back(&mapping, 60, 16, *how).unwrap();
            fence();
            let mut found = [0; 16];
            copy_out(&mapping, 60, &mut found).unwrap();
            assert_eq!(&found, b"across two lines");
        }
    }

    /// Run it with `cargo xtask vm run --dax files -- env OUTLIVE_DAX_FOLDER=/mnt/pmem TEST
    /// --ignored a_bad_block`. `cargo test -p outlive-media --lib --no-run` prints the path `TEST`.
    #[test]
    #[ignore = "needs a file system mounted with DAX in OUTLIVE_DAX_FOLDER, and tells the kernel that a block of it is bad"]
    fn a_bad_block_is_an_error_for_its_range_only() {
        use std::os::fd::AsRawFd;
        use std::os::unix::fs::MetadataExt;

        const BLOCK: u64 = 4096;
        const BAD: u16 = 700;
        let path =
            std::path::PathBuf::from(std::env::var_os("OUTLIVE_DAX_FOLDER").unwrap()).join("bad.media");
        let spec: crate::MediaSpec = format!("dax:{},size=16MiB", path.display()).parse().unwrap();
        let (medium, _) = spec.open().unwrap();
        medium.store(0, &vec![5; 16 << 20]).unwrap();
        drop(medium);
        let file = std::fs::File::open(&path).unwrap();
        let mut block = c_int::from(BAD);
        // SAFETY: FIBMAP replaces a block number of the file with that of the device.
        let found = unsafe { libc::ioctl(file.as_raw_fd(), 1, &raw mut block) };
        assert_eq!(found, 0, "{}", io::Error::last_os_error());
        let device = file.metadata().unwrap().dev();
        let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
        let sectors = format!("{} 8", u64::try_from(block).unwrap() * 8);
        std::fs::write(format!("/sys/dev/block/{major}:{minor}/badblocks"), sectors).unwrap();
        let (medium, _) = spec.open().unwrap();
        let mut found = vec![0; 4096];
        let mut load = |block: u16| medium.load(u64::from(block) * BLOCK, &mut found);
        let error = load(BAD).unwrap_err();
        assert!(error.is_unreadable(), "{error:?}");
        for neighbour in [BAD - 1, BAD + 1] {
            load(neighbour).unwrap();
        }
        // Not every platform can repair the block (QEMU cannot). In both cases the store must
        // report what a load then finds.
        let healed = medium.store(u64::from(BAD) * BLOCK, &[1; 4096]).is_ok();
        assert_eq!(load(BAD).is_ok(), healed);
    }
}
