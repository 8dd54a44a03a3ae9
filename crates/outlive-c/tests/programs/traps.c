/* Writes that a heap could miss are committed, or what would lose them is refused. */
#define _GNU_SOURCE
#include <assert.h>
#include <fcntl.h>
#include <linux/io_uring.h>
#include <linux/userfaultfd.h>
#include <outlive.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

enum { PAGE = 4096, PAGES = 16, NOBODY = 65534 };

static outlive_session *session;
static outlive_heap *heap;
static char *pages;
static atomic_bool is_over;

/* Asks the kernel itself, so that a broken finder cannot pass for a missing feature. */
static bool has_userfaultfd(void) {
    enum { USER_MODE_ONLY = 1, WP_ASYNC = 1 << 15 };
    struct uffdio_api api = {.api = UFFD_API, .features = WP_ASYNC};
    int faults = syscall(SYS_userfaultfd, USER_MODE_ONLY);
    bool has = faults >= 0 && ioctl(faults, UFFDIO_API, &api) == 0;
    close(faults);
    if (!has) perror("SKIPPED in part: userfaultfd");
    return has;
}

static void own(const char *name, uint32_t finder, uint32_t flags) {
    outlive_heap_options options = {.struct_size = sizeof options, .size = 1 << 20};
    options.finder = finder, options.flags = flags;
    assert(!outlive_heap_open(session, name, &options, &heap));
    assert(!outlive_heap_own(heap, OUTLIVE_FOREVER));
}

/* The check compares the heap with what was committed. */
static void commit_all(void) { assert(!outlive_heap_commit(heap, NULL) && !outlive_heap_check(heap)); }

static void begin(const char *name, uint32_t finder) {
    own(name, finder, 0);
    assert((pages = outlive_heap_alloc(heap, PAGES * PAGE, PAGE)));
    memset(pages, 0, PAGES * PAGE);
    commit_all();
}

static void *write_on(void *unused) {
    for (unsigned turn = 0; !is_over; turn++) ((volatile char *)pages)[turn % PAGES * PAGE]++;
    return unused;
}

static void writes_during_commits_are_in_the_next_one(void) {
    for (int round = 0; round < 20; round++) {
        pthread_t writer;
        is_over = false;
        assert(!pthread_create(&writer, NULL, write_on, NULL));
        for (int commit = 0; commit < 10; commit++) assert(!outlive_heap_commit(heap, NULL));
        is_over = true;
        assert(!pthread_join(writer, NULL));
        commit_all();
    }
}

static void a_direct_read_is_found(void) {
    int file = open("crate/include/outlive.h", O_RDONLY | O_DIRECT);
    if (file < 0) {
        perror("SKIPPED in part: O_DIRECT");
        return;
    }
    assert(!outlive_heap_trim(heap));
    assert(read(file, pages, PAGE) == PAGE && !memcmp(pages, "/*", 2));
    commit_all();
}

static void a_trim_is_refused_while_pages_are_pinned(void) {
    struct io_uring_params parameters = {0};
    struct iovec buffer = {pages, PAGE};
    int ring = syscall(SYS_io_uring_setup, 1, &parameters);
    if (ring < 0 || syscall(SYS_io_uring_register, ring, IORING_REGISTER_BUFFERS, &buffer, 1)) {
        perror("SKIPPED in part: io_uring");
        return;
    }
    assert(outlive_heap_trim(heap) == OUTLIVE_USAGE && strstr(outlive_error(), "pinned"));
}

