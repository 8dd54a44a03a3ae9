/* Extends a list beyond the heap's first size, and prints its length and the last refusal. */
#include <assert.h>
#include <outlive.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

struct node {
    struct node *next;
    char bytes[100000];
};

int main(int argc, char **argv) {
    outlive_heap_options options = {.struct_size = sizeof options, .size = 1 << 20, .max_size = 3 << 20};
    if (argc > 2 && !strcmp(argv[2], "unlimited")) options.max_size = 0;
    outlive_session *session;
    outlive_heap *heap;
    outlive_heap_info info;
    void *root;
    assert(!outlive_connect(NULL, &session) && !outlive_heap_open(session, "h", &options, &heap));
    assert(!outlive_heap_own(heap, OUTLIVE_FOREVER));
    assert(!outlive_heap_root(heap, "list", sizeof(struct node *), &root, NULL));
    struct node **first = root, *node;
    int length = 0;
    for (node = *first; node; node = node->next) length++;
    for (; length < atoi(argv[1]) && (node = outlive_heap_alloc(heap, sizeof *node, 0)); length++) {
        node->next = *first;
        *first = node;
        assert(!outlive_heap_commit(heap, NULL));
    }
    assert(!outlive_heap_status(heap, &info) && info.used / sizeof *node == (size_t)length);
    printf("%d %s", length, info.is_full ? outlive_error() : "fits");
    return outlive_heap_close(heap);
}
