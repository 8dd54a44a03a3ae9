// Run in the guest by `cargo xtask vm`: stores to persistent memory in several ways and says which
// should outlive a loss of power. The host then looks at what did. (`lab/vm/power.c` is what
// takes the others away.)
//
// Each way fills PAGES pages of /dev/dax0.0 with its own byte, in this order.

#include <emmintrin.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>

enum { PAGE = 4096, PAGES = 16, LENGTH = PAGE * PAGES, LINE = 64 };

__attribute__((target("clwb"))) static void write_back(char *from) {
    for (char *line = from; line < from + LENGTH; line += LINE) __builtin_ia32_clwb(line);
}

__attribute__((target("clflushopt"))) static void write_back_and_evict(char *from) {
    for (char *line = from; line < from + LENGTH; line += LINE) __builtin_ia32_clflushopt(line);
}

int main(void) {
    int device = open("/dev/dax0.0", O_RDWR);
    char *memory = mmap(NULL, 2 << 20, PROT_READ | PROT_WRITE, MAP_SHARED_VALIDATE | MAP_SYNC, device, 0);
    if (memory == MAP_FAILED) {
        perror("/dev/dax0.0");
        return 1;
    }
    char *next = memory;

    memset(next, 'a', LENGTH); // only stored: lost
    next += LENGTH;

    memset(next, 'b', LENGTH); // written back, and a fence: kept
    write_back(next);
    _mm_sfence();
    next += LENGTH;

    memset(next, 'c', LENGTH);
    write_back_and_evict(next);
    _mm_sfence();
    next += LENGTH;

    for (char *word = next; word < next + LENGTH; word += 16) // past the cache, and a fence: kept
        _mm_stream_si128((__m128i *)word, _mm_set1_epi8('d'));
    _mm_sfence();
    next += LENGTH;

    memset(next, 'e', LENGTH); // needs no fence: kept
    for (char *line = next; line < next + LENGTH; line += LINE) _mm_clflush(line);
    next += LENGTH;

    memset(next, 'f', LENGTH); // written back, but no fence follows: lost
    write_back(next);
    return 0;
}
