/* Changes a mapped file and calls syncfs. Prints how many pages the kernel had not written by then,
 * or "unknown" before Linux 6.5. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

enum { BYTES = 8 << 20, ROUNDS = 4, CACHESTAT = 451 };

int main(void) {
    int file = open("mapped", O_RDWR | O_CREAT, 0600), reader = open("mapped", O_RDONLY);
    if (file < 0 || ftruncate(file, BYTES)) return 1;
    char *mapped = mmap(NULL, BYTES, PROT_WRITE, MAP_SHARED, file, 0);
    close(file);
    unsigned long long whole[2] = {0}, unwritten = 0;
    for (int round = 1; round <= ROUNDS; round++) {
        struct { unsigned long long cached, dirty, writeback, evicted[2]; } pages;
        memset(mapped, round, BYTES);
        if (syncfs(reader)) return 1;
        if (syscall(CACHESTAT, reader, whole, &pages, 0)) return puts("unknown") < 0;
        unwritten += pages.dirty + pages.writeback;
    }
    return printf("%llu\n", unwritten) < 0;
}
