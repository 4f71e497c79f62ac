/*
 * A loadable SQLite extension that limits the statements of remote callers. node:sqlite exposes neither
 * sqlite3_interrupt nor sqlite3_progress_handler, so JavaScript alone cannot stop a statement that is running.
 *
 *   SELECT zlayer_limit(ms, bytes)   From now on, statements of this connection fail with SQLITE_INTERRUPT once `ms`
 *                                    milliseconds have passed, and with SQLITE_TOOBIG for a value longer than `bytes`.
 *   SELECT zlayer_limit(0, 0)        Removes both limits.
 *
 * extension.ts compiles it, and statement-limits.ts uses it.
 */
#define _POSIX_C_SOURCE 199309L
#include <limits.h>
#include <time.h>

/*
 * The constants of sqlite3.h, and the positions of functions in the sqlite3_api_routines of sqlite3ext.h. SQLite never
 * changes either, and repeating them means that its headers need not be installed.
 */
enum { SQLITE_NOMEM = 7, SQLITE_LIMIT_LENGTH = 0, SQLITE_UTF8 = 1, SQLITE_DIRECTONLY = 0x80000 };

typedef void Function(void *context, int count, void **values);
typedef void (*const Routines[])(void);

#define sqlite3_free ((void (*)(void *))api[58])
#define sqlite3_malloc ((void *(*)(int))api[68])
#define sqlite3_progress_handler ((void (*)(void *, int, int (*)(void *), void *))api[75])
#define sqlite3_user_data ((void *(*)(void *))api[101])
#define sqlite3_value_int ((int (*)(void *))api[106])
#define sqlite3_context_db_handle ((void *(*)(void *))api[149])
#define sqlite3_limit ((int (*)(void *, int, int))api[151])
#define sqlite3_create_function_v2 \
  ((int (*)(void *, const char *, int, int, void *, Function *, Function *, void *, void (*)(void *)))api[162])

/* The clock is read after this many instructions of SQLite's virtual machine. */
enum { INSTRUCTIONS_PER_CHECK = 50 };

static void (*const *api)(void);

static long long now_ms(void) {
  struct timespec now;
  clock_gettime(CLOCK_MONOTONIC, &now);
  return now.tv_sec * 1000LL + now.tv_nsec / 1000000;
}

static int is_past(void *deadline_ms) {
  return now_ms() > *(long long *)deadline_ms;
}

static void set_limits(void *context, int count, void **values) {
  (void)count;
  void *connection = sqlite3_context_db_handle(context);
  long long *deadline_ms = sqlite3_user_data(context);
  int limit_ms = sqlite3_value_int(values[0]);
  int limit_bytes = sqlite3_value_int(values[1]);
  *deadline_ms = now_ms() + limit_ms;
  sqlite3_progress_handler(connection, INSTRUCTIONS_PER_CHECK, limit_ms > 0 ? is_past : NULL, deadline_ms);
  /* SQLite reduces INT_MAX to its built-in maximum, which is also the default. */
  sqlite3_limit(connection, SQLITE_LIMIT_LENGTH, limit_bytes > 0 ? limit_bytes : INT_MAX);
}

int sqlite3_extension_init(void *connection, char **error, Routines routines) {
  (void)error;
  api = routines;
  long long *deadline_ms = sqlite3_malloc(sizeof *deadline_ms);
  if (deadline_ms == NULL) {
    return SQLITE_NOMEM;
  }
  /* DIRECTONLY keeps the function out of views and triggers. SQLite frees the deadline with the connection. */
  return sqlite3_create_function_v2(connection, "zlayer_limit", 2, SQLITE_UTF8 | SQLITE_DIRECTONLY, deadline_ms,
                                    set_limits, NULL, NULL, sqlite3_free);
}
