// A service that never syncs. It takes requests of one letter at a port, by TCP and UDP, and at a
// Unix socket: `unsynced PORT SOCKET`. It replies with that letter, and then prints it.
//
//   r  only replies
//   w  writes first, as all others do
//   h  calls a webhook at the next port
//   i  exchanges a message with itself, by TCP, by UDP and through its Unix socket
//   f  sends more datagrams to the next port than the gate's queue holds
//   x  replies with a megabyte, and exits at once
#include <assert.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

static int port, file;
static struct sockaddr_un path = {AF_UNIX};

static struct sockaddr_in6 at(struct in6_addr host, int offset) {
    return (struct sockaddr_in6){AF_INET6, htons(port + offset), 0, host};
}

static int bound(int family, int kind, const void *address, socklen_t size) {
    int made = socket(family, kind, 0);
    setsockopt(made, SOL_SOCKET, SO_REUSEADDR, &(int){1}, sizeof(int));
    assert(bind(made, address, size) == 0 && (kind == SOCK_DGRAM || listen(made, 64) == 0));
    return made;
}

static int connected(int family, int kind, const void *address, socklen_t size) {
    int made = socket(family, kind, 0);
    assert(connect(made, address, size) == 0);
    return made;
}

static void talk_to_itself(int unix_listener) {
    struct sockaddr_in6 own = at(in6addr_loopback, 2);
    int listener = bound(AF_INET6, SOCK_STREAM, &own, sizeof own);
    int clients[] = {connected(AF_INET6, SOCK_STREAM, &own, sizeof own),
                     connected(AF_INET6, SOCK_DGRAM, &own, sizeof own),
                     connected(AF_UNIX, SOCK_STREAM, &path, sizeof path)};
    int servers[] = {accept(listener, NULL, NULL), bound(AF_INET6, SOCK_DGRAM, &own, sizeof own),
                     accept(unix_listener, NULL, NULL)};
    for (int way = 0; way < 3; way++) {
        char letter = 'i';
        assert(write(file, &letter, 1) == 1);
        assert(write(clients[way], &letter, 1) == 1 && read(servers[way], &letter, 1) == 1);
        close(clients[way]);
        close(servers[way]);
    }
    close(listener);
}

static void flood(void) {
    struct sockaddr_in6 to = at(in6addr_loopback, 1);
    // Packets that wait count against their socket's buffer.
    for (int sockets = 0; sockets < 700; sockets++) {
        int sender = socket(AF_INET6, SOCK_DGRAM | SOCK_NONBLOCK, 0);
        for (int sent = 0; sent < 100; sent++) sendto(sender, "f", 1, 0, (void *)&to, sizeof to);
        close(sender);
    }
}

int main(int count, char **words) {
    static char bytes[1 << 20];
    port = atoi(words[1]);
    unlink(strcpy(path.sun_path, words[2]));
    file = open("file", O_CREAT | O_WRONLY | O_APPEND, 0600);
    struct sockaddr_in6 any = at(in6addr_any, 0), hook = at(in6addr_loopback, 1);
    struct pollfd all[64] = {{bound(AF_INET6, SOCK_STREAM, &any, sizeof any), POLLIN},
                             {bound(AF_UNIX, SOCK_STREAM, &path, sizeof path), POLLIN},
                             {bound(AF_INET6, SOCK_DGRAM, &any, sizeof any), POLLIN}};
    setbuf(stdout, NULL);
    puts("listens");
    for (int open = 3; poll(all, open, -1) > 0;) {
        for (int next = open - 1; next >= 0; next--) {
            int from = all[next].fd;
            if (!all[next].revents) continue;
            if (next < 2) {
                all[open++] = (struct pollfd){accept(from, NULL, NULL), POLLIN};
                continue;
            }
            struct sockaddr_in6 sender;
            socklen_t size = sizeof sender;
            if (recvfrom(from, bytes, sizeof bytes, 0, (void *)&sender, &size) < 1) {
                close(from);
                all[next] = all[--open];
                continue;
            }
            char letter = bytes[0];
            // Zeros are an upload, which needs no reply.
            if (letter == 0) continue;
            if (letter != 'r') assert(write(file, &letter, 1) == 1);
            if (letter == 'h') connect(socket(AF_INET6, SOCK_STREAM | SOCK_NONBLOCK, 0), (void *)&hook, sizeof hook);
            if (letter == 'i') talk_to_itself(all[1].fd);
            if (letter == 'f') flood();
            if (letter == 'x') {
                setsockopt(from, SOL_SOCKET, SO_SNDBUFFORCE, &(int){4 << 20}, sizeof(int));
                return write(from, bytes, sizeof bytes) != sizeof bytes;
            }
            sendto(from, &letter, 1, 0, next == 2 ? (void *)&sender : NULL, next == 2 ? size : 0);
            printf("%c\n", letter);
        }
    }
}
