/* Each mistake of a caller gets its code and a message. */
#include <err.h>
#include <errno.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <outlive.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#define EXPECT(wanted, call) \
    if ((call) != (wanted)) errx(1, "line %d: %s", __LINE__, outlive_error())

static outlive_session *session;

static int refuse(void *user, const outlive_set *set) { return *(uint32_t *)user = set->kind, 77; }

static int note(void *user, const outlive_set *set) { return *(uint32_t *)user = set->kind, 0; }

static void regions(void) {
    struct {
        outlive_options known;
        uint64_t later;
    } options = {{.size = 1 << 20}, 1};
    outlive_primary *primary, *second;
    EXPECT(OUTLIVE_USAGE, outlive_open(NULL, "r", NULL, &primary));
    EXPECT(OUTLIVE_USAGE, outlive_open(session, "\xff", NULL, &primary));
    EXPECT(OUTLIVE_NO_SUCH_REGION, outlive_open(session, "r", NULL, &primary));
    EXPECT(OUTLIVE_USAGE, outlive_open(session, "r", &options.known, &primary));
    options.known.struct_size = sizeof options;
    EXPECT(OUTLIVE_USAGE, outlive_open(session, "r", &options.known, &primary));
    options.later = 0;
    EXPECT(0, outlive_open(session, "r", &options.known, &primary));
    EXPECT(OUTLIVE_OWNED, outlive_open(session, "r", NULL, &second));
    EXPECT(0, outlive_primary_close(second));

    uint64_t first;
    outlive_receipt receipt;
    EXPECT(OUTLIVE_USAGE, outlive_append(primary, NULL, 1, NULL));
    EXPECT(0, outlive_append(primary, "x", 1, &first));
    EXPECT(OUTLIVE_USAGE, outlive_wait(primary, first + 1, 0, NULL));
    while (outlive_append(primary, "x", 1, NULL) == 0) {}
    EXPECT(OUTLIVE_FULL, outlive_append(primary, "x", 1, NULL));
    EXPECT(0, outlive_wait(primary, first, OUTLIVE_FOREVER, &receipt));
    EXPECT(true, receipt.sequence >= first && receipt.bytes == 1 && receipt.copies == 1);

    outlive_backup *backup;
    uint32_t kind;
    bool flag;
    EXPECT(77, outlive_load(session, "r", refuse, &kind));
    EXPECT(OUTLIVE_UPDATE, kind);
    EXPECT(0, outlive_stand_by(session, "r", NULL, &backup));
    EXPECT(0, outlive_follow(backup, 0, note, &kind, &flag));
    EXPECT(0, outlive_save(primary, NULL, 0, NULL));
    EXPECT(77, outlive_take_over(backup, refuse, &kind, &second, &flag));
    EXPECT(OUTLIVE_SNAPSHOT, kind);
    EXPECT(OUTLIVE_USAGE, outlive_follow(backup, 0, refuse, &kind, &flag));
    EXPECT(0, outlive_backup_close(backup));
    EXPECT(OUTLIVE_FENCED, outlive_confirm(primary));
    EXPECT(OUTLIVE_FENCED, outlive_primary_close(primary));
}

static void heaps(void) {
    outlive_heap_options options = {.struct_size = sizeof options, .size = 1 << 20};
    outlive_heap *heap;
    outlive_primary *primary;
    EXPECT(OUTLIVE_EXISTS, outlive_heap_open(session, "r", &options, &heap));
    /* A program whose header lacks max_size may rely on a heap that does not grow. */
    outlive_heap_options shorter = {.struct_size = offsetof(outlive_heap_options, max_size), .size = 1 << 20};
    EXPECT(OUTLIVE_USAGE, outlive_heap_open(session, "h", &shorter, &heap));
    EXPECT(0, outlive_heap_open(session, "h", &options, &heap));
    EXPECT(OUTLIVE_USAGE, outlive_heap_commit(heap, NULL));
    EXPECT(0, outlive_heap_own(heap, OUTLIVE_FOREVER));
    EXPECT(OUTLIVE_USAGE, outlive_heap_own(heap, 0));
    EXPECT(NULL, outlive_heap_alloc(heap, SIZE_MAX, 0));
    EXPECT(NULL, outlive_heap_alloc(heap, 8, 24));
    const char **block = outlive_heap_alloc(heap, 8, 65536);
    EXPECT(0, outlive_heap_commit(heap, NULL));
    *block = "a literal";
    EXPECT(OUTLIVE_FOUND, outlive_heap_check(heap));
    EXPECT(0, outlive_heap_rollback(heap));
    EXPECT(0, outlive_heap_check(heap));

    int status;
    if (fork() == 0) {
        bool is_mapped = msync(block, 1, MS_ASYNC) == 0;
        _exit(is_mapped || outlive_heap_close(heap));
    }
    EXPECT(true, wait(&status) > 0 && status == 0);

    EXPECT(OUTLIVE_USAGE, outlive_heap_free(heap, &status));
    EXPECT(0, outlive_heap_free(heap, block));
    EXPECT(OUTLIVE_CORRUPT, outlive_heap_free(heap, block));
    EXPECT(0, outlive_heap_set_layout(heap, 2));
    EXPECT(0, outlive_heap_commit(heap, NULL));
    EXPECT(0, outlive_heap_close(heap));
    EXPECT(OUTLIVE_USAGE, outlive_heap_open(session, "h", &options, &heap));
    EXPECT(OUTLIVE_USAGE, outlive_open(session, "h", NULL, &primary));
}

/* As under Docker's default profile. */
static void without_userfaultfd(void) {
    struct sock_filter rules[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_userfaultfd, 0, 1),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ERRNO | EPERM),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
    };
    EXPECT(0, prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0));
    if (prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &(struct sock_fprog){4, rules}) != 0) {
        perror("SKIPPED in part: seccomp");
        return;
    }
    outlive_heap_options options = {.struct_size = sizeof options, .layout = 2};
    outlive_heap *heap;
    EXPECT(0, outlive_heap_open(session, "h", &options, &heap));
    EXPECT(0, outlive_heap_close(heap));
    options.finder = OUTLIVE_BY_USERFAULTFD;
    EXPECT(OUTLIVE_FAILURE, outlive_heap_open(session, "h", &options, &heap));
}

int main(void) {
    EXPECT(OUTLIVE_NO_ACCESS, outlive_connect("no such file", &session));
    EXPECT(0, outlive_connect(NULL, &session));
    regions();
    heaps();
    without_userfaultfd();
    return outlive_session_close(session);
}
