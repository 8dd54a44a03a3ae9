/* An owner dies while its forked child lives. Another process must get the region. */
#include <assert.h>
#include <outlive.h>
#include <stdio.h>
#include <sys/wait.h>
#include <unistd.h>

int main(void) {
    outlive_session *session;
    outlive_primary *primary;
    outlive_options options = {.struct_size = sizeof options, .size = 1 << 20};
    int ending[2], status;
    char byte;
    assert(!pipe(ending));
    if (fork() == 0) {
        assert(!outlive_connect(NULL, &session) && !outlive_open(session, "r", &options, &primary));
        close(ending[1]);
        /* The worker lives as long as the first process. */
        _exit(fork() == 0 && read(ending[0], &byte, 1));
    }
    assert(wait(&status) > 0 && status == 0 && !outlive_connect(NULL, &session));
    /* The unit notices the owner's end a moment later. */
    int code = OUTLIVE_OWNED;
    for (int tries = 0; code == OUTLIVE_OWNED && tries < 300; tries++) {
        if (tries > 0) usleep(100000);
        code = outlive_open(session, "r", &options, &primary);
    }
    puts(code ? outlive_error() : "opened");
}
