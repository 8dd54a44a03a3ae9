/* A daemon has closed its standard streams. None of the library's files may get their numbers. */
#include <outlive.h>
#include <sys/stat.h>
#include <unistd.h>

int main(void) {
    outlive_session *session;
    outlive_primary *primary;
    outlive_options options = {.struct_size = sizeof options, .size = 1 << 20};
    struct stat found;
    for (int stream = 0; stream < 3; stream++) close(stream);
    if (outlive_connect(NULL, &session) || outlive_open(session, "r", &options, &primary)) return 1;
    for (int stream = 0; stream < 3; stream++) {
        if (fstat(stream, &found) || !S_ISCHR(found.st_mode)) return 2;
    }
}
