/* A store for `server.c`: a table of SQLite in WAL mode, with one transaction for each value. The
 * mode is NORMAL or FULL. */
#include <sqlite3.h>

static sqlite3 *database;
static sqlite3_stmt *insert, *select_last;

static void expect(int code, int expected) {
    if (code != expected) errx(1, "%s", sqlite3_errmsg(database));
}

static void append(const char *value, int length) {
    expect(sqlite3_bind_text(insert, 1, value, length, SQLITE_STATIC), SQLITE_OK);
    expect(sqlite3_step(insert), SQLITE_DONE);
    expect(sqlite3_reset(insert), SQLITE_OK);
}

static void copy_last(char value[REQUEST_BYTES]) {
    expect(sqlite3_step(select_last), SQLITE_ROW);
    snprintf(value, REQUEST_BYTES, "%s", sqlite3_column_text(select_last, 0));
    expect(sqlite3_reset(select_last), SQLITE_OK);
}

static void open_store(const char *synchronous) {
    char *setup = sqlite3_mprintf("PRAGMA journal_mode = WAL; PRAGMA synchronous = %s;"
                                  "CREATE TABLE IF NOT EXISTS state (value TEXT)", synchronous);
    expect(sqlite3_open("state.db", &database), SQLITE_OK);
    expect(sqlite3_exec(database, setup, NULL, NULL, NULL), SQLITE_OK);
    sqlite3_free(setup);
    const char *last = "SELECT value FROM state ORDER BY rowid DESC LIMIT 1";
    expect(sqlite3_prepare_v2(database, last, -1, &select_last, NULL), SQLITE_OK);
    expect(sqlite3_prepare_v2(database, "INSERT INTO state VALUES (?)", -1, &insert, NULL), SQLITE_OK);
}
