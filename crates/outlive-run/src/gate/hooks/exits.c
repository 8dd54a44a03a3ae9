// Finds the descriptors by which the service could send past the gate. It knows the harmless kinds,
// and any other socket or device is an exit.

// `Kind` in `mod.rs` has the same values.
enum kind { HARMLESS, FOREIGN_SOCKET, UNCOVERED_NETWORK, UNIX_PEER, UNIX_DATAGRAM, OTHER_SOCKET, DEVICE, RING, NARROW };

// `Exit` in `mod.rs` has the same fields.
struct exit {
    u64 inode;
    u32 process, descriptor, kind, detail, name_bytes;
    char name[108];
};

// The cgroups and network namespaces that the gate's tables cover.
MAP(cgroups, HASH, u64, u8, 8192, 0);
MAP(networks, HASH, u64, u8, 1024, 0);

// The supervisor fills these three with the known cases. `known.rs` explains them.
enum call { MAY_RETURN_DESCRIPTOR, IS_QUIET, CONNECTS };
MAP(calls, ARRAY, u32, u32, 512, 0);
MAP(harmless_majors, HASH, u64, u8, 64, 0);
struct address { u32 bits; char name[108]; };
MAP(harmless_peers, LPM_TRIE, struct address, u8, 64, BPF_F_NO_PREALLOC);

// Processes that get descriptors in ways that `note_call` does not see, with the kind of that way.
struct process { u64 id, start; };
MAP(unwatched, LRU_HASH, struct process, u32, 4096, 0);

// The parents of stopped processes. `su` and `sudo` stop themselves when their child stops.
MAP(parents, LRU_HASH, struct process, u8, 256, 0);

enum { DEEPEST_CGROUP = 16 };
// The generic protocol of netlink, and those for routes, sockets, SELinux, audit, netfilter and
// devices.
#define KERNELS_NETLINK (1 << 0 | 1 << 4 | 1 << 7 | 1 << 9 | 1 << 12 | 1 << 15 | 1 << 16)
// The operations of io_uring that only use the descriptors which a process has.
#define BITS(first, last) ((2ULL << (last)) - (1ULL << (first)))
#define PLAIN_OPERATIONS (BITS(0, 12) | BITS(14, 15) | BITS(17, 17) | BITS(19, 19) | BITS(21, 27) | BITS(29, 39))

static __noinline bool is_covered(struct cgroup *cgroup) {
    for (int level = 0; cgroup && level < DEEPEST_CGROUP; level++) {
        u64 id = BPF_CORE_READ(cgroup, kn, id);
        if (bpf_map_lookup_elem(&cgroups, &id)) return true;
        // A cgroup begins with its own state.
        cgroup = (void *)BPF_CORE_READ(cgroup, self.parent);
    }
    return false;
}

static __always_inline bool is_services(struct task_struct *task) {
    return is_covered(BPF_CORE_READ(task, cgroups, dfl_cgrp));
}

// The same for the running thread. Other processes pay for it too, so it reads no memory.
static __always_inline bool is_service_running(void) {
    u64 own = bpf_get_current_cgroup_id(), id = own;
    for (int level = 1; id && level <= DEEPEST_CGROUP; level++) {
        if (bpf_map_lookup_elem(&cgroups, &id)) return true;
        id = bpf_get_current_ancestor_cgroup_id(level);
        if (id == own) break;
    }
    return false;
}

static __always_inline struct process process_of(struct task_struct *task) {
    return (struct process){BPF_CORE_READ(task, tgid), BPF_CORE_READ(task, group_leader, start_time)};
}

// The id of a process as the supervisor sees it.
static __always_inline u32 number_of(volatile struct words *gate, struct task_struct *task) {
    struct pid *pid = BPF_CORE_READ(task, signal, pids[PIDTYPE_TGID]);
    struct upid *number = (void *)&pid->numbers + gate->pid_level * bpf_core_type_size(struct upid);
    return BPF_CORE_READ(number, nr);
}

