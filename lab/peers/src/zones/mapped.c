/* A store for `server.c`: a mapped file that begins again when it is full. In the mode MSYNC, it
 * syncs each value. */
#include <sys/mman.h>

enum { FILE_BYTES = 32 << 20 };

static char *values;
static size_t last, end;
static bool syncs;

static void open_store(const char *mode) {
    int file = open("values", O_CREAT | O_RDWR, 0600);
    if (file < 0 || ftruncate(file, FILE_BYTES) != 0) err(1, "values");
    values = mmap(NULL, FILE_BYTES, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (values == MAP_FAILED) err(1, "mmap");
    syncs = strcmp(mode, "MSYNC") == 0;
}

static void append(const char *value, int length) {
    last = end + length < FILE_BYTES ? end : 0;
    end = last + length + 1;
    *(char *)mempcpy(values + last, value, length) = '\0';
    size_t page = last - last % getpagesize();
    if (syncs && msync(values + page, end - page, MS_SYNC) != 0) err(1, "msync");
}

static void copy_last(char value[REQUEST_BYTES]) {
    snprintf(value, REQUEST_BYTES, "%s", values + last);
}
