// The SQL methods of both conformance guests. Each appends its reply to `text`, or sets the refusal and returns false.

#include "shardloom_sql.h"

typedef bool sql_method(sl_bytes body, sl_buffer *text, sl_refusal *refusal);

static const sl_migration migrations[] = {
    {"0001_items.sql", "CREATE TABLE items(id INTEGER PRIMARY KEY, name TEXT NOT NULL UNIQUE); CREATE TABLE copies(value);"},
    {"0002_size.sql", "ALTER TABLE items ADD COLUMN size INTEGER;"},
};
static const sl_database db = SL_DATABASE(migrations);

static bool run_body(sl_bytes body, sl_sql_result *result, sl_refusal *refusal) {
  sl_buffer statement = {0};
  sl_append(&statement, body.ptr, body.len);
  sl_append(&statement, "", 1);
  bool is_ok = sl_sql(&db, (const char *)statement.ptr, SL_NO_ARGS, result, refusal);
  free(statement.ptr);
  return is_ok;
}

static bool first_text(sl_bytes body, sl_buffer *text, sl_refusal *refusal) {
  sl_sql_result result;
  if (!run_body(body, &result, refusal)) return false;
  sl_bytes value = sl_sql_at(&result, 0, 0).bytes;
  sl_append(text, value.ptr, value.len);
  sl_sql_end(&result);
  return true;
}

static bool copy_row(sl_bytes body, sl_buffer *text, sl_refusal *refusal) {
  (void)text;
  sl_sql_result result;
  bool is_ok = run_body(body, &result, refusal);
  for (size_t column = 0; is_ok && column < result.columns; column++) {
    is_ok = sl_sql(&db, "INSERT INTO copies(value) VALUES (?)", SL_ARGS(sl_sql_at(&result, 0, column)), NULL, refusal);
  }
  sl_sql_end(&result);
  return is_ok;
}

static bool insert_item(sl_bytes body, sl_buffer *text, sl_refusal *refusal) {
  sl_sql_args args = SL_ARGS(sl_sql_named("size", sl_sql_integer(9007199254740993)), sl_sql_named("name", sl_sql_text(body)));
  sl_sql_result result;
  if (!sl_sql(&db, "INSERT INTO items(name, size) VALUES (:name, :size)", args, &result, refusal)) return false;
  sl_append_decimal(text, result.changes);
  sl_append_c(text, " ");
  sl_append_decimal(text, (uint64_t)result.last_insert_rowid);
  sl_sql_end(&result);
  return true;
}
