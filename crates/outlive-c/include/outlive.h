/* Outlive for C: state and memory that outlive their process.
 *
 * - A call returns 0 or one of the codes below. outlive_error() then has the message.
 *   A failed allocation outside the heap, as of a commit's buffer, aborts the process.
 * - Threads may share a handle, until one of them closes it. A close frees the handle even if it
 *   fails, and accepts NULL. In a forked child, the parent's handles return OUTLIVE_USAGE.
 * - Options may be NULL, and a field that is 0 has its default. Set struct_size, so that options
 *   can grow:  outlive_options options = {.struct_size = sizeof options, .size = 1 << 20};
 * - `sequence`, `receipt` and `is_new` may be NULL. Texts are UTF-8.
 * - Calls start threads. To use sigwait or signalfd, block the signals before the first call.
 * - Calls need 128 KiB of stack. Do not pthread_cancel a thread in a call: that aborts the process.
 * - exit() waits for the commits that the program has not waited for. If one fails, or makes no
 *   progress for 10 s, the exit code is 1. _exit() and a fatal signal skip this wait.
 * - Warnings go to standard error. OUTLIVE_LOG=off, info or debug changes that.
 */
#ifndef OUTLIVE_H
#define OUTLIVE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/uio.h>

#ifdef __cplusplus
extern "C" {
#endif

/* The exit codes of the `outlive` command. */
enum {
    OUTLIVE_FAILURE = 1,
    OUTLIVE_USAGE = 2, /* also: the heap has another layout number, or a root another type */
    OUTLIVE_NO_SUCH_REGION = 3,
    OUTLIVE_EXISTS = 4,   /* the region holds something else than a heap */
    OUTLIVE_FULL = 5,     /* the journal or the heap is full, or the set is too large */
    OUTLIVE_NO_SPACE = 6, /* the unit is full */
    OUTLIVE_OWNED = 7,    /* another owner is alive, or was faster */
    OUTLIVE_FENCED = 8,   /* another process has taken over: stop serving */
    OUTLIVE_NO_ACCESS = 9,
    OUTLIVE_UNREACHABLE = 10,
    OUTLIVE_CORRUPT = 11,
    OUTLIVE_MEDIA_FAILED = 12,
    OUTLIVE_FOUND = 13,     /* a heap's check has findings, or its guard refuses a commit */
    OUTLIVE_STOPPED = 19,   /* `outlive stop` has ended the heap: exit, and stay down */
    OUTLIVE_TIMED_OUT = 124 /* as of timeout(1); the commit goes on, so wait again */
};

/* As a timeout. */
enum { OUTLIVE_FOREVER = -1 };

/* Levels. A placed commit survives its process, a persistent one also a power loss at the unit.
 * Placed snapshots overwrite older ones before they are flushed, so that loss may then cost all. */
enum { OUTLIVE_PLACED = 1, OUTLIVE_PERSISTENT = 2 };

typedef struct outlive_session outlive_session;
typedef struct outlive_primary outlive_primary;
typedef struct outlive_backup outlive_backup;
typedef struct outlive_heap outlive_heap;
typedef struct outlive_group outlive_group;

/* Proves that the set with this sequence, and each one before it, is committed. */
typedef struct outlive_receipt {
    uint64_t sequence, generation, bytes;
    uint32_t level, copies;
} outlive_receipt;

/* The message of this thread's last failure, valid until its next one. */
const char *outlive_error(void);

/* `context` is the path of a context file. NULL: OUTLIVE_CONTEXT, or that of `outlive serve`. */
int outlive_connect(const char *context, outlive_session **session);
/* Other handles stay valid. */
int outlive_session_close(outlive_session *session);

/* Plain regions hold a snapshot and the updates after it, in the program's own format. */

typedef struct outlive_options {
    size_t struct_size;
    uint64_t size;             /* creates a missing region; a snapshot may take a quarter */
    const char *owner;         /* names a service, whose absence `outlive status` reports */
    uint32_t level;            /* default: the strongest that the unit offers */
    uint32_t copies;           /* of a new region; default: 2 on three hosts, else 1 */
    uint32_t suspect_after_ms; /* a backup suspects an owner that is silent so long; default 500 */
    uint32_t retry_for_ms;     /* an owner reconnects for so long, then ends; default 10,000.
                                * Noticing a silent unit takes up to 15 s more. */
} outlive_options;

/* Becomes the owner. OUTLIVE_OWNED if another one is alive. */
int outlive_open(outlive_session *session, const char *name, const outlive_options *options,
                 outlive_primary **primary);
/* Replaces the state with the concatenated parts, empties the journal, and waits. */
int outlive_save(outlive_primary *primary, const struct iovec *parts, size_t count,
                 outlive_receipt *receipt);
/* Copies an update, and does not wait. After OUTLIVE_FULL, save instead: the journal is full, or
 * the region is damaged. Only appends look for reported damage, every 10 s, and a later one says
 * so. Without a mirror, updates behind damage are lost unless a save follows. */
int outlive_append(outlive_primary *primary, const void *bytes, size_t size, uint64_t *sequence);
/* Waits until this update is committed. After an error, the region may or may not hold it. */
int outlive_wait(outlive_primary *primary, uint64_t sequence, int timeout_ms,
                 outlive_receipt *receipt);
/* Confirms that no other process has taken over, as a reply to a read needs. */
int outlive_confirm(outlive_primary *primary);
/* Waits for all updates, and gives up the region. */
int outlive_primary_close(outlive_primary *primary);

/* A snapshot replaces the state, an update changes it, and a clear empties it. */
enum { OUTLIVE_SNAPSHOT = 1, OUTLIVE_UPDATE = 2, OUTLIVE_CLEAR = 3 };

typedef struct outlive_set {
    const void *bytes; /* valid during the callback */
    size_t size;
    uint64_t sequence, generation;
    uint32_t kind;
} outlive_set;

/* Gets each set in order. A snapshot replaces the state, and may be older than the last update:
 * the updates after it then come again. A result other than 0 becomes that of the call, and ends a
 * backup. The callback must not throw, jump out, or use the backup. */
typedef int outlive_on_set(void *user, const outlive_set *set);

/* Reads the present state. Its owner does not notice that. If it saves faster than this reads,
 * this and outlive_follow fail after 16 attempts, whatever the timeout. */
int outlive_load(outlive_session *session, const char *name, outlive_on_set *on_set, void *user);
/* Opens a backup, which can take over without the manager. */
int outlive_stand_by(outlive_session *session, const char *name, const outlive_options *options,
                     outlive_backup **backup);
/* Delivers the state and then new sets, until the timeout or until the region needs an owner.
 * It waits through an outage, and ends with OUTLIVE_UNREACHABLE if that outlasts the timeout: call
 * it again then. A read that has begun may outlast the timeout. It polls every 10 ms, and down
 * to every 100 ms while there are few sets. */
int outlive_follow(outlive_backup *backup, int timeout_ms, outlive_on_set *on_set, void *user,
                   bool *needs_owner);
/* Fences the owner, and delivers the remaining sets. After OUTLIVE_OWNED, follow the winner. Rivals
 * with the same host name and process id need an `owner` each, or the loser fences the winner.
 * `must_save`: the region lacks sets that were delivered, so save before appending. */
int outlive_take_over(outlive_backup *backup, outlive_on_set *on_set, void *user,
                      outlive_primary **primary, bool *must_save);
int outlive_backup_close(outlive_backup *backup);

/* A heap is memory at the same address in each of its owners. A commit sends the changed bytes.
 *
 * - It must hold no lock, no descriptor, and no pointer to other memory: malloc's, the stack,
 *   literals, functions or vtables. OUTLIVE_HEAP_CHECKS looks for such pointers.
 * - No thread may write to it during commit, rollback, trim, check or close.
 * - Writes by another process or a GPU need a touch, and a trim loses those of GPUs. A read() needs
 *   none. Nor do io_uring's registered buffers and RDMA, unless you name OUTLIVE_BY_USERFAULTFD.
 * - Do not madvise, mprotect or remap it.
 * - A forked child lacks it, and crashes if it uses a pointer.
 * - `outlive switchover` and `outlive stop` complete the commits that have begun, and give up the
 *   heap. Then commit, confirm and status return OUTLIVE_FENCED or OUTLIVE_STOPPED.
 * - A stray write is committed like any other. `outlive backup` keeps earlier states.
 * - A standby holds the allocated bytes once. An owner holds written pages twice until a trim, and
 *   up to four times during a commit.
 */

/* Finders. The default is userfaultfd, else the page map, else comparing, with a warning. */
enum {
    OUTLIVE_BY_USERFAULTFD = 1, /* Linux 6.7 (arm64: 6.10); open the heap before setuid() */
    OUTLIVE_BY_TOUCH = 2,       /* the program names each change; new blocks count as touched */
    OUTLIVE_BY_COMPARING = 3,   /* each commit reads the whole heap */
    OUTLIVE_BY_PAGEMAP = 4      /* each commit reads the pages written since the last trim */
};

enum {
    /* Checks at each commit, as OUTLIVE_HEAP_CHECK=1 does. A missed change fails the commit with
     * OUTLIVE_FOUND, and the next one includes it. Pointers cause a warning. */
    OUTLIVE_HEAP_CHECKS = 1,
    /* A heap of 128 MiB or more starts the process `outlive-keeper`, so that a standby need not
     * wait while a killed owner's memory is freed. It shares this process's memory and keeps its
     * present rights, so do without it before setuid() or exec, and under Valgrind. */
    OUTLIVE_HEAP_NO_KEEPER = 2,
    /* In C++, roots and commits may have objects that allocate outside the heap. */
    OUTLIVE_HEAP_NO_GUARD = 4
};

enum { OUTLIVE_HEAP_LOCAL_SIZE = 65536 };

/* A root and its type. The heap remembers the type, and refuses a program with another one. */
typedef struct outlive_root {
    const char *name;
    size_t size;
    size_t parts[16]; /* sizeof, alignof and offsetof of what the root holds or points to */
    /* Only outlive.hpp and outlive.f90 set the rest. */
    const char *language, *type_name, *form, *caveat;
    const void *guarded_resource;
    const char *flaw;
    size_t name_length; /* ignored */
} outlive_root;

typedef struct outlive_heap_options {
    size_t struct_size;
    size_t size;       /* creates a missing heap, in a region about 2.5 times as large, or grows it */
    uint64_t layout;   /* version of the program's data structures; another one is refused */
    uintptr_t address; /* a multiple of 64 KiB; default: chosen once, by the heap's name */
    const char *owner; /* this and the next four as in outlive_options */
    uint32_t level;
    uint32_t copies;
    uint32_t suspect_after_ms; /* default 3,000 */
    uint32_t retry_for_ms;     /* default: no limit, or 10,000 for a heap that 0.1.0 created */
    uint32_t finder;
    uint32_t flags;
    /* The heap grows up to this size when a block does not fit. Default: while its units have room,
     * but not for a block that is more than four times as large as the heap. A heap that release
     * 0.1.0 created grows in use only if this is set. */
    size_t max_size;
    /* Other layout numbers that are accepted, because outlive_heap_migrate can convert them. */
    const uint64_t *migrates_from;
    size_t migrates_from_count;
    /* The roots that the program will ask for. Open or own refuse another type before the fence. */
    const outlive_root *roots;
    size_t root_count;
} outlive_heap_options;

typedef struct outlive_heap_info {
    size_t size, used; /* bytes of the heap now, and of its allocated blocks */
    int32_t standbys;  /* processes that follow it; -1 while no manager says */
    bool is_full;      /* an allocation was refused, and not as much was freed since */
    bool is_paused;    /* an operator has turned takeovers off */
    bool is_connected; /* commits wait while this is false */
} outlive_heap_info;

/* Loads the heap. Damage may show only in outlive_heap_own. Its owner does not notice that. */
int outlive_heap_open(outlive_session *session, const char *name,
                      const outlive_heap_options *options, outlive_heap **heap);
/* Follows the owner until it fails or closes the heap, and takes over. All later calls need this.
 * After the timeout: OUTLIVE_OWNED, or OUTLIVE_UNREACHABLE in an outage; call again to go on. A
 * load, or an outage, can delay the return. It succeeds only once for a handle.
 * It does not take over during `outlive pause`, and returns OUTLIVE_STOPPED after a stop. */
int outlive_heap_own(outlive_heap *heap, int timeout_ms);
/* Finds the block with this name, or creates it filled with zeroes. It is aligned to 64 bytes,
 * and keeps its size. Only a migration frees it. */
int outlive_heap_root(outlive_heap *heap, const char *name, size_t size, void **root, bool *is_new);
/* The same, for a root whose type is not among the options. */
int outlive_heap_typed_root(outlive_heap *heap, const outlive_root *wanted, void **root,
                            bool *is_new);
/* NULL after a failure. An alignment of 0 is malloc's. The block is not zeroed. If it does not fit,
 * the call waits while the heap grows. No block moves. */
void *outlive_heap_alloc(outlive_heap *heap, size_t size, size_t alignment);
int outlive_heap_free(outlive_heap *heap, void *block);
/* Memory at a fixed address that is never saved, and is zero for each new owner. The heap may point
 * to it, for example to a table of functions. outlive.hpp uses the last 64 bytes. */
void *outlive_heap_local(outlive_heap *heap);
/* Tells the next commit that these bytes may have changed. */
int outlive_heap_touch(outlive_heap *heap, const void *bytes, size_t size);
/* Begins to commit all changes atomically. The program may write again when this returns. It waits
 * only if the journal is full, or if the changes exceed half of it (a quarter of the heap). They
 * then become a snapshot, which standbys must load. An error ends the heap, and a standby takes
 * over, except after OUTLIVE_FOUND, before a migration, or if a check finds a damaged allocator. */
int outlive_heap_commit(outlive_heap *heap, uint64_t *sequence);
/* As outlive_wait. Reply to a client only after this. It waits while fewer mirrors are in sync than
 * the region's --min-copies. */
int outlive_heap_wait(outlive_heap *heap, uint64_t sequence, int timeout_ms,
                      outlive_receipt *receipt);
/* As outlive_confirm. */
int outlive_heap_confirm(outlive_heap *heap);
/* Asks no server. It fails once this process has lost the heap, so an idle owner can poll it. */
int outlive_heap_status(outlive_heap *heap, outlive_heap_info *info);
/* Undoes all changes and allocations since the last commit. Refused if that would remove a root. */
int outlive_heap_rollback(outlive_heap *heap);
/* Frees the second copies of written pages. Refused while there are uncommitted changes, or while
 * the process has memory pinned for io_uring or RDMA. */
int outlive_heap_trim(outlive_heap *heap);
/* Reads the whole heap. OUTLIVE_FOUND names missed changes, and pointers that lead outside.
 * Numbers, padding and freed blocks can look like such pointers, and unaligned or tagged ones are
 * not found. Damage to the allocator, as by a write after free, is an error. */
int outlive_heap_check(outlive_heap *heap);
/* Converts the data from this layout. It must not commit, throw or jump out. A result other than 0
 * becomes that of the migration. */
typedef int outlive_convert(void *user, outlive_heap *heap, uint64_t layout);
/* Call this directly after outlive_heap_own. If the heap has a layout of `migrates_from`, it calls
 * `convert`. The next commit or confirm stores the result with the program's layout. Until then the
 * old build can own the heap again. A rollback keeps the result. An error ends the heap. */
int outlive_heap_migrate(outlive_heap *heap, outlive_convert *convert, void *user);
/* In a conversion: finds a root and frees its name. Its block is freed when `convert` returns. */
int outlive_heap_take_root(outlive_heap *heap, const outlive_root *wanted, void **root);
/* Changes the layout number with the next commit, and forgets the roots' types. Prefer migrate. */
int outlive_heap_set_layout(outlive_heap *heap, uint64_t layout);
/* Waits for all commits, unmaps the heap, and lets a standby take over. Does not commit.
 * In an outage it gives up after retry_for_ms, by default 10,000. */
int outlive_heap_close(outlive_heap *heap);
/* As close, for a program that has failed: `outlive status` reports a service without an owner. */
int outlive_heap_abandon(outlive_heap *heap);

/* A group commits the states of a job's ranks as one step, so that all resume at the same one.
 * Each rank saves either a shard in its own format, or one heap.
 *
 * - Join, save and commit are collective: all ranks call them. If one rank fails, all do.
 * - After any failure or kill, the group holds the new step or the one before it, whole.
 * - Its regions are NAME, and NAME.RANK for each rank with five times the size of its shard.
 */

/* As MPI_Allgather: sends `size` bytes to all ranks, and puts theirs into `all`, in the order of
 * the ranks. It runs on the thread of a collective call. 0 means success. */
typedef int outlive_all_gather(void *user, const void *own, void *all, size_t size);

/* The processes of a job. outlive_mpi.h makes this from a communicator. */
typedef struct outlive_peers {
    int rank, ranks;
    outlive_all_gather *all_gather;
    void *user;
} outlive_peers;

/* The program can resume what another number of ranks has saved, with outlive_group_read. */
enum { OUTLIVE_GROUP_RESHARDS = 1 };

typedef struct outlive_group_options {
    size_t struct_size;
    uint32_t copies, min_copies; /* of new regions, as for `outlive region create` */
    uint32_t retry_for_ms;       /* an outage of this length fails a commit; default: no limit */
    uint32_t flags;
} outlive_group_options;

/* The last commit. Both are 0 if there was none. */
typedef struct outlive_group_info {
    uint64_t step;
    int saved_ranks;
} outlive_group_info;

/* Makes this job the group's, and fences all ranks of the former one. Another number of ranks is
 * refused before that. If `session` is NULL, it connects as outlive_connect(NULL) does. */
int outlive_group_join(outlive_session *session, const char *name, outlive_peers peers,
                       const outlive_group_options *options, outlive_group **group);
/* Asks no server. */
int outlive_group_status(outlive_group *group, outlive_group_info *info);
/* Saves the concatenated parts as this rank's shard, and waits until those of all ranks are
 * committed. The ranks must name the same step. */
int outlive_group_save(outlive_group *group, uint64_t step, const struct iovec *parts,
                       size_t count);
/* Fills the parts with this rank's shard. They must not overlap, and must have its size in all. */
int outlive_group_load(outlive_group *group, const struct iovec *parts, size_t count);
/* The size of any rank's shard in the last commit, and a range of it. */
int outlive_group_size(outlive_group *group, int rank, uint64_t *size);
int outlive_group_read(outlive_group *group, int rank, uint64_t offset, void *bytes, size_t size);
/* As outlive_group_join, and maps this rank's heap as of the last commit, or an empty one. Another
 * layout or type is refused before the fence. The heap needs no outlive_heap_own, and has no
 * standbys, owner, level, copies or retry_for_ms. Its default finder is comparing, which also sees
 * what MPI writes. */
int outlive_group_join_heap(outlive_session *session, const char *name, outlive_peers peers,
                            const outlive_group_options *options,
                            const outlive_heap_options *heap_options, outlive_group **group,
                            outlive_heap **heap);
/* As outlive_group_save, for that heap. It replaces outlive_heap_commit and outlive_heap_wait.
 * An error ends the heap. */
int outlive_group_commit(outlive_group *group, uint64_t step, outlive_heap *heap);
/* Gives up this rank's regions. A heap stays mapped until it is closed. */
int outlive_group_close(outlive_group *group);

#ifdef __cplusplus
}
#endif
#endif
