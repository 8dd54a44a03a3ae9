// Counts in a database without a sync, and replies with the count to each datagram at port 7000.
#include <assert.h>
#include <netinet/in.h>
#include <unistd.h>

#ifdef LMDB
#include <lmdb.h>

static char count(void) {
    static MDB_env *files;
    if (!files) assert(!mdb_env_create(&files) && !mdb_env_open(files, ".", MDB_WRITEMAP | MDB_NOSYNC, 0600));
    MDB_txn *transaction;
    MDB_dbi table;
    MDB_val key = {1, "k"}, value = {1, "0"};
    assert(!mdb_txn_begin(files, NULL, 0, &transaction) && !mdb_dbi_open(transaction, NULL, 0, &table));
    mdb_get(transaction, table, &key, &value);
    char next = *(char *)value.mv_data + 1;
    assert(!mdb_put(transaction, table, &key, &(MDB_val){1, &next}, 0) && !mdb_txn_commit(transaction));
    return next;
}
#else
#include <sqlite3.h>

static char count(void) {
    static sqlite3 *file;
    if (!file) assert(!sqlite3_open("db", &file));
    assert(!sqlite3_exec(file, "PRAGMA journal_mode = WAL; PRAGMA synchronous = OFF;"
                               "CREATE TABLE IF NOT EXISTS t (c); INSERT INTO t VALUES (1)", 0, 0, 0));
    return '0' + sqlite3_last_insert_rowid(file);
}
#endif

int main(void) {
    struct sockaddr_in client = {AF_INET, htons(7000)};
    int server = socket(AF_INET, SOCK_DGRAM, 0);
    socklen_t size = sizeof client;
    assert(bind(server, (void *)&client, size) == 0 && write(1, "listens\n", 8) == 8);
    for (char letter; recvfrom(server, &letter, 1, 0, (void *)&client, &size) > 0;) {
        sendto(server, &(char){count()}, 1, 0, (void *)&client, size);
    }
}
