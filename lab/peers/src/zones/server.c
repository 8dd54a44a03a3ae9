/* The first half of a server with the arguments PORT and MODE. The second half is its store, which
 * keeps its files in the current directory.
 *
 * `SET` in Redis's protocol appends its value, and `GET` returns the last one. Both ignore the key.
 * `SEND BYTES WRITES` sends that many bytes from memory and ends the connection. Meanwhile, the
 * server appends to a log so many times a second. A client sends one short request at a time, so
 * each read returns one. */
#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <poll.h>
#include <signal.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/timerfd.h>
#include <sys/wait.h>
#include <unistd.h>

enum { MOST_SOCKETS = 256, REQUEST_BYTES = 1024 };

static void open_store(const char *mode);
static void append(const char *value, int length);
static void copy_last(char value[REQUEST_BYTES]);

static bool reply(int client, const char *bytes, size_t length) {
    return write(client, bytes, length) == (ssize_t)length;
}

static bool get(int client) {
    char value[REQUEST_BYTES], text[2 * REQUEST_BYTES];
    copy_last(value);
    return reply(client, text, snprintf(text, sizeof text, "$%zu\r\n%s\r\n", strlen(value), value));
}

static _Noreturn void keep_logging(long per_second) {
    int log = open("access.log", O_CREAT | O_WRONLY | O_APPEND, 0600);
    int timer = timerfd_create(CLOCK_MONOTONIC, 0);
    struct timespec interval = {.tv_nsec = per_second > 1 ? 1000000000 / per_second : 0};
    timerfd_settime(timer, 0, &(struct itimerspec){interval, interval}, NULL);
    for (long long ticks; read(timer, &ticks, sizeof ticks) > 0 && write(log, "GET /\n", 6) > 0;) {}
    err(1, "access.log");
}

static void send_zeros(int client, size_t left, long writes) {
    static char zeros[1 << 18];
    pid_t logger = fork();
    if (logger < 0) err(1, "fork");
    if (logger == 0) keep_logging(writes);
    for (size_t piece; left > 0; left -= piece) {
        piece = left < sizeof zeros ? left : sizeof zeros;
        if (!reply(client, zeros, piece)) break;
    }
    kill(logger, SIGKILL);
    waitpid(logger, NULL, 0);
}

/* Returns whether the connection stays open. */
static bool serve(int client) {
    char request[REQUEST_BYTES];
    ssize_t length = read(client, request, sizeof request - 1);
    if (length <= 0) return false;
    request[length] = '\0';
    int start = 0, end = 0;
    size_t bytes;
    long writes;
    sscanf(request, "*3 $3 SET $%*d %*s $%*d %n%*s%n", &start, &end);
    if (end > 0) {
        append(request + start, end - start);
        return reply(client, "+OK\r\n", 5);
    }
    if (strstr(request, "\r\nGET\r\n")) return get(client);
    if (sscanf(request, "SEND %zu %ld", &bytes, &writes) == 2) send_zeros(client, bytes, writes);
    return false;
}

static int listen_at(int port) {
    int listener = socket(AF_INET, SOCK_STREAM, 0), yes = 1;
    struct sockaddr_in any = {.sin_family = AF_INET, .sin_port = htons(port)};
    if (listener < 0 || setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &yes, sizeof yes) != 0 ||
        bind(listener, (struct sockaddr *)&any, sizeof any) != 0 || listen(listener, MOST_SOCKETS) != 0)
        err(1, "port %d", port);
    return listener;
}

int main(int argc, char **argv) {
    if (argc != 3) errx(2, "needs two arguments");
    signal(SIGPIPE, SIG_IGN);
    open_store(argv[2]);
    struct pollfd sockets[MOST_SOCKETS] = {{.fd = listen_at(atoi(argv[1])), .events = POLLIN}};
    warnx("Server is ready");
    for (int count = 1; poll(sockets, count, -1) >= 0;) {
        /* Backwards, so that the last socket has had its turn when it fills a gap. */
        for (int at = count - 1; at > 0; at--) {
            if (sockets[at].revents == 0 || serve(sockets[at].fd)) continue;
            close(sockets[at].fd);
            sockets[at] = sockets[--count];
        }
        if (sockets[0].revents == 0) continue;
        if (count == MOST_SOCKETS) errx(1, "too many clients");
        int client = accept(sockets[0].fd, NULL, NULL);
        if (client >= 0) sockets[count++] = (struct pollfd){.fd = client, .events = POLLIN};
    }
    err(1, "poll");
}
