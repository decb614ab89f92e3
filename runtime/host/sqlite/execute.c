// The module's only export: runs statements on its one connection.

#include <stdlib.h>
#include <string.h>

#include "host.h"
#include "sqlite3.h"

// The options of `execute`, and the bits of its result. `../src/sql/sandbox.rs` has the same constants.
enum { REOPEN = 1, NEW_CALL = 2, READ_ONLY = 4, MIGRATION = 8, HAS_VALUES = 16, DUMP = 32, DISCARD = 64 };
enum { OPEN_CURSOR = 128, READ_CURSOR = 256, CLOSE_CURSOR = 512 };
enum { IN_TRANSACTION = 1, IS_CUSTOMIZED = 2, MAY_ORPHAN_ROWS = 4, HAS_CURSOR = 8, HAS_ALL_CURSORS = 16 };

// The number of prepared statements that a connection retains, and the longest text of one. An application's
// frequent statements fit, but generated ones with inline data do not fill the memory.
enum { CACHED_STATEMENTS_MAX = 64, CACHED_TEXT_BYTES_MAX = 8 << 10 };
// The number of open cursors. Each pins pages, and may hold a sorted copy of its rows. A further statement returns
// all of its rows at once.
enum { OPEN_CURSORS_MAX = 64 };

// Pragmas whose argument selects what to read, or is stored in the database.
static const char *const STATELESS_PRAGMAS[] = {
    "application_id", "foreign_key_check", "foreign_key_list", "index_info",  "index_list",
    "index_xinfo",    "integrity_check",   "optimize",         "quick_check", "table_info",
    "table_list",     "table_xinfo",       "user_version",     NULL,
};
// Pragmas that change the connection. All others concern files or memory, and cannot be set.
static const char *const CONNECTION_PRAGMAS[] = {
    "analysis_limit",           "automatic_index",    "case_sensitive_like", "defer_foreign_keys",
    "foreign_keys",             "query_only",         "recursive_triggers",  "reverse_unordered_selects",
    "ignore_check_constraints", "legacy_alter_table", "trusted_schema",      NULL,
};
static const char *const TRUE_WORDS[] = {"on", "true", "yes", NULL};
static const char *const WRITE_KEYWORDS[] = {"INSERT", "UPDATE", "DELETE", "REPLACE", "WITH", NULL};
// Statements that are not read-only, but work when a quota is used up.
static const char *const QUOTA_EXEMPT_KEYWORDS[] = {"DELETE", "DROP", "BEGIN", NULL};

typedef struct {
  // NULL if the statement does not belong in the cache.
  char *text;
  uint32_t bytes;
  sqlite3_stmt *statement;
} CachedStatement;

// A read-only statement that is paused between two rows.
typedef struct {
  uint64_t id;
  CachedStatement entry;
} Cursor;

// `fail` returns false, which is FAILED.
typedef enum { FAILED, FINISHED, PAUSED } Outcome;

static sqlite3 *db;
// Most recently used first. A statement leaves the cache while it runs or is paused.
static CachedStatement cache[CACHED_STATEMENTS_MAX];
static Cursor cursors[OPEN_CURSORS_MAX];
static int cursor_count;
static uint32_t options;
// The cursor that this `execute` opens, reads or closes.
static uint64_t cursor_id;
// Whether the connection has temporary objects or changed settings.
static bool is_customized;
// Whether this `execute` has changed rows or dropped a table.
static bool may_orphan_rows;
// The value that the statement being prepared assigns to `PRAGMA foreign_keys`, or -1.
static int foreign_keys_setting;
// The text that is running and its current statement, or NULL if errors need no line number.
static const char *script, *script_position;

static bool is_listed(const char *const *names, const char *name) {
  while (*names && sqlite3_stricmp(*names, name) != 0) names++;
  return *names != NULL;
}

static bool starts_with(const char *text, const char *keyword) {
  return sqlite3_strnicmp(text, keyword, strlen(keyword)) == 0;
}

