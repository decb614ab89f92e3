// The object's SQLite database. It requires object scope. Include this header after `shardloom.h` or `shardloom_http.h`.
//
//     static const sl_migration migrations[] = {{"todos", "CREATE TABLE todos(title TEXT)"}};
//     static const sl_database db = SL_DATABASE(migrations);
//
//     sl_sql(&db, "INSERT INTO todos VALUES (?)", SL_ARGS(sl_sql_text(title)), NULL, failure)
//
// A statement runs on the object whose call is in progress, and commits or rolls back with that call.

#ifndef SHARDLOOM_SQL_H
#define SHARDLOOM_SQL_H

#ifndef SHARDLOOM_BASE_H
#error "include shardloom.h or shardloom_http.h before shardloom_sql.h"
#endif

// Primary result codes. Compare them with `result.code & 0xff`.
enum { SL_SQLITE_NOMEM = 7, SL_SQLITE_READONLY = 8, SL_SQLITE_FULL = 13, SL_SQLITE_TOOBIG = 18, SL_SQLITE_CONSTRAINT = 19, SL_SQLITE_MISUSE = 21 };

// One step in the history of the schema. Errors use `name`. `script` has any number of statements.
typedef struct {
  const char *name;
  const char *script;
} sl_migration;

// The database and its migrations, which must be a static array. Use `{0}` for a database without migrations.
typedef struct {
  const sl_migration *migrations;
  size_t migrations_len;
} sl_database;

#define SL_DATABASE(migrations) {migrations, sizeof(migrations) / sizeof(migrations)[0]}

enum sl_sql_type {
  SL_SQL_NULL = SHARDLOOM_SHARD_SQL_SQL_VALUE_NULL,
  SL_SQL_INTEGER = SHARDLOOM_SHARD_SQL_SQL_VALUE_INTEGER,
  SL_SQL_REAL = SHARDLOOM_SHARD_SQL_SQL_VALUE_REAL,
  SL_SQL_TEXT = SHARDLOOM_SHARD_SQL_SQL_VALUE_TEXT,
  SL_SQL_BLOB = SHARDLOOM_SHARD_SQL_SQL_VALUE_BLOB,
};

// An argument or a column. The fields of the other types are zero.
typedef struct {
  enum sl_sql_type type;
  int64_t integer;
  double real;
  // The text or blob. It is borrowed, and not NUL-terminated.
  sl_bytes bytes;
  // The name of an argument that is bound by name, or NULL.
  const char *name;
} sl_sql_value;

static inline sl_sql_value sl_sql_null(void) { return (sl_sql_value){.type = SL_SQL_NULL}; }
static inline sl_sql_value sl_sql_integer(int64_t integer) { return (sl_sql_value){.type = SL_SQL_INTEGER, .integer = integer}; }
static inline sl_sql_value sl_sql_real(double real) { return (sl_sql_value){.type = SL_SQL_REAL, .real = real}; }
static inline sl_sql_value sl_sql_text(sl_bytes text) { return (sl_sql_value){.type = SL_SQL_TEXT, .bytes = text}; }
static inline sl_sql_value sl_sql_blob(sl_bytes bytes) { return (sl_sql_value){.type = SL_SQL_BLOB, .bytes = bytes}; }

// Binds a value by name, with or without the name's prefix. Either all arguments of a statement have names, or none.
static inline sl_sql_value sl_sql_named(const char *name, sl_sql_value value) {
  value.name = name;
  return value;
}

typedef struct {
  const sl_sql_value *ptr;
  size_t len;
} sl_sql_args;

#define SL_ARGS(...) ((sl_sql_args){(sl_sql_value[]){__VA_ARGS__}, sizeof((sl_sql_value[]){__VA_ARGS__}) / sizeof(sl_sql_value)})
#define SL_NO_ARGS ((sl_sql_args){NULL, 0})

