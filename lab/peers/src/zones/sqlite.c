/* sqlite PORT NORMAL|FULL: serves a table of SQLite in WAL mode, in the current directory.
 *
 * `SET` in Redis's protocol inserts its value as a new row, in a transaction of its own. `GET`
 * returns the last row. Both ignore the key. `SEND BYTES` sends that many bytes from memory and
 * ends the connection. A client sends one short request at a time, so each read returns one. */
#define _GNU_SOURCE
#include <err.h>
#include <netinet/in.h>
#include <poll.h>
#include <signal.h>
#include <sqlite3.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { MOST_SOCKETS = 256, REQUEST_BYTES = 1024 };

static sqlite3 *database;
static sqlite3_stmt *insert, *select_last;

static void expect(int code, int expected) {
    if (code != expected) errx(1, "%s", sqlite3_errmsg(database));
}

static bool reply(int client, const char *bytes, size_t length) {
    return write(client, bytes, length) == (ssize_t)length;
}

static bool set(int client, const char *value, int length) {
    expect(sqlite3_bind_text(insert, 1, value, length, SQLITE_STATIC), SQLITE_OK);
    expect(sqlite3_step(insert), SQLITE_DONE);
    expect(sqlite3_reset(insert), SQLITE_OK);
    return reply(client, "+OK\r\n", 5);
}

static bool get(int client) {
    char text[2 * REQUEST_BYTES];
    expect(sqlite3_step(select_last), SQLITE_ROW);
    const char *value = (const char *)sqlite3_column_text(select_last, 0);
    int length = snprintf(text, sizeof text, "$%zu\r\n%s\r\n", strlen(value), value);
    expect(sqlite3_reset(select_last), SQLITE_OK);
    return reply(client, text, length);
}

static void send_zeros(int client, size_t left) {
    static char zeros[1 << 18];
    for (size_t piece; left > 0; left -= piece) {
        piece = left < sizeof zeros ? left : sizeof zeros;
        if (!reply(client, zeros, piece)) return;
    }
}

/* Returns whether the connection stays open. */
static bool serve(int client) {
    char request[REQUEST_BYTES];
    ssize_t length = read(client, request, sizeof request - 1);
    if (length <= 0) return false;
    request[length] = '\0';
    int start = 0, end = 0;
    size_t bytes;
    sscanf(request, "*3 $3 SET $%*d %*s $%*d %n%*s%n", &start, &end);
    if (end > 0) return set(client, request + start, end - start);
    if (strstr(request, "\r\nGET\r\n")) return get(client);
    if (sscanf(request, "SEND %zu", &bytes) == 1) send_zeros(client, bytes);
    return false;
}

static void open_database(const char *synchronous) {
    char *setup = sqlite3_mprintf("PRAGMA journal_mode = WAL; PRAGMA synchronous = %s;"
                                  "CREATE TABLE IF NOT EXISTS state (value TEXT)", synchronous);
    expect(sqlite3_open("state.db", &database), SQLITE_OK);
    expect(sqlite3_exec(database, setup, NULL, NULL, NULL), SQLITE_OK);
    sqlite3_free(setup);
    const char *last = "SELECT value FROM state ORDER BY rowid DESC LIMIT 1";
    expect(sqlite3_prepare_v2(database, last, -1, &select_last, NULL), SQLITE_OK);
    expect(sqlite3_prepare_v2(database, "INSERT INTO state VALUES (?)", -1, &insert, NULL), SQLITE_OK);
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
    open_database(argv[2]);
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