// Skips whitespace, comments, semicolons and byte order marks.
static const char *skip_blank(const char *text) {
  for (;;) {
    text += strspn(text, " \t\n\f\r;");
    if (starts_with(text, "--")) {
      text += strcspn(text, "\n");
    } else if (starts_with(text, "/*")) {
      const char *end = strstr(text + 2, "*/");
      text = end ? end + 2 : text + strlen(text);
    } else if (starts_with(text, "\xef\xbb\xbf")) {
      text += 3;
    } else {
      return text;
    }
  }
}

static bool fail(int code, const char *message) {
  host_fail(code, message);
  return false;
}

// Reports SQLite's error. Within a script of several lines, it adds the line on which the statement starts.
static bool fail_from_db(void) {
  int line = 1;
  for (const char *at = script; at < script_position; at++) line += *at == '\n';
  char *located = line > 1 ? sqlite3_mprintf("%s (line %d)", sqlite3_errmsg(db), line) : NULL;
  fail(sqlite3_extended_errcode(db), located ? located : sqlite3_errmsg(db));
  sqlite3_free(located);
  return false;
}

static int authorize_pragma(const char *name, const char *argument) {
  if (!argument || is_listed(STATELESS_PRAGMAS, name)) return SQLITE_OK;
  if (options & DUMP && sqlite3_stricmp(name, "writable_schema") == 0) return SQLITE_OK;
  if (options & DISCARD) return SQLITE_OK;
  // A script that turned foreign keys back on would cascade the deletion of the next table that it rebuilds.
  if (options & (MIGRATION | DUMP) && sqlite3_stricmp(name, "foreign_keys") == 0) return SQLITE_IGNORE;
  if (!is_listed(CONNECTION_PRAGMAS, name)) return SQLITE_IGNORE;
  if (sqlite3_stricmp(name, "foreign_keys") == 0) {
    foreign_keys_setting = is_listed(TRUE_WORDS, argument) || atoi(argument) > 0;
  }
  is_customized = true;
  return SQLITE_OK;
}

static int authorize(void *unused, int action, const char *first, const char *second, const char *schema,
                     const char *trigger) {
  bool is_change = action == SQLITE_INSERT || action == SQLITE_UPDATE || action == SQLITE_DELETE;
  // DROP TABLE also reports a DELETE.
  if (options & MIGRATION && is_change) host_note_action(action, first, second);
  switch (action) {
    case SQLITE_PRAGMA:
      return authorize_pragma(first, second);
    case SQLITE_ATTACH:
      // VACUUM attaches a database without a name.
      if (!first || (*first && strcmp(first, ":memory:") != 0)) {
        fail(SQLITE_AUTH, "an object has one database, so ATTACH and VACUUM INTO cannot open a file");
        return SQLITE_DENY;
      }
      is_customized = true;
      break;
    case SQLITE_CREATE_TEMP_TRIGGER:
      is_customized = true;
      break;
    case SQLITE_INSERT:
      // Every other temporary object is inserted into the temporary schema.
      is_customized |= schema && strcmp(schema, "temp") == 0;
      break;
    case SQLITE_DROP_TABLE:
      may_orphan_rows = true;
      break;
  }
  return SQLITE_OK;
}

static void note_row(void *unused, int action, const char *schema, const char *table, sqlite3_int64 rowid) {
  if (action != SQLITE_DELETE) host_note_row(table, rowid);
}

static void evict(CachedStatement *entry) {
  sqlite3_finalize(entry->statement);
  free(entry->text);
  *entry = (CachedStatement){0};
}

static CachedStatement take_cached(int index) {
  CachedStatement entry = cache[index];
  memmove(&cache[index], &cache[index + 1], (CACHED_STATEMENTS_MAX - 1 - index) * sizeof entry);
  cache[CACHED_STATEMENTS_MAX - 1] = (CachedStatement){0};
  return entry;
}

// Ends a statement, and moves it to the front of the cache if it belongs there.
static void release(CachedStatement entry) {
  if (!entry.text) {
    sqlite3_finalize(entry.statement);
    return;
  }
  sqlite3_reset(entry.statement);
  sqlite3_clear_bindings(entry.statement);
  evict(&cache[CACHED_STATEMENTS_MAX - 1]);
  memmove(&cache[1], &cache[0], (CACHED_STATEMENTS_MAX - 1) * sizeof entry);
  cache[0] = entry;
}