// Whether the process that has listened, or has made a pair of sockets, is the service's.
static __always_inline bool is_services_peer(struct pid *peer) {
    void *link = BPF_CORE_READ(peer, tasks[PIDTYPE_TGID].first);
    u32 offset = bpf_core_field_offset(struct task_struct, pid_links[PIDTYPE_TGID]);
    return link && is_services(link - offset);
}

static __always_inline void read_name(struct unix_address *address, struct exit *exit) {
    u32 bytes = BPF_CORE_READ(address, len) - sizeof(u16);
    if (bytes > sizeof exit->name) return;
    exit->name_bytes = bytes;
    bpf_probe_read_kernel(exit->name, bytes, (void *)&address->name + sizeof(u16));
}

static __always_inline enum kind judge_unix(volatile struct words *gate, struct sock *socket, struct exit *exit) {
    struct sock *peer = BPF_CORE_READ((struct unix_sock *)socket, peer);
    struct unix_address *own = BPF_CORE_READ((struct unix_sock *)socket, addr);
    struct unix_address *theirs = BPF_CORE_READ((struct unix_sock *)peer, addr);
    bool is_datagram = BPF_CORE_READ(socket, sk_type) == SOCK_DGRAM;
    if (!peer && !is_datagram) return HARMLESS;
    struct pid *maker = BPF_CORE_READ(socket, sk_peer_pid);
    if (peer && (u64)maker == gate->supervisor) return HARMLESS;
    // The kernel creates the listener's end of a stream in the client's cgroup.
    bool is_made_inside = peer && is_covered(BPF_CORE_READ(peer, sk_cgrp_data.cgroup));
    if (is_made_inside && (is_datagram || !theirs || is_services_peer(maker))) return HARMLESS;
    // Nothing can be sent once the peer has closed its end.
    if (!is_datagram && BPF_CORE_READ(socket, sk_shutdown) == 3) return HARMLESS;
    if (theirs) {
        read_name(theirs, exit);
        // The length and the name are laid out as the key of the map.
        u32 bytes = exit->name_bytes;
        exit->name_bytes *= 8;
        bool is_known = bpf_map_lookup_elem(&harmless_peers, &exit->name_bytes);
        exit->name_bytes = bytes;
        if (is_known) return HARMLESS;
    } else if (own) {
        read_name(own, exit);
    }
    return peer ? UNIX_PEER : UNIX_DATAGRAM;
}

static __always_inline enum kind judge_socket(volatile struct words *gate, struct sock *socket, struct exit *exit) {
    u16 family = BPF_CORE_READ(socket, __sk_common.skc_family), protocol = BPF_CORE_READ(socket, sk_protocol);
    exit->detail = family << 16 | protocol;
    switch (family) {
    case AF_UNIX:
        return judge_unix(gate, socket, exit);
    case AF_NETLINK:
        return protocol < 32 && KERNELS_NETLINK >> protocol & 1 ? HARMLESS : OTHER_SOCKET;
    case AF_ALG:
        return HARMLESS;
    case AF_INET:
    case AF_INET6:
        break;
    default:
        return OTHER_SOCKET;
    }
    switch (protocol) {
    case IPPROTO_TCP:
    case IPPROTO_UDP:
    case IPPROTO_MPTCP:
    case IPPROTO_ICMP:
    case IPPROTO_ICMPV6:
        break;
    default:
        return OTHER_SOCKET;
    }
    if (!is_covered(BPF_CORE_READ(socket, sk_cgrp_data.cgroup))) return FOREIGN_SOCKET;
    u64 network = BPF_CORE_READ(socket, __sk_common.skc_net.net, ns.inum);
    return bpf_map_lookup_elem(&networks, &network) ? HARMLESS : UNCOVERED_NETWORK;
}

static __always_inline bool is_ring(struct file *file) {
    u64 name = 0;
    bpf_probe_read_kernel(&name, sizeof name, BPF_CORE_READ(file, f_path.dentry, d_name.name));
    return name == *(u64 *)"[io_urin";
}