/* Commits without changes would let the registered page count as one that nothing writes to. */
static void a_read_into_a_registered_buffer_is_found(const char *name) {
    struct io_uring_params parameters = {0};
    begin(name, 0);
    struct iovec buffer = {pages + PAGE, PAGE};
    int ring = syscall(SYS_io_uring_setup, 1, &parameters), ends[2];
    if (ring < 0 || syscall(SYS_io_uring_register, ring, IORING_REGISTER_BUFFERS, &buffer, 1)) {
        perror("SKIPPED in part: io_uring");
        assert(!outlive_heap_close(heap));
        return;
    }
    for (int commit = 0; commit < 1000; commit++) assert(!outlive_heap_commit(heap, NULL));
    char *queue = mmap(NULL, PAGE, PROT_READ | PROT_WRITE, MAP_SHARED, ring, IORING_OFF_SQ_RING);
    struct io_uring_sqe *entry = mmap(NULL, PAGE, PROT_READ | PROT_WRITE, MAP_SHARED, ring, IORING_OFF_SQES);
    assert(queue != MAP_FAILED && entry != MAP_FAILED && !pipe(ends) && write(ends[1], "ring", 4) == 4);
    *entry = (struct io_uring_sqe){.opcode = IORING_OP_READ_FIXED, .fd = ends[0], .len = 4};
    entry->addr = (uintptr_t)buffer.iov_base;
    *(unsigned *)(queue + parameters.sq_off.tail) = 1;
    assert(syscall(SYS_io_uring_enter, ring, 1, 1, IORING_ENTER_GETEVENTS, NULL, 0) == 1);
    assert(!memcmp(buffer.iov_base, "ring", 4));
    /* The last write is found also if its pin has ended before the commit. */
    assert(!syscall(SYS_io_uring_register, ring, IORING_UNREGISTER_BUFFERS, NULL, 0));
    commit_all();
    assert(!outlive_heap_close(heap));
}

static void a_checked_commit_warns_of_a_pointer(void) {
    void *root;
    own("checked", 0, OUTLIVE_HEAP_CHECKS);
    assert(!outlive_heap_root(heap, "greeting", sizeof(char *), &root, NULL));
    *(const char **)root = "a literal";
    assert(!outlive_heap_commit(heap, NULL) && !outlive_heap_close(heap));
}

static void one_write(const char *name, uint32_t finder) {
    begin(name, finder);
    pages[PAGE] = 1;
    commit_all();
    assert(!outlive_heap_close(heap));
}

/* Enough pages that a commit would free their copies, if no other thread could write. */
enum { MANY_PAGES = 4096 };
static long rounds;

static void *count_in_every_page(void *unused) {
    for (; !is_over; rounds++)
        for (int page = 0; page < MANY_PAGES; page++) ++*(volatile long *)(pages + page * PAGE);
    return unused;
}

static void the_page_map_loses_no_write_during_commits(void) {
    outlive_heap_options options = {.struct_size = sizeof options, .size = 17 << 20};
    options.finder = OUTLIVE_BY_PAGEMAP;
    if (access("/proc/self/pagemap", R_OK)) {
        perror("SKIPPED in part: pagemap");
        return;
    }
    assert(!outlive_heap_open(session, "copies", &options, &heap));
    assert(!outlive_heap_own(heap, OUTLIVE_FOREVER));
    assert((pages = outlive_heap_alloc(heap, MANY_PAGES * PAGE, PAGE)));
    memset(pages, 0, MANY_PAGES * PAGE);
    for (int turn = 0; turn < 5; turn++) {
        pthread_t writer;
        is_over = false;
        assert(!pthread_create(&writer, NULL, count_in_every_page, NULL));
        for (int commit = 0; commit < 4; commit++) assert(!outlive_heap_commit(heap, NULL));
        is_over = true;
        assert(!pthread_join(writer, NULL));
        for (int commit = 0; commit < 2; commit++) assert(!outlive_heap_commit(heap, NULL));
    }
    /* A trim is refused if the heap differs from what was committed. */
    assert(!outlive_heap_trim(heap));
    for (int page = 0; page < MANY_PAGES; page++) assert(*(long *)(pages + page * PAGE) == rounds);
    assert(!outlive_heap_close(heap));
}

int main(void) {
    uint32_t best = has_userfaultfd() ? OUTLIVE_BY_USERFAULTFD : OUTLIVE_BY_COMPARING;
    assert(!outlive_connect(NULL, &session));
    the_page_map_loses_no_write_during_commits();
    a_read_into_a_registered_buffer_is_found("registered");
    begin("h", best);
    writes_during_commits_are_in_the_next_one();
    a_direct_read_is_found();
    a_trim_is_refused_while_pages_are_pinned();
    assert(!outlive_heap_close(heap));
    a_checked_commit_warns_of_a_pointer();
    if (getuid() == 0) {
        /* Linux now refuses the process its own page map, until it may be traced again. */
        assert(!setuid(NOBODY));
        one_write("after-setuid", 0);
        assert(!prctl(PR_SET_DUMPABLE, 1));
        /* Linux reports the buffers of an ordinary user in another way than root's. */
        a_read_into_a_registered_buffer_is_found("registered-after-setuid");
    }
    one_write("ordinary", best);
    return outlive_session_close(session);
}