// Returns the cursor with `cursor_id`, or NULL.
static Cursor *find_cursor(void) {
  for (int index = 0; index < cursor_count; index++) {
    if (cursors[index].id == cursor_id) return &cursors[index];
  }
  return NULL;
}

static void close_cursor(Cursor *cursor) {
  if (!cursor) return;
  release(cursor->entry);
  *cursor = cursors[--cursor_count];
}

static void close_all_cursors(void) {
  while (cursor_count > 0) close_cursor(&cursors[0]);
}

static bool reopen(void) {
  // The file now belongs to another call, so the old connection must not roll back into it.
  vfs_set_detached(true);
  close_all_cursors();
  for (int index = 0; index < CACHED_STATEMENTS_MAX; index++) evict(&cache[index]);
  if (sqlite3_close(db) != SQLITE_OK) __builtin_trap();
  vfs_set_detached(false);
  is_customized = false;
  if (sqlite3_open_v2("object", &db, SQLITE_OPEN_READWRITE | SQLITE_OPEN_CREATE, NULL) != SQLITE_OK ||
      sqlite3_exec(db, "PRAGMA journal_mode = MEMORY", NULL, NULL, NULL) != SQLITE_OK) {
    return fail_from_db();
  }
  sqlite3_db_config(db, SQLITE_DBCONFIG_DEFENSIVE, 1, NULL);
  sqlite3_set_authorizer(db, authorize, NULL);
  return true;
}

// Returns to the file as of the last flush, and retains temporary objects and settings. SQLite reads a file again
// only after it has released its lock.
static bool discard(void) {
  close_all_cursors();
  sqlite3_exec(db, "ROLLBACK", NULL, NULL, NULL);
  int code = sqlite3_exec(db, "PRAGMA main.locking_mode = NORMAL; PRAGMA schema_version", NULL, NULL, NULL);
  if (code != SQLITE_OK) return fail_from_db();
  host_discard();
  sqlite3_file_control(db, "main", SQLITE_FCNTL_RESET_CACHE, NULL);
  for (int index = 0; index < CACHED_STATEMENTS_MAX; index++) evict(&cache[index]);
  code = sqlite3_exec(db, "PRAGMA writable_schema = RESET; PRAGMA main.locking_mode = EXCLUSIVE", NULL, NULL, NULL);
  return code == SQLITE_OK || fail_from_db();
}

// A dump writes the tables of virtual tables directly, and may quote strings as old versions of SQLite did.
static void allow_dump(void) {
  is_customized = true;
  sqlite3_db_config(db, SQLITE_DBCONFIG_DEFENSIVE, 0, NULL);
  sqlite3_db_config(db, SQLITE_DBCONFIG_DQS_DDL, 1, NULL);
  sqlite3_db_config(db, SQLITE_DBCONFIG_DQS_DML, 1, NULL);
  sqlite3_db_config(db, SQLITE_DBCONFIG_ENABLE_FKEY, 0, NULL);
}

static bool bind(sqlite3_stmt *statement, int index) {
  union {
    int64_t integer;
    double real;
  } word;
  int type = host_select_parameter(index - 1, sqlite3_bind_parameter_name(statement, index), &word);
  int code = SQLITE_OK;
  if (type == 0) return false;
  if (type == SQLITE_INTEGER) code = sqlite3_bind_int64(statement, index, word.integer);
  if (type == SQLITE_FLOAT) code = sqlite3_bind_double(statement, index, word.real);
  if (type == SQLITE_TEXT || type == SQLITE_BLOB) {
    // A null pointer would bind NULL instead of an empty value.
    char *data = malloc(word.integer + 1);
    if (!data) return fail(SQLITE_NOMEM, "out of memory");
    host_copy_parameter(data);
    code = type == SQLITE_TEXT ? sqlite3_bind_text(statement, index, data, word.integer, free)
                               : sqlite3_bind_blob(statement, index, data, word.integer, free);
  }
  return code == SQLITE_OK || fail(code, sqlite3_errstr(code));
}