// The result of a statement. Free it with `sl_sql_end`. After a failure, it has only `code` and needs no freeing.
typedef struct {
  // SQLite's extended result code, or 0 on success.
  uint32_t code;
  size_t rows;
  size_t columns;
  // The number of rows that the statement inserted, updated or deleted.
  uint64_t changes;
  // The rowid of the call's most recent insert, or 0 if there was none.
  int64_t last_insert_rowid;
  shardloom_shard_sql_result_set_t set;
} sl_sql_result;

// The bindings name `list<string>` after their world.
typedef __typeof__(((sl_sql_result *)0)->set.columns) sl_sql_texts;

// The database whose migrations the host last received. It is weak, so that all source files share it.
__attribute__((weak)) sl_database sl_sql_current_database;

// Returns a value of a result, or a NULL value if there is no such row or column. It is valid until `sl_sql_end`.
static inline sl_sql_value sl_sql_at(const sl_sql_result *result, size_t row, size_t column) {
  if (row >= result->rows || column >= result->columns) return sl_sql_null();
  const shardloom_shard_sql_sql_value_t *value = &result->set.rows.ptr[row].ptr[column];
  switch (value->tag) {
    case SL_SQL_INTEGER: return sl_sql_integer(value->val.integer);
    case SL_SQL_REAL: return sl_sql_real(value->val.real);
    case SL_SQL_TEXT: return sl_sql_text(sl_view(value->val.text));
    case SL_SQL_BLOB: return sl_sql_blob(value->val.blob);
    default: return sl_sql_null();
  }
}

// Returns the name of a column, which is empty if there is no such column. It is valid until `sl_sql_end`.
static inline sl_bytes sl_sql_column(const sl_sql_result *result, size_t column) {
  return column < result->columns ? sl_view(result->set.columns.ptr[column]) : (sl_bytes){NULL, 0};
}

static inline void sl_sql_free_text(sl_text text) {
  if (text.len > 0) free(text.ptr);
}

static inline void sl_sql_free_texts(sl_sql_texts texts) {
  for (size_t at = 0; at < texts.len; at++) sl_sql_free_text(texts.ptr[at]);
  if (texts.len > 0) free(texts.ptr);
}

static inline void sl_sql_end(sl_sql_result *result) {
  for (size_t row = 0; row < result->rows; row++) {
    for (size_t column = 0; column < result->columns; column++) {
      sl_sql_value value = sl_sql_at(result, row, column);
      sl_free(&value.bytes);
    }
    if (result->columns > 0) free(result->set.rows.ptr[row].ptr);
  }
  if (result->rows > 0) free(result->set.rows.ptr);
  sl_sql_free_texts(result->set.columns);
  sl_sql_free_texts(result->set.column_types);
  *result = (sl_sql_result){0};
}

static inline sl_text sl_sql_c(const char *text) { return (sl_text){sl_c(text).ptr, strlen(text)}; }

// Sends the migrations unless the host has them. Returns false if one is not UTF-8.
static inline bool sl_sql_set_migrations(const sl_database *database) {
  size_t len = database->migrations_len;
  if (database->migrations == sl_sql_current_database.migrations && len == sl_sql_current_database.migrations_len) return true;
  shardloom_shard_sql_list_migration_t list = {sl_alloc(len * sizeof *list.ptr), len};
  bool is_utf8 = true;
  for (size_t at = 0; at < len; at++) {
    sl_migration migration = database->migrations[at];
    is_utf8 = is_utf8 && sl_is_utf8(sl_c(migration.name)) && sl_is_utf8(sl_c(migration.script));
    list.ptr[at] = (shardloom_shard_sql_migration_t){sl_sql_c(migration.name), sl_sql_c(migration.script)};
  }
  if (is_utf8) {
    shardloom_shard_sql_set_migrations(&list);
    sl_sql_current_database = *database;
  }
  free(list.ptr);
  return is_utf8;
}

