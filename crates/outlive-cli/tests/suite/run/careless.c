// Writes in several processes without a pause. If a write fails, it says so at once in the file
// that its argument names, as a server would acknowledge that write.
#include <fcntl.h>
#include <stdio.h>
#include <unistd.h>

int main(int count, char **words) {
    int outside = open(words[1], O_CREAT | O_WRONLY | O_APPEND, 0600), number = 0;
    while (number < 8 && fork() == 0) number++;
    char name[] = {'a' + number, 0};
    int file = open(name, O_CREAT | O_WRONLY, 0600);
    if (number == 8) dprintf(1, "writes\n");
    while (pwrite(file, name, 1, 0) == 1) {}
    write(outside, "failed\n", 7);
    pause();
}
