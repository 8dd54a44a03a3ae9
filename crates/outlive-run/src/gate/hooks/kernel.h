// The fields of the kernel's structures that the hooks read. The loader finds their offsets in the
// running kernel, and refuses a program that needs a missing one.
#pragma once

#include <linux/bpf.h>
#include <stdbool.h>

#include <bpf/bpf_core_read.h>
#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>

typedef __u8 u8;
typedef __u16 u16;
typedef __u32 u32;
typedef __u64 u64;
typedef __s32 s32;

enum { AF_UNIX = 1, AF_INET = 2, AF_INET6 = 10, AF_NETLINK = 16, AF_ALG = 38 };
enum { SOCK_STREAM = 1, SOCK_DGRAM = 2, SOCK_SEQPACKET = 5 };
enum { IPPROTO_ICMP = 1, IPPROTO_TCP = 6, IPPROTO_UDP = 17, IPPROTO_ICMPV6 = 58, IPPROTO_MPTCP = 262 };
enum { S_IFMT = 0170000, S_IFCHR = 0020000, S_IFSOCK = 0140000 };
enum { SIGKILL = 9, SIGSTOP = 19, SIGTSTP = 20 };
enum { PIDTYPE_TGID = 1, PIDTYPE_PGID = 2, PIDTYPE_SID = 3 };
enum { FMODE_PATH = 0x4000, ANON_INODE_FS_MAGIC = 0x09041934, MINOR_BITS = 20 };

#pragma clang attribute push(__attribute__((preserve_access_index)), apply_to = record)

struct pt_regs___x86 { unsigned long orig_ax, di, cs; };
struct pt_regs___arm64 { s32 syscallno; u64 orig_x0, pstate; };

struct kernfs_node { u64 id; };
struct cgroup_subsys_state { struct cgroup_subsys_state *parent; };
struct cgroup { struct cgroup_subsys_state self; struct kernfs_node *kn; };
struct css_set { struct cgroup *dfl_cgrp; };

struct hlist_node { struct hlist_node *next, **pprev; };
struct hlist_head { struct hlist_node *first; };
struct upid { int nr; void *ns; };
struct pid { unsigned level; struct hlist_head tasks[4]; struct upid numbers[1]; };
struct signal_struct { struct pid *pids[4]; struct tty_struct *tty; };
struct task_struct {
    u32 tgid;
    u64 start_time;
    struct task_struct *group_leader, *real_parent;
    struct hlist_node pid_links[4];
    struct signal_struct *signal;
    struct files_struct *files;
    struct css_set *cgroups;
};

struct super_block { u32 s_dev; unsigned long s_magic; };
struct inode { u16 i_mode; unsigned long i_ino; u32 i_rdev; struct super_block *i_sb; };
struct qstr { const unsigned char *name; };
struct dentry { struct qstr d_name; };
struct path { struct dentry *dentry; };
struct file { unsigned f_mode; struct path f_path; struct inode *f_inode; void *private_data; };
struct fdtable { unsigned max_fds; struct file **fd; };
struct files_struct { struct fdtable *fdt; };

struct ns_common { unsigned inum; };
struct net { struct ns_common ns; };
typedef struct { struct net *net; } possible_net_t;
struct sock_common { u16 skc_family; possible_net_t skc_net; };
// Linux has this pointer since 5.15. Before, `net_cls` replaced it, and no rule knew the sender.
struct sock_cgroup_data { struct cgroup *cgroup; };
struct sock {
    struct sock_common __sk_common;
    u16 sk_type, sk_protocol;
    u8 sk_shutdown;
    struct pid *sk_peer_pid;
    struct sock_cgroup_data sk_cgrp_data;
};
struct socket { struct sock *sk; };
struct tcp_sock { u32 write_seq, snd_una; u64 bytes_acked; };
struct sockaddr_un { u16 sun_family; char sun_path[108]; };
struct unix_address { int len; struct sockaddr_un name[]; };
struct unix_sock { struct unix_address *addr; struct sock *peer; };

struct io_kiocb { u8 opcode; };

struct bpf_iter_meta { struct seq_file *seq; };
struct bpf_iter__task_file {
    struct bpf_iter_meta *meta;
    struct task_struct *task;
    u32 fd;
    struct file *file;
};

#pragma clang attribute pop
