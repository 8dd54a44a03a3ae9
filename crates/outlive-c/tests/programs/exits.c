/* Ends with updates that it has not waited for. With "replaced", they come after a takeover, and
 * with "told", the program has learnt that. "count" prints how many the region has. */
#include <assert.h>
#include <outlive.h>
#include <stdio.h>
#include <string.h>

enum { UPDATES = 200 };

static int count(void *updates, const outlive_set *set) {
    *(int *)updates += set->kind == OUTLIVE_UPDATE;
    return 0;
}

int main(int words, char **arguments) {
    static char update[10000];
    const char *mode = arguments[words - 1];
    outlive_session *session;
    outlive_primary *primary, *successor;
    outlive_backup *backup;
    /* Each attempt at a takeover has a region of its own, and all must fit on the unit. */
    uint64_t size = strcmp(mode, "plain") ? 1 << 20 : 16 << 20;
    outlive_options options = {.struct_size = sizeof options, .size = size, .owner = "first"};
    int updates = 0;
    bool must_save;
    assert(!outlive_connect(NULL, &session));
    if (!strcmp(mode, "count")) {
        assert(!outlive_load(session, "plain", count, &updates));
        return printf("%d\n", updates) < 0;
    }
    assert(!outlive_open(session, mode, &options, &primary));
    if (!strcmp(mode, "plain")) {
        while (updates++ < UPDATES) assert(!outlive_append(primary, update, sizeof update, NULL));
        return 0;
    }
    options.owner = "second";
    assert(!outlive_stand_by(session, mode, &options, &backup));
    assert(!outlive_take_over(backup, count, &updates, &successor, &must_save));
    /* The first owner may have noticed the takeover by itself, and then begins no commit. */
    if (outlive_append(primary, update, sizeof update, NULL)) return puts("refused") < 0;
    if (!strcmp(mode, "told")) assert(outlive_confirm(primary) == OUTLIVE_FENCED);
    return puts("begun") < 0;
}