static bool send_row(sqlite3_stmt *statement, int columns) {
  for (int column = 0; column < columns; column++) {
    int type = sqlite3_column_type(statement, column);
    if (type == SQLITE_NULL) {
      host_add_null();
    } else if (type == SQLITE_INTEGER) {
      host_add_integer(sqlite3_column_int64(statement, column));
    } else if (type == SQLITE_FLOAT) {
      host_add_real(sqlite3_column_double(statement, column));
    } else {
      const void *data = sqlite3_column_blob(statement, column);
      (type == SQLITE_TEXT ? host_add_text : host_add_blob)(data, sqlite3_column_bytes(statement, column));
    }
  }
  return host_end_row();
}

static bool is_one_of(sqlite3_stmt *statement, const char *const *keyword) {
  const char *text = skip_blank(sqlite3_sql(statement));
  while (*keyword && !starts_with(text, *keyword)) keyword++;
  return *keyword != NULL;
}

static bool start(sqlite3_stmt *statement) {
  bool is_write = !sqlite3_stmt_readonly(statement);
  if (options & READ_ONLY && is_write && !sqlite3_stmt_isexplain(statement)) {
    return fail(SQLITE_READONLY, "the statement writes to the database, but the call is read-only");
  }
  int parameters = sqlite3_bind_parameter_count(statement);
  if (!host_check_parameter_count(parameters)) return false;
  for (int index = 1; index <= parameters; index++) {
    if (!bind(statement, index)) return false;
  }
  if (is_write && !(options & MIGRATION) && !is_one_of(statement, QUOTA_EXEMPT_KEYWORDS)) host_require_quota();
  return true;
}

// Sends a statement's remaining rows. If `may_pause`, it sends only one batch.
static Outcome send_rows(sqlite3_stmt *statement, bool may_pause) {
  bool is_write = !sqlite3_stmt_readonly(statement);
  host_start_result();
  // The first step may prepare the statement again, with other columns.
  int code = sqlite3_step(statement), columns = sqlite3_column_count(statement);
  if (code != SQLITE_ROW && code != SQLITE_DONE) return fail_from_db();
  for (int column = 0; column < columns; column++) {
    host_add_column(sqlite3_column_name(statement, column), sqlite3_column_decltype(statement, column));
  }
  for (; code == SQLITE_ROW; code = sqlite3_step(statement)) {
    if (!send_row(statement, columns)) {
      if (!is_write) return FAILED;
      // A reset would commit a statement with RETURNING, but an interrupt rolls it back. An interrupt lasts until
      // no statement is active.
      close_all_cursors();
      sqlite3_interrupt(db);
    }
    if (may_pause && host_is_batch_full()) return PAUSED;
  }
  if (code != SQLITE_DONE) return fail_from_db();
  int64_t changes = is_write && is_one_of(statement, WRITE_KEYWORDS) ? sqlite3_changes64(db) : 0;
  host_end_result(changes, sqlite3_last_insert_rowid(db));
  return FINISHED;
}

// Runs a statement, and takes ownership of it. Only the last one of a text can become a cursor.
static bool run(CachedStatement entry, bool is_last) {
  bool may_pause =
      is_last && options & OPEN_CURSOR && cursor_count < OPEN_CURSORS_MAX && sqlite3_stmt_readonly(entry.statement);
  Outcome outcome = start(entry.statement) ? send_rows(entry.statement, may_pause) : FAILED;
  if (outcome == PAUSED) {
    cursors[cursor_count++] = (Cursor){cursor_id, entry};
  } else {
    release(entry);
  }
  return outcome != FAILED;
}

static void read_cursor(Cursor *cursor) {
  if (!cursor) {
    fail(SQLITE_ABORT, "the cursor has been closed, possibly by a statement that exceeded a limit");
  } else if (send_rows(cursor->entry.statement, true) != PAUSED) {
    close_cursor(cursor);
  }
}

