/* A counter in a plain region. `counter N` stands by until the region needs an owner, and then
 * counts up to N. Start two, and kill the one that prints. */
#include <err.h>
#include <outlive.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static void must(int code) {
    if (code != 0) errx(code, "%s", outlive_error());
}

static int apply(void *user, const outlive_set *set) {
    long *count = user, value = 0;
    if (set->kind != OUTLIVE_CLEAR) {
        if (set->size != sizeof value) return OUTLIVE_USAGE;
        memcpy(&value, set->bytes, sizeof value);
    }
    *count = set->kind == OUTLIVE_UPDATE ? *count + value : value;
    return 0;
}

int main(int argc, char **argv) {
    long count = 0, step = 1, last = argc > 1 ? atol(argv[1]) : 1000000;
    outlive_options options = {.struct_size = sizeof options, .size = 1 << 20};
    outlive_session *session;
    outlive_backup *backup;
    outlive_primary *primary = NULL;
    bool needs_owner, must_save = false;

    must(outlive_connect(NULL, &session));
    must(outlive_stand_by(session, "counter", &options, &backup));
    while (!primary) {
        must(outlive_follow(backup, OUTLIVE_FOREVER, apply, &count, &needs_owner));
        int code = outlive_take_over(backup, apply, &count, &primary, &must_save);
        if (code != OUTLIVE_OWNED) must(code);
    }
    must(outlive_backup_close(backup));

    while (count < last) {
        uint64_t sequence;
        if (must_save) must(outlive_save(primary, &(struct iovec){&count, sizeof count}, 1, NULL));
        int code = outlive_append(primary, &step, sizeof step, &sequence);
        must_save = code == OUTLIVE_FULL;
        if (must_save) continue;
        must(code);
        count += step;
        must_save = count % 100 == 0;
        must(outlive_wait(primary, sequence, OUTLIVE_FOREVER, NULL));
        printf("%ld\n", count);
        fflush(stdout);
    }
    must(outlive_primary_close(primary));
    must(outlive_session_close(session));
}
