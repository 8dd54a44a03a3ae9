// A service that never syncs. Each letter of a datagram at port 7000 is one step. It appends the
// letter of each finished step to the file `done` in the folder `$OUT`.
//
//   w  writes                        m  counts in a mapped file
//   n  renames and removes a file    M  the same, in more files than the kernel lists for the gate
//   r  replies with that count       F  fills a mapped file that is larger than the region
//   u  sends to `$OUT/stream`        d  sends a datagram to `$OUT/datagrams`
//   p  does as `u` in a child, and follows that child's stops as `su` does
//   1  opens a socket, as do 2 to 4  5  opens a device
//   c  closes that again             i  uses io_uring
//   j  opens a socket through io_uring
#include <assert.h>
#include <fcntl.h>
#include <linux/io_uring.h>
#include <netinet/in.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/un.h>
#include <sys/wait.h>
#include <unistd.h>

static struct sockaddr_un outside(const char *name) {
    struct sockaddr_un address = {AF_UNIX};
    snprintf(address.sun_path, sizeof address.sun_path, "%s/%s", getenv("OUT"), name);
    return address;
}

static void report(int kind, const char *name) {
    struct sockaddr_un to = outside(name);
    int link = socket(AF_UNIX, kind, 0);
    if (kind == SOCK_STREAM) {
        assert(connect(link, (void *)&to, sizeof to) == 0 && write(link, "u", 1) == 1);
    } else {
        assert(sendto(link, "d", 1, 0, (void *)&to, sizeof to) == 1);
    }
    close(link);
}

static void report_from_child(void) {
    int status, child = fork();
    if (child == 0) report(SOCK_STREAM, "stream"), _exit(0);
    while (waitpid(child, &status, WUNTRACED) == child && WIFSTOPPED(status)) {
        kill(getpid(), SIGSTOP);
        kill(child, SIGCONT);
    }
}

static char *mapped(const char *name, size_t bytes) {
    int file = open(name, O_CREAT | O_RDWR, 0600);
    assert(ftruncate(file, bytes) == 0);
    char *pages = mmap(NULL, bytes, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    assert(pages != MAP_FAILED && close(file) == 0);
    return pages;
}

static void count_in_many_files(void) {
    static char *counts[9000];
    char name[16];
    for (int at = 0; at < 9000; at++) {
        sprintf(name, "many%d", at);
        counts[at] = mapped(name, 1);
    }
    for (int at = 0; at < 9000; at++) *counts[at] = 'M';
}

static void submit(int operation) {
    struct io_uring_params sizes = {};
    int ring = syscall(SYS_io_uring_setup, 1, &sizes), rights = PROT_READ | PROT_WRITE;
    char *queue = mmap(NULL, 4096, rights, MAP_SHARED, ring, IORING_OFF_SQ_RING);
    struct io_uring_sqe *entry = mmap(NULL, 4096, rights, MAP_SHARED, ring, IORING_OFF_SQES);
    *entry = (struct io_uring_sqe){.opcode = operation, .fd = AF_UNIX, .off = SOCK_STREAM};
    *(unsigned *)(queue + sizes.sq_off.tail) = 1;
    assert(syscall(SYS_io_uring_enter, ring, 1, 0, 0, NULL, 0) == 1);
}

int main(void) {
    // Packets, express data, an experimental protocol of IP, and netlink between processes.
    const int kinds[][3] = {{AF_PACKET, SOCK_DGRAM, 0}, {44, SOCK_RAW, 0},
                            {AF_INET, SOCK_RAW, 253}, {AF_NETLINK, SOCK_RAW, 2}};
    int file = open("file", O_CREAT | O_WRONLY | O_APPEND, 0600), opened = -1;
    int done = open(outside("done").sun_path, O_CREAT | O_WRONLY | O_APPEND, 0600);
    char *count = mapped("count", 1), steps[16];
    struct sockaddr_in client = {AF_INET, htons(7000)};
    int server = socket(AF_INET, SOCK_DGRAM, 0), length;
    socklen_t size = sizeof client;
    assert(bind(server, (void *)&client, size) == 0 && write(1, "listens\n", 8) == 8);
    while ((length = recvfrom(server, steps, sizeof steps, 0, (void *)&client, &size)) > 0) {
        for (char *step = steps; step < steps + length; step++) {
            if (*step == 'w') assert(write(file, step, 1) == 1);
            if (*step == 'n') assert(link("file", "a") == 0 && rename("a", "b") == 0 && unlink("b") == 0);
            if (*step == 'm') ++*count;
            if (*step == 'M') count_in_many_files();
            if (*step == 'F') memset(mapped("large", 48 << 20), 'F', 48 << 20);
            if (*step == 'r') sendto(server, &(char){'0' + *count}, 1, 0, (void *)&client, size);
            if (*step == 'u') report(SOCK_STREAM, "stream");
            if (*step == 'd') report(SOCK_DGRAM, "datagrams");
            if (*step == 'p') report_from_child();
            if (*step >= '1' && *step <= '4') {
                const int *kind = kinds[*step - '1'];
                // A kernel may lack the family.
                opened = socket(kind[0], kind[1], kind[2]);
                if (opened < 0) opened = socket(AF_PACKET, SOCK_RAW, 0);
            }
            if (*step == '5') opened = open("/dev/fuse", O_RDWR);
            if (*step == 'c') assert(close(opened) == 0);
            if (*step == 'i') submit(IORING_OP_NOP);
            if (*step == 'j') submit(45);
            assert(write(done, step, 1) == 1);
        }
    }
}
