/* A linked list in a heap. `words WORD...` adds its arguments, and prints those of all runs. */
#include <err.h>
#include <outlive.h>
#include <stdio.h>
#include <string.h>

struct word {
    struct word *next;
    char text[];
};

static void must(int code) {
    if (code != 0) errx(code, "%s", outlive_error());
}

int main(int argc, char **argv) {
    outlive_heap_options options = {.struct_size = sizeof options, .size = 1 << 20, .layout = 1};
    /* A build with another `struct word` is refused. */
    outlive_root list = {.name = "newest", .size = sizeof(struct word *),
                         .parts = {sizeof(struct word), offsetof(struct word, text)}};
    options.roots = &list, options.root_count = 1;
    outlive_session *session;
    outlive_heap *heap;
    void *root;
    must(outlive_connect(NULL, &session));
    must(outlive_heap_open(session, "words", &options, &heap));
    must(outlive_heap_own(heap, OUTLIVE_FOREVER));
    must(outlive_heap_root(heap, list.name, list.size, &root, NULL));

    struct word **newest = root;
    for (int i = 1; i < argc; i++) {
        struct word *word = outlive_heap_alloc(heap, sizeof *word + strlen(argv[i]) + 1, 0);
        if (!word) errx(OUTLIVE_FULL, "%s", outlive_error());
        strcpy(word->text, argv[i]);
        word->next = *newest;
        *newest = word;
    }
    uint64_t sequence;
    must(outlive_heap_commit(heap, &sequence));
    must(outlive_heap_wait(heap, sequence, OUTLIVE_FOREVER, NULL));

    for (struct word *word = *newest; word; word = word->next) puts(word->text);
    must(outlive_heap_close(heap));
    must(outlive_session_close(session));
}