// Runs each statement of `text`, and takes ownership of it.
static void run_text(char *text, uint32_t bytes) {
  for (int index = 0; index < CACHED_STATEMENTS_MAX && cache[index].text; index++) {
    if (cache[index].bytes == bytes && memcmp(cache[index].text, text, bytes) == 0) {
      free(text);
      run(take_cached(index), true);
      return;
    }
  }
  const char *first = skip_blank(text), *rest = first;
  // A pragma takes effect when it is prepared.
  bool is_cacheable = bytes <= CACHED_TEXT_BYTES_MAX && !(options & MIGRATION) && !starts_with(first, "PRAGMA");
  for (bool is_ok = *rest || host_check_parameter_count(0); is_ok && *rest; is_cacheable = false) {
    if (rest != first || options & DUMP) script = text, script_position = rest;
    sqlite3_stmt *statement;
    foreign_keys_setting = -1;
    if (sqlite3_prepare_v2(db, rest, -1, &statement, &rest) != SQLITE_OK) {
      fail_from_db();
      break;
    }
    // SQLite ignores this pragma inside a transaction, and rebuilding a table would then empty its children.
    if (foreign_keys_setting >= 0) sqlite3_db_config(db, SQLITE_DBCONFIG_ENABLE_FKEY, foreign_keys_setting, NULL);
    rest = skip_blank(rest);
    if (statement && is_cacheable && !*rest) {
      run((CachedStatement){text, bytes, statement}, true);
      return;
    }
    if (*rest && options & HAS_VALUES) {
      is_ok = fail(SQLITE_MISUSE, "parameters can only be bound to a single statement");
      sqlite3_finalize(statement);
    } else if (statement) {
      is_ok = run((CachedStatement){.statement = statement}, !*rest);
    }
    // The next statement may open a transaction, whose failure must not undo this one.
    if (is_ok && *rest && !(options & MIGRATION) && sqlite3_get_autocommit(db)) is_ok = host_flush();
  }
  script = script_position = NULL;
  free(text);
}

static void run_host_text(uint32_t bytes) {
  char *text = malloc(bytes + 1);
  if (!text) {
    fail(SQLITE_NOMEM, "out of memory");
    return;
  }
  host_copy_statement(text);
  text[bytes] = 0;
  run_text(text, bytes);
}

// Runs the host's statement, which has `bytes` bytes, or uses a cursor. Returns the state of the connection.
__attribute__((export_name("execute"))) uint32_t execute(uint32_t bytes, uint32_t value_bytes_max,
                                                         uint32_t new_options, uint64_t new_cursor_id) {
  options = new_options;
  cursor_id = new_cursor_id;
  may_orphan_rows = false;
  if (options & REOPEN && !reopen()) return IS_CUSTOMIZED;
  if (options & DISCARD && !discard()) return IS_CUSTOMIZED;
  if (options & DUMP) allow_dump();
  sqlite3_update_hook(db, options & MIGRATION ? note_row : NULL, NULL);
  int64_t changes_before = sqlite3_total_changes64(db);
  if (options & NEW_CALL) {
    close_all_cursors();
    sqlite3_set_last_insert_rowid(db, 0);
  }
  sqlite3_limit(db, SQLITE_LIMIT_LENGTH, value_bytes_max);
  if (options & MIGRATION) sqlite3_db_config(db, SQLITE_DBCONFIG_ENABLE_FKEY, 0, NULL);
  if (options & READ_CURSOR) {
    read_cursor(find_cursor());
  } else if (options & CLOSE_CURSOR) {
    close_cursor(find_cursor());
  } else {
    run_host_text(bytes);
  }
  if (options & MIGRATION) sqlite3_db_config(db, SQLITE_DBCONFIG_ENABLE_FKEY, 1, NULL);
  may_orphan_rows |= sqlite3_total_changes64(db) != changes_before;
  return (sqlite3_get_autocommit(db) ? 0 : IN_TRANSACTION) | (is_customized ? IS_CUSTOMIZED : 0) |
         (may_orphan_rows ? MAY_ORPHAN_ROWS : 0) | (find_cursor() ? HAS_CURSOR : 0) |
         (cursor_count == OPEN_CURSORS_MAX ? HAS_ALL_CURSORS : 0);
}
