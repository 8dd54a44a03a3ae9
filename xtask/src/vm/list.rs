//! The tests that run in virtual machines. To add one, add an entry to [`TESTS`].
//!
//! None uses software iWARP (`--net siw`), because its driver has defects of its own.

use super::machine::{Dax, Net};

/// The test's code, which runs in the guest or on the host.
#[derive(Clone, Copy, Debug)]
pub(super) enum Steps {
    /// A bash script that runs in the guest, in the project's folder. Each program's path is in a
    /// variable with the program's name. The script fails at the first command that fails.
    Guest(&'static str),
    /// A function that runs on the host and starts machines itself.
    Host(fn() -> Result<(), super::Trouble>),
}

/// A program of the project, which is built on the host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Program {
    pub(super) package: &'static str,
    /// The name of the binary, or of the test in `tests/`.
    pub(super) name: &'static str,
    pub(super) kind: Kind,
}

/// The kind of cargo target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Kind {
    Bin,
    Test,
}

/// One test.
#[derive(Clone, Copy, Debug)]
pub(super) struct Test {
    pub(super) name: &'static str,
    /// What the test proves that no other one does.
    pub(super) proves: &'static str,
    pub(super) net: Net,
    pub(super) dax: Dax,
    pub(super) programs: &'static [Program],
    pub(super) steps: Steps,
    /// Whether `cargo verify --all` runs it, too.
    pub(super) short: bool,
}

pub(super) const OUTLIVE: Program = Program {
    package: "outlive-cli",
    name: "outlive",
    kind: Kind::Bin,
};

const fn test(package: &'static str, name: &'static str) -> Program {
    Program {
        package,
        name,
        kind: Kind::Test,
    }
}

