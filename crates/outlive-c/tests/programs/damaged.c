/* Appends until it is told to save. The test has reported damage. */
#include <assert.h>
#include <outlive.h>
#include <string.h>
#include <unistd.h>

int main(void) {
    outlive_session *session;
    outlive_primary *primary;
    uint64_t sequence;
    assert(outlive_connect(NULL, &session) == 0 && outlive_open(session, "r", NULL, &primary) == 0);
    for (int left = 1000; outlive_append(primary, "x", 1, &sequence) == 0; usleep(50000)) assert(left--);
    assert(outlive_append(primary, "x", 1, &sequence) == OUTLIVE_FULL);
    assert(strstr(outlive_error(), "damaged"));
    assert(outlive_save(primary, &(struct iovec){"all", 3}, 1, NULL) == 0);
    return outlive_append(primary, "x", 1, &sequence);
}
