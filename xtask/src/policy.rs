//! What the project allows: licences, crates, C code, and the files that may contain `unsafe`.

/// Licences whose terms allow distributing the binary under the project's own licence. They must be
/// sufficient to satisfy each dependency's licence expression.
pub(crate) const LICENCES: &[&str] = &[
    "Apache-2.0",
    "BSD-2-Clause",
    "BSD-3-Clause",
    "BSL-1.0",
    "ISC",
    "MIT",
    "Unicode-3.0",
    "Zlib",
];

/// Forbidden crates, with the reasons.
pub(crate) const BANNED: &[(&str, &str)] = &[
    ("openssl-sys", "needs a system package; TLS goes through rustls"),
    ("openssl", "needs a system package; TLS goes through rustls"),
    ("native-tls", "needs a system package; TLS goes through rustls"),
    ("aws-lc-sys", "needs a C compiler; rustls runs on ring"),
    ("jemalloc-sys", "needs a C compiler"),
    (
        "protobuf-src",
        "needs a C++ compiler; protobuf is compiled by protox",
    ),
    ("serde_yaml", "unmaintained"),
    ("atty", "unmaintained; std has IsTerminal"),
];

/// Packages that may compile or link foreign code in their build. `ring` and `mlua-sys` (Lua, for
/// `outlive kv`) compile portable C with the same `cc` that links Rust programs. `fuser` looks for
/// a library only on systems other than Linux, for which it is not built. No other package is
/// allowed, so that a Rust toolchain and a linker are sufficient.
pub(crate) const FOREIGN_CODE: &[&str] = &["fuser", "mlua-sys", "ring"];

/// Build dependencies that indicate foreign code.
pub(crate) const FOREIGN_CODE_TOOLS: &[&str] =
    &["autotools", "bindgen", "cc", "cmake", "pkg-config", "vcpkg"];

/// The only files that may allow `unsafe`. Each gives the reason at its top.
pub(crate) const UNSAFE_FILES: &[&str] = &[
    // Test-only. The reason is at the top of each file.
    "testing/chaos/src/disk/loop_device.rs",
    "testing/costs/tests/costs/ptrace.rs",
    "crates/outlive-run/tests/suite/the_mount_is_like_ext4/calls.rs",
    "crates/outlive-c/src/arguments.rs",
    "crates/outlive-c/src/groups.rs",
    "crates/outlive-c/src/heaps.rs",
    "crates/outlive-c/src/regions.rs",
    "crates/outlive-c/src/session.rs",
    "crates/outlive-fabric/src/mapping.rs",
    "crates/outlive-fabric/src/pages.rs",
    "crates/outlive-fabric/src/tcp/retransmission.rs",
    "crates/outlive-fabric/src/tcp/round_trip.rs",
    "crates/outlive-fabric/src/tcp/silence.rs",
    "crates/outlive-fabric/src/verbs/sys/adapter.rs",
    "crates/outlive-fabric/src/verbs/sys/chain.rs",
    "crates/outlive-fabric/src/verbs/sys/cm.rs",
    "crates/outlive-fabric/src/verbs/sys/domain.rs",
    "crates/outlive-fabric/src/verbs/sys/ffi.rs",
    "crates/outlive-fabric/src/verbs/sys/library.rs",
    "crates/outlive-fabric/src/verbs/sys/pinned.rs",
    "crates/outlive-fabric/src/verbs/sys/queue.rs",
    "crates/outlive-heap/src/sys/mapping.rs",
    "crates/outlive-heap/src/sys/peek.rs",
    "crates/outlive-heap/src/sys/placeholders.rs",
    "crates/outlive-heap/src/sys/userfaultfd.rs",
    "crates/outlive-kv/src/memory/allocator.rs",
    "crates/outlive-layout/src/checksum/x86_64.rs",
    "crates/outlive-media/src/dax/guarded.rs",
    "crates/outlive-media/src/file/extents.rs",
    "crates/outlive-media/src/mapping.rs",
    "crates/outlive-pair/src/keeper.rs",
    "crates/outlive-pair/src/sigterm.rs",
    "crates/outlive-directory/src/replica/write_back.rs",
    "crates/outlive-run/src/fork.rs",
    "crates/outlive-run/src/mount/allocator.rs",
    "crates/outlive-run/src/program/syncs.rs",
    "crates/outlive-run/src/supervisor/gate/bypass.rs",
    "python/src/confined.rs",
    "python/src/lending.rs",
    "python/src/set.rs",
    // Test-only. The reason is in docs/internals/decisions.md.
    "testing/simulation/src/machine/interpose.rs",
];