static __noinline enum kind judge(volatile struct words *gate, struct file *file, struct exit *exit) {
    struct inode *inode = BPF_CORE_READ(file, f_inode);
    u16 type = BPF_CORE_READ(inode, i_mode) & S_IFMT;
    if (type != S_IFSOCK && type != S_IFCHR) {
        bool may_be_ring = !gate->watches_rings && BPF_CORE_READ(inode, i_sb, s_magic) == ANON_INODE_FS_MAGIC;
        return may_be_ring && is_ring(file) ? RING : HARMLESS;
    }
    exit->inode = BPF_CORE_READ(inode, i_ino);
    bool is_output = (u64)inode == gate->outputs[0] || (u64)inode == gate->outputs[1];
    if (is_output || BPF_CORE_READ(file, f_mode) & FMODE_PATH) return HARMLESS;
    if (type == S_IFSOCK) {
        struct socket *socket = BPF_CORE_READ(file, private_data);
        return judge_socket(gate, BPF_CORE_READ(socket, sk), exit);
    }
    exit->detail = BPF_CORE_READ(inode, i_rdev);
    return bpf_map_lookup_elem(&harmless_majors, &(u64){exit->detail >> MINOR_BITS}) ? HARMLESS : DEVICE;
}

static __always_inline struct file *file_of(struct task_struct *task, u64 descriptor) {
    struct fdtable *table = BPF_CORE_READ(task, files, fdt);
    struct file *file = 0;
    if (descriptor < BPF_CORE_READ(table, max_fds)) {
        bpf_probe_read_kernel(&file, sizeof file, BPF_CORE_READ(table, fd) + descriptor);
    }
    return file;
}

// Lists the exits of the service. The supervisor is the reader, and so introduces itself.
SEC("iter/task_file")
int list_exits(struct bpf_iter__task_file *next) {
    volatile struct words *gate = words();
    struct task_struct *task = next->task;
    struct file *file = next->file;
    if (!gate) return 0;
    if (!gate->supervisor) {
        struct task_struct *reader = (void *)bpf_get_current_task();
        struct pid *pid = BPF_CORE_READ(reader, signal, pids[PIDTYPE_TGID]);
        gate->pid_level = BPF_CORE_READ(pid, level);
        struct file *output = file_of(reader, 1), *errors = file_of(reader, 2);
        gate->outputs[0] = (u64)BPF_CORE_READ(output, f_inode);
        gate->outputs[1] = (u64)BPF_CORE_READ(errors, f_inode);
        gate->supervisor = (u64)pid;
    }
    if (!task || !file || !is_services(task)) return 0;
    struct exit exit = {.descriptor = next->fd};
    struct process process = process_of(task);
    u32 *way = bpf_map_lookup_elem(&unwatched, &process);
    exit.kind = way ? *way : judge(gate, file, &exit);
    if (exit.kind == HARMLESS) return 0;
    exit.process = number_of(gate, task);
    bpf_seq_write(next->meta->seq, &exit, sizeof exit);
    return 0;
}

// Has the supervisor continue this process after the next commit.
static __always_inline void continue_later(volatile struct words *gate, struct task_struct *task) {
    struct process parent = process_of(BPF_CORE_READ(task, group_leader, real_parent));
    bpf_map_update_elem(&parents, &parent, &(u8){1}, BPF_ANY);
    if (!request_commit(number_of(gate, task))) bpf_send_signal(SIGKILL);
}

// Makes all further changes wait, and stops this process until the earlier ones are committed.
static __always_inline void alert(volatile struct words *gate, struct task_struct *task) {
    count(&gate->alerts);
    if (!gate->is_armed || gate->committed == gate->changes) return;
    // A shell would take the stop of its job for the user's wish.
    struct signal_struct *group = BPF_CORE_READ(task, signal);
    bool leads_session = BPF_CORE_READ(group, pids[PIDTYPE_PGID]) == BPF_CORE_READ(group, pids[PIDTYPE_SID]);
    if (BPF_CORE_READ(group, tty) && !leads_session) return;
    if (bpf_send_signal_thread(SIGSTOP) == 0) continue_later(gate, task);
}

