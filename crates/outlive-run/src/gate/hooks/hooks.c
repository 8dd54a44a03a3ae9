// The gate's programs in the kernel. `build.sh` compiles them, and `mod.rs` loads them.

#include "kernel.h"

// The kernel lets only programs under a licence that is compatible with its own read its memory.
char LICENSE[] SEC("license") = "Dual MIT/GPL";

#define MAP(name, kind, key_type, value_type, entries, flags) \
    struct { \
        __uint(type, BPF_MAP_TYPE_##kind); \
        __type(key, key_type); \
        __type(value, value_type); \
        __uint(max_entries, entries); \
        __uint(map_flags, flags); \
    } name SEC(".maps")

// `Words` in `mod.rs` has the same fields, and explains them.
struct words {
    u64 changes, committed, open_until;
    u64 passed, queued, unsafe_packets, released;
    u64 alerts, named_exits, is_armed;
    u64 device, dirtied, has_lost_files;
    u64 pid_level, supervisor, outputs[2], watches_rings;
};
MAP(shared, ARRAY, u32, struct words, 1, BPF_F_MMAPABLE);

// Each request asks for a commit, and names a process that is to continue after it, or zero.
struct {
    __uint(type, BPF_MAP_TYPE_RINGBUF);
    __uint(max_entries, 1 << 19);
} requests SEC(".maps");

static __always_inline volatile struct words *words(void) {
    return bpf_map_lookup_elem(&shared, &(u32){0});
}

static __always_inline bool request_commit(u32 process) {
    return bpf_ringbuf_output(&requests, &process, sizeof process, 0) == 0;
}

// Returns the new value. Unlike a plain addition, it precedes all later reads on every processor.
static __always_inline u64 count(volatile u64 *counter) {
    u64 before = __sync_fetch_and_add(counter, 1);
    asm volatile("" : : "r"(before) : "memory");
    return before + 1;
}

#include "exits.c"
#include "packets.c"
#include "pages.c"
