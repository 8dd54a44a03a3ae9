/* Opens the named region, and says how that went. */
#include <outlive.h>
#include <stdio.h>

int main(int count, char **arguments) {
    outlive_session *session;
    outlive_primary *primary;
    outlive_options options = {.struct_size = sizeof options, .size = 1 << 20};
    int failed = outlive_connect(NULL, &session) || outlive_open(session, arguments[count - 1], &options, &primary);
    puts(failed ? outlive_error() : "opened");
}