static __always_inline void note_unwatched(volatile struct words *gate, struct task_struct *task, u32 kind) {
    struct process process = process_of(task);
    if (bpf_map_lookup_elem(&unwatched, &process)) return;
    bpf_map_update_elem(&unwatched, &process, &kind, BPF_ANY);
    alert(gate, task);
}

// Takes each result of a system call for a descriptor, so it needs no list of those that make one.
SEC("raw_tp/sys_exit")
int note_call(struct bpf_raw_tracepoint_args *call) {
    struct pt_regs___x86 *x86 = (void *)call->args[0];
    struct pt_regs___arm64 *arm = (void *)call->args[0];
    bool is_x86 = bpf_core_field_exists(x86->orig_ax);
    long result = call->args[1];
    if (result < 0) return 0;
    u32 number = is_x86 ? BPF_CORE_READ(x86, orig_ax) : BPF_CORE_READ(arm, syscallno);
    // A program of 32 bits has other numbers for its calls.
    bool is_narrow = is_x86 ? (u16)BPF_CORE_READ(x86, cs) != 0x33 : BPF_CORE_READ(arm, pstate) & 0x10;
    u32 *known = bpf_map_lookup_elem(&calls, &number);
    enum call kind = known ? *known : MAY_RETURN_DESCRIPTOR;
    if (kind == IS_QUIET && !is_narrow) return 0;

    struct task_struct *task = (void *)bpf_get_current_task();
    volatile struct words *gate = words();
    if (!gate || !is_service_running()) return 0;
    if (is_narrow) {
        note_unwatched(gate, task, NARROW);
        return 0;
    }
    if (kind == CONNECTS) result = (u32)(is_x86 ? BPF_CORE_READ(x86, di) : BPF_CORE_READ(arm, orig_x0));
    struct file *file = file_of(task, result);
    struct exit exit = {};
    enum kind found = file ? judge(gate, file, &exit) : HARMLESS;
    if (found == UNIX_PEER && exit.name_bytes) count(&gate->named_exits);
    if (found != HARMLESS) alert(gate, task);
    return 0;
}

SEC("raw_tp/io_uring_submit_req")
int note_submission(struct bpf_raw_tracepoint_args *call) {
    u8 operation = BPF_CORE_READ((struct io_kiocb *)call->args[0], opcode);
    if (operation < 64 && PLAIN_OPERATIONS >> operation & 1) return 0;
    struct task_struct *task = (void *)bpf_get_current_task();
    volatile struct words *gate = words();
    if (gate && is_service_running()) note_unwatched(gate, task, RING);
    return 0;
}

// A process that joins the service brings its descriptors. It knows of no earlier change.
SEC("raw_tp/cgroup_attach_task")
int note_move(struct bpf_raw_tracepoint_args *call) {
    volatile struct words *gate = words();
    if (gate && is_covered((void *)call->args[0])) count(&gate->alerts);
    return 0;
}

// The same for one that a manager creates in the service's cgroup.
SEC("raw_tp/sched_process_fork")
int note_fork(struct bpf_raw_tracepoint_args *call) {
    volatile struct words *gate = words();
    if (gate && is_services((void *)call->args[1]) && !is_services((void *)call->args[0])) count(&gate->alerts);
    return 0;
}

// Continues a parent that has followed its child's stop.
SEC("raw_tp/signal_generate")
int note_signal(struct bpf_raw_tracepoint_args *call) {
    int signal = call->args[0];
    struct task_struct *task = (void *)bpf_get_current_task(), *target = (void *)call->args[2];
    volatile struct words *gate = words();
    if (!gate || (signal != SIGSTOP && signal != SIGTSTP)) return 0;
    struct process process = process_of(task);
    if (BPF_CORE_READ(target, tgid) != process.id || !is_service_running()) return 0;
    if (bpf_map_delete_elem(&parents, &process) == 0) continue_later(gate, task);
    return 0;
}
