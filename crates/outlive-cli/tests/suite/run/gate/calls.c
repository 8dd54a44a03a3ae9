// `calls PORT` makes the socket calls that a client asks for. A request is three numbers: a call, a
// number of bytes, and whether it first writes to a file. At the end of a connection, it prints the
// sum of the bytes that it has read.
#include <assert.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

enum { RECEIVE, SEND, SEND_DATAGRAMS, CLOSE, SHUT_DOWN, ABORT };

static unsigned char bytes[1 << 20];

static long serve(int client, int file) {
    struct sockaddr_in peer;
    getpeername(client, (void *)&peer, &(socklen_t){sizeof peer});
    long sum = 0;
    for (int request[3]; recv(client, request, sizeof request, MSG_WAITALL) == sizeof request;) {
        int call = request[0], length = request[1], writes = request[2];
        if (call == RECEIVE) {
            assert(recv(client, bytes, length, MSG_WAITALL) == length);
            for (int at = 0; at < length; at++) sum += bytes[at];
        }
        if (writes) assert(write(file, "w", 1) == 1);
        for (int at = 0; at < length; at++) bytes[at] = at % 251;
        if (call == SEND_DATAGRAMS) {
            int sender = socket(AF_INET, SOCK_DGRAM, 0);
            for (int at = 0; at < length; at++) {
                if (writes && at % 7 == 0) assert(write(file, "w", 1) == 1);
                assert(sendto(sender, bytes + at, 1, 0, (void *)&peer, sizeof peer) == 1);
            }
            close(sender);
        } else if (call != RECEIVE) {
            assert(write(client, bytes, length) == length);
        }
        if (call == SHUT_DOWN) shutdown(client, SHUT_WR);
        if (call == ABORT) setsockopt(client, SOL_SOCKET, SO_LINGER, &(struct linger){1, 0}, sizeof(struct linger));
        if (call >= CLOSE) break;
    }
    close(client);
    return sum;
}

int main(int count, char **words) {
    int file = open("file", O_CREAT | O_WRONLY | O_APPEND, 0600), listener = socket(AF_INET, SOCK_STREAM, 0);
    struct sockaddr_in any = {AF_INET, htons(atoi(words[1]))};
    assert(bind(listener, (void *)&any, sizeof any) == 0 && listen(listener, 8) == 0);
    setbuf(stdout, NULL);
    puts("listens");
    for (;;) printf("%ld\n", serve(accept(listener, NULL, NULL), file));
}