/// All tests. Adjacent tests with the same network and memory share a machine.
pub(super) const TESTS: &[Test] = &[
    Test {
        name: "power-loss",
        proves: "stores that were not written back and fenced are gone with the power, all others stay",
        net: Net::None,
        dax: Dax::Device,
        programs: &[],
        steps: Steps::Host(super::stores::check),
        short: true,
    },
    Test {
        name: "store-on-device-dax",
        proves: "the command keeps checkpoints on device DAX over a killed unit, and fsck finds the medium whole",
        net: Net::Rxe,
        dax: Dax::Device,
        programs: &[OUTLIVE],
        steps: Steps::Guest("medium=dax:/dev/dax0.0; . lab/vm/round-trip.sh"),
        short: true,
    },
    Test {
        name: "passive-unit",
        proves: "by RDMA, commits and a backup's reads go on while the unit's process is stopped",
        net: Net::Rxe,
        dax: Dax::Device,
        programs: &[OUTLIVE],
        steps: Steps::Guest(". lab/vm/passive.sh"),
        short: true,
    },
    Test {
        name: "bench-by-rdma",
        proves: "bench finds the adapter and compares with raw verbs, never over TCP, and status shows each member's transport",
        net: Net::Rxe,
        dax: Dax::Device,
        programs: &[OUTLIVE],
        steps: Steps::Guest(". lab/vm/bench.sh"),
        short: false,
    },
    Test {
        name: "fence-by-rdma",
        proves: "nothing lands of a primary that writes by RDMA without a pause once it was taken over from, and it is told",
        net: Net::Rxe,
        dax: Dax::Device,
        programs: &[OUTLIVE],
        steps: Steps::Guest(". lab/vm/fence.sh"),
        short: false,
    },
    Test {
        name: "demo-by-rdma",
        proves: "a pair that commits by RDMA to persistent memory loses nothing and does nothing twice when its primaries are killed",
        net: Net::Rxe,
        dax: Dax::Device,
        programs: &[OUTLIVE],
        steps: Steps::Guest(". lab/vm/demo.sh"),
        short: false,
    },
    Test {
        name: "host-lost",
        proves: "when the primary's host dies, so that nothing closes or tells, its backup on another host takes over in time, with all that was acknowledged",
        net: Net::Rxe,
        dax: Dax::Device,
        programs: &[],
        steps: Steps::Host(super::host_lost::check),
        short: false,
    },
    Test {
        name: "host-back-again",
        proves: "a primary whose host was paused until a takeover acknowledges nothing that the new one does not have, and learns that it is primary no more",
        net: Net::Rxe,
        dax: Dax::Device,
        programs: &[],
        steps: Steps::Host(super::host_lost::back_again),
        short: false,
    },
    Test {
        name: "counts-by-rdma",
        proves: "a small commit is one inline post, and reads no socket; lent memory arrives, and is given back; a cache copies each write, also at a fence",
        net: Net::Rxe,
        dax: Dax::Device,
        programs: &[test("outlive-fabric", "conformance")],
        steps: Steps::Guest(
            "OUTLIVE_RDMA_ADDRESS=10.1.1.1 OUTLIVE_RDMA_TRAFFIC_CLASS=106 $conformance verbs::",
        ),
        short: true,
    },
    Test {
        name: "copies-by-rdma",
        proves: "sets, snapshots and heaps reach all mirrors without a copy for the adapter, or else through the ring",
        net: Net::Rxe,
        dax: Dax::Device,
        programs: &[OUTLIVE, test("outlive-heap", "rdma")],
        steps: Steps::Guest(". lab/vm/copies.sh"),
        short: false,
    },
    Test {
        name: "conformance-verbs",
        proves: "the verbs provider keeps the fabric's rules",
        net: Net::Rxe,
        dax: Dax::Device,
        programs: &[test("outlive-fabric", "conformance")],
        steps: Steps::Guest(
            "cd core/outlive-fabric; ulimit -n 8192; OUTLIVE_PROVIDER=verbs OUTLIVE_RDMA_ADDRESS=10.1.1.1 $conformance every_provider --nocapture",
        ),
        short: false,
    },
    Test {
        name: "conformance-cached",
        proves: "so does its way through pinned memory in front of a medium",
        net: Net::Rxe,
        dax: Dax::Device,
        programs: &[test("outlive-fabric", "conformance")],
        steps: Steps::Guest(
            "cd core/outlive-fabric; ulimit -n 8192; for provider in cached 'cached, keeps'; do OUTLIVE_PROVIDER=$provider OUTLIVE_RDMA_ADDRESS=10.1.1.1 $conformance every_provider --nocapture; done",
        ),
        short: false,
    },
    Test {
        name: "file-counts",
        proves: "by RDMA to a file, a commit is one flush and no byte over TCP, a snapshot goes from pinned pages to the kernel, and a backup reads from a stopped unit",
        net: Net::Rxe,
        dax: Dax::Device,
        programs: &[OUTLIVE],
        steps: Steps::Guest(". lab/vm/file.sh; counts"),
        short: true,
    },
    Test {
        name: "file-same-bytes",
        proves: "TCP and RDMA see the same bytes of a file, through a killed unit, a resize, a scrub and a stored backup",
        net: Net::Rxe,
        dax: Dax::Device,
        programs: &[OUTLIVE],
        steps: Steps::Guest(". lab/vm/file.sh; same_bytes"),
        short: false,
    },
    Test {
        name: "file-growth",
        proves: "a pair stays on RDMA and loses nothing when its region and the file grow",
        net: Net::Rxe,
        dax: Dax::Device,
        programs: &[OUTLIVE],
        steps: Steps::Guest(". lab/vm/file.sh; growth"),
        short: false,
    },
    Test {
        name: "file-fence",
        proves: "after takeovers from a busy writer, the file has exactly what the pinned memory had",
        net: Net::Rxe,
        dax: Dax::Device,
        programs: &[OUTLIVE],
        steps: Steps::Guest(". lab/vm/file.sh; fence"),
        short: false,
    },
    Test {
        name: "file-mirrors",
        proves: "commits reach three files by RDMA, also after a unit was killed",
        net: Net::Rxe,
        dax: Dax::Device,
        programs: &[OUTLIVE],
        steps: Steps::Guest(". lab/vm/file.sh; mirrors"),
        short: false,
    },
    Test {
        name: "file-limits",
        proves: "a region beyond the budget or the limit on locked memory uses TCP, says why, and moves to RDMA when there is room",
        net: Net::Rxe,
        dax: Dax::Device,
        programs: &[OUTLIVE],
        steps: Steps::Guest(". lab/vm/file.sh; limits"),
        short: false,
    },
    Test {
        name: "file-bad-disk",
        proves: "a full or failed disk acknowledges nothing by RDMA, and says why",
        net: Net::Rxe,
        dax: Dax::Device,
        programs: &[OUTLIVE],
        steps: Steps::Guest(". lab/vm/file.sh; bad_disk"),
        short: false,
    },
    Test {
        name: "two-adapters",
        proves: "an adapter that fails leaves the other in use, and a region of a file is pinned for one adapter only",
        net: Net::Rxe,
        dax: Dax::Device,
        programs: &[OUTLIVE],
        steps: Steps::Guest(". lab/vm/file.sh; two_adapters"),
        short: false,
    },
    Test {
        name: "rdma-guide",
        proves: "the commands of the guide to RDMA work",
        net: Net::Rxe,
        dax: Dax::Device,
        programs: &[OUTLIVE],
        steps: Steps::Guest(". lab/vm/file.sh; guide"),
        short: false,
    },
    Test {
        name: "media-on-device-dax",
        proves: "a device carries a volume and is shared with adapters",
        net: Net::Rxe,
        dax: Dax::Device,
        programs: &[test("outlive-media", "dax")],
        steps: Steps::Guest("OUTLIVE_DAX_DEVICE=/dev/dax0.0 $dax --ignored device"),
        short: false,
    },
    Test {
        name: "store-on-dax-file",
        proves: "the same on a file of a file system with DAX",
        net: Net::Rxe,
        dax: Dax::Files,
        programs: &[OUTLIVE],
        steps: Steps::Guest("medium=dax:/mnt/pmem/unit.media,size=64MiB; . lab/vm/round-trip.sh"),
        short: false,
    },
    Test {
        name: "media-on-dax-files",
        proves: "the media's own tests hold on a file system with DAX",
        net: Net::Rxe,
        dax: Dax::Files,
        programs: &[test("outlive-media", "suite")],
        steps: Steps::Guest("cd core/outlive-media; TMPDIR=/mnt/pmem OUTLIVE_DAX_FOLDER=/mnt/pmem $suite"),
        short: false,
    },
    Test {
        name: "conformance-tcp",
        proves: "the tcp provider keeps the fabric's rules on the guest's kernel",
        net: Net::Rxe,
        dax: Dax::Files,
        programs: &[test("outlive-fabric", "conformance")],
        steps: Steps::Guest("cd core/outlive-fabric; ulimit -n 8192; $conformance every_provider"),
        short: false,
    },
    Test {
        name: "demo",
        proves: "commits by RDMA to an ordinary file survive killed primaries and a power cut",
        net: Net::Rxe,
        dax: Dax::None,
        programs: &[],
        steps: Steps::Host(super::file_cuts::demo),
        short: false,
    },
    Test {
        name: "file-power-cuts",
        proves: "they survive a cut before the copy to the file, before the flush, after the answer and under load",
        net: Net::Rxe,
        dax: Dax::None,
        programs: &[],
        steps: Steps::Host(super::file_cuts::check),
        short: false,
    },
    Test {
        name: "file-power-cuts-teeth",
        proves: "those cuts notice a unit that skips the copy",
        net: Net::Rxe,
        dax: Dax::None,
        programs: &[],
        steps: Steps::Host(super::file_cuts::teeth),
        short: false,
    },
    Test {
        name: "flushes",
        proves: "each write-back and each fence of the media is needed: without it bytes are lost with the power",
        net: Net::None,
        dax: Dax::Device,
        programs: &[],
        steps: Steps::Host(super::flushes::check),
        short: false,
    },
    Test {
        name: "power-cuts",
        proves: "whenever power goes, a unit on device DAX keeps every commit that it called persistent, and serves nothing torn",
        net: Net::None,
        dax: Dax::Device,
        programs: &[],
        steps: Steps::Host(super::cuts::check),
        short: false,
    },
    Test {
        name: "power-cuts-teeth",
        proves: "those cuts notice when bytes are not written back, or not stored past the caches",
        net: Net::None,
        dax: Dax::Device,
        programs: &[],
        steps: Steps::Host(super::cuts::teeth),
        short: false,
    },
];
