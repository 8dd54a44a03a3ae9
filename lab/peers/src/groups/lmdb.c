/* lmdb FOLDER KEYS CHANGES MILLISECONDS: prints the rate of durable transactions that each replace
 * so many random values. Fills an empty database first. */
#include <err.h>
#include <lmdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

static void must(int code) {
    if (code != 0) errx(1, "%s", mdb_strerror(code));
}

static double now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

static void put(MDB_txn *transaction, MDB_dbi table, size_t key, unsigned flags) {
    long value[12] = {random()};
    must(mdb_put(transaction, table, &(MDB_val){sizeof key, &key}, &(MDB_val){sizeof value, value}, flags));
}

int main(int argc, char **argv) {
    if (argc != 5) errx(2, "needs four arguments");
    size_t keys = atol(argv[2]), changes = atol(argv[3]), commits = 0;
    MDB_env *database;
    MDB_txn *transaction;
    MDB_dbi table;
    MDB_stat found;
    must(mdb_env_create(&database));
    must(mdb_env_set_mapsize(database, 4ul << 30));
    must(mdb_env_open(database, argv[1], 0, 0600));
    must(mdb_txn_begin(database, NULL, 0, &transaction));
    must(mdb_dbi_open(transaction, NULL, MDB_INTEGERKEY, &table));
    must(mdb_stat(transaction, table, &found));
    for (size_t key = found.ms_entries; key < keys; key++) put(transaction, table, key, MDB_APPEND);
    /* Maps every page, as the heap has. */
    for (size_t key = 0; key < keys; key += 16)
        must(mdb_get(transaction, table, &(MDB_val){sizeof key, &key}, &(MDB_val){0}));
    must(mdb_txn_commit(transaction));

    double began = now();
    for (srandom((unsigned long)(began * 1000)); now() - began < atof(argv[4]) / 1000; commits++) {
        must(mdb_txn_begin(database, NULL, 0, &transaction));
        for (size_t i = 0; i < changes; i++) put(transaction, table, random() % keys, 0);
        must(mdb_txn_commit(transaction));
    }
    printf("%f\n", commits / (now() - began));
}
