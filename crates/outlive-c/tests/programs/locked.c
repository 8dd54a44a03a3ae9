/* A standby that locks its memory, as mlockall() does, still sees later commits. */
#include <assert.h>
#include <outlive.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

/* Without arguments: adds one to a number, and prints its address. With that address: stands by
 * while another process does so, and prints the number. */
int main(int argc, char **argv) {
    outlive_heap_options options = {.struct_size = sizeof options, .size = 1 << 20};
    outlive_session *session;
    outlive_heap *heap;
    void *number;
    assert(!outlive_connect(NULL, &session) && !outlive_heap_open(session, "h", &options, &heap));
    if (argc > 1) {
        /* Sanitizers ignore mlock(). */
        if (syscall(SYS_mlock, strtoul(argv[1], NULL, 16), 1ul) != 0) perror("SKIPPED: mlock");
        assert(!system("./program > /dev/null"));
    }
    assert(!outlive_heap_own(heap, OUTLIVE_FOREVER));
    assert(!outlive_heap_root(heap, "number", sizeof(int), &number, NULL));
    argc > 1 ? printf("%d", *(int *)number) : printf("%p", number);
    ++*(int *)number;
    return outlive_heap_commit(heap, NULL) || outlive_heap_close(heap);
}
