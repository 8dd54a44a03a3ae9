/* Writes 20 MiB into a sparse file through a mapping, and never syncs. */
#include <fcntl.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

int main(int count, char **words) {
    size_t size = 20 << 20;
    int file = open(words[count - 1], O_CREAT | O_RDWR, 0600);
    if (ftruncate(file, size) != 0) return 1;
    char *bytes = mmap(NULL, size, PROT_WRITE, MAP_SHARED, file, 0);
    if (bytes == MAP_FAILED) return 1;
    memset(bytes, 7, size);
    return munmap(bytes, size);
}