// Returns the reason why a statement cannot be sent, or NULL. The host traps on text that is not UTF-8.
static inline const char *sl_sql_check(const char *statement, sl_sql_args args) {
  if (!sl_is_utf8(sl_c(statement))) return "the statement is not UTF-8";
  for (size_t at = 0; at < args.len; at++) {
    sl_sql_value arg = args.ptr[at];
    if (!arg.name != !args.ptr[0].name) return "cannot mix named and positional arguments";
    if (arg.name && !sl_is_utf8(sl_c(arg.name))) return "the name of an argument is not UTF-8";
    if (arg.type == SL_SQL_TEXT && !sl_is_utf8(arg.bytes)) return "a text argument is not UTF-8: bind it as a blob";
  }
  return NULL;
}

static inline bool sl_sql_execute(const char *statement, sl_sql_args args, shardloom_shard_sql_result_set_t *set,
                                  shardloom_shard_sql_sql_error_t *error) {
  shardloom_shard_sql_list_sql_value_t values = {sl_alloc(args.len * sizeof *values.ptr), args.len};
  sl_sql_texts names = {sl_alloc(args.len * sizeof *names.ptr), 0};
  for (size_t at = 0; at < args.len; at++) {
    sl_sql_value arg = args.ptr[at];
    shardloom_shard_sql_sql_value_t *value = &values.ptr[at];
    value->tag = (uint8_t)arg.type;
    if (arg.type == SL_SQL_INTEGER) value->val.integer = arg.integer;
    if (arg.type == SL_SQL_REAL) value->val.real = arg.real;
    if (arg.type == SL_SQL_TEXT) value->val.text = (sl_text){arg.bytes.ptr, arg.bytes.len};
    if (arg.type == SL_SQL_BLOB) value->val.blob = arg.bytes;
    if (arg.name) names.ptr[names.len++] = sl_sql_c(arg.name);
  }
  sl_text text = sl_sql_c(statement);
  bool is_ok = shardloom_shard_sql_execute(&text, &values, &names, set, error);
  free(values.ptr);
  free(names.ptr);
  return is_ok;
}

static inline bool sl_sql_fail(uint32_t code, sl_bytes name, sl_bytes message, sl_sql_result *result, sl_refusal *refusal) {
  if (result) *result = (sl_sql_result){.code = code};
  if (!refusal) return false;
  sl_buffer text = {0};
  sl_append(&text, name.ptr, name.len);
  sl_append_c(&text, ": ");
  sl_append(&text, message.ptr, message.len);
  sl_host_refused(refusal, false, sl_view_buffer(&text));
  free(text.ptr);
  return false;
}

// Applies the migrations that the object lacks, and runs a statement. Without arguments, `statement` may contain several
// statements. On an error, returns false and sets `result->code`, and sets the refusal to `NAME: message`. Both `result` and
// `refusal` may be NULL.
static inline bool sl_sql(const sl_database *database, const char *statement, sl_sql_args args, sl_sql_result *result,
                          sl_refusal *refusal) {
  const char *misuse = sl_sql_set_migrations(database) ? sl_sql_check(statement, args) : "a migration is not UTF-8";
  if (misuse) return sl_sql_fail(SL_SQLITE_MISUSE, sl_c("SQLITE_MISUSE"), sl_c(misuse), result, refusal);
  shardloom_shard_sql_result_set_t set;
  shardloom_shard_sql_sql_error_t error;
  if (!sl_sql_execute(statement, args, &set, &error)) {
    sl_sql_fail(error.code, sl_view(error.name), sl_view(error.message), result, refusal);
    sl_sql_free_text(error.name);
    sl_sql_free_text(error.message);
    return false;
  }
  sl_sql_result outcome = {0, set.rows.len, set.columns.len, set.changes, set.last_insert_rowid, set};
  if (result) *result = outcome;
  else sl_sql_end(&outcome);
  return true;
}

// Returns whether a `BEGIN` or `SAVEPOINT` is open. A call fails if it replies while one is.
static inline bool sl_sql_in_transaction(void) { return shardloom_shard_sql_in_transaction(); }

#endif
