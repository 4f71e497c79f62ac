/*
 * A loadable SQLite extension that limits the statements of remote callers. node:sqlite exposes neither
 * sqlite3_interrupt nor sqlite3_progress_handler, so JavaScript alone cannot stop a statement that is running.
 *
 *   SELECT zlayer_limit(ms, bytes)   From now on, statements of this connection fail with SQLITE_INTERRUPT once `ms`
 *                                    milliseconds have passed, and with SQLITE_TOOBIG for a value longer than `bytes`.
 *   SELECT zlayer_limit(0, 0)        Removes both limits.
 *   SELECT zlayer_foreign_keys(on)   Like PRAGMA foreign_keys, but it also works within a transaction.
 *
 * build-extension.ts compiles it, and statement-limits.ts and foreign-keys.ts use it.
 */
#define _POSIX_C_SOURCE 199309L
#include <limits.h>
#include <time.h>

#include "sqlite3ext.h"
SQLITE_EXTENSION_INIT1

/* The clock is read after this many instructions of SQLite's virtual machine. */
enum { INSTRUCTIONS_PER_CHECK = 50 };

static long long now_ms(void) {
  struct timespec now;
  clock_gettime(CLOCK_MONOTONIC, &now);
  return now.tv_sec * 1000LL + now.tv_nsec / 1000000;
}

static int is_past(void *deadline_ms) {
  return now_ms() > *(long long *)deadline_ms;
}

static void set_limits(sqlite3_context *context, int count, sqlite3_value **values) {
  (void)count;
  sqlite3 *connection = sqlite3_context_db_handle(context);
  long long *deadline_ms = sqlite3_user_data(context);
  int limit_ms = sqlite3_value_int(values[0]);
  int limit_bytes = sqlite3_value_int(values[1]);
  *deadline_ms = now_ms() + limit_ms;
  sqlite3_progress_handler(connection, INSTRUCTIONS_PER_CHECK, limit_ms > 0 ? is_past : NULL, deadline_ms);
  /* SQLite reduces INT_MAX to its built-in maximum, which is also the default. */
  sqlite3_limit(connection, SQLITE_LIMIT_LENGTH, limit_bytes > 0 ? limit_bytes : INT_MAX);
}

static void set_foreign_keys(sqlite3_context *context, int count, sqlite3_value **values) {
  (void)count;
  sqlite3 *connection = sqlite3_context_db_handle(context);
  int code = sqlite3_db_config(connection, SQLITE_DBCONFIG_ENABLE_FKEY, sqlite3_value_int(values[0]), (int *)NULL);
  if (code != SQLITE_OK) {
    sqlite3_result_error_code(context, code);
  }
}

int sqlite3_extension_init(sqlite3 *connection, char **error, const sqlite3_api_routines *routines) {
  (void)error;
  SQLITE_EXTENSION_INIT2(routines);
  /* DIRECTONLY keeps the functions out of views and triggers. */
  int flags = SQLITE_UTF8 | SQLITE_DIRECTONLY;
  int code = sqlite3_create_function(connection, "zlayer_foreign_keys", 1, flags, NULL, set_foreign_keys, NULL, NULL);
  if (code != SQLITE_OK) {
    return code;
  }
  long long *deadline_ms = sqlite3_malloc(sizeof *deadline_ms);
  if (deadline_ms == NULL) {
    return SQLITE_NOMEM;
  }
  /* SQLite frees the deadline with the connection. */
  return sqlite3_create_function_v2(connection, "zlayer_limit", 2, flags, deadline_ms, set_limits, NULL, NULL,
                                    sqlite3_free);
}
