// Tests of `shardloom_sql.h`, on the test host.

#include "shardloom.h"
#include "shardloom_sql.h"

static const sl_migration migrations[] = {
    {"items", "CREATE TABLE items(name TEXT UNIQUE)"},
    {"notes", "ALTER TABLE items ADD COLUMN note TEXT DEFAULT 'none'"},
};
static const sl_database db = SL_DATABASE(migrations);

// Inserts the body and replies with the number of rows. The method `fail` rejects the call, and `undo` rolls back a savepoint.
static bool answer(sl_request *request, sl_reply *reply, sl_failure *failure) {
  if (!sl_sql(&db, "SAVEPOINT item", SL_NO_ARGS, NULL, failure)) return false;
  if (!sl_sql(&db, "INSERT INTO items(name) VALUES (?)", SL_ARGS(sl_sql_text(request->body)), NULL, failure)) return false;
  if (sl_is(request->method, "undo") && !sl_sql(&db, "ROLLBACK TO item", SL_NO_ARGS, NULL, failure)) return false;
  if (sl_sql_in_transaction() && !sl_sql(&db, "RELEASE item", SL_NO_ARGS, NULL, failure)) return false;
  if (sl_is(request->method, "fail")) return sl_conflict(failure, "as asked");
  sl_sql_result result;
  if (!sl_sql(&db, "SELECT note FROM items", SL_NO_ARGS, &result, failure)) return false;
  sl_buffer count = {0};
  sl_append_decimal(&count, result.rows);
  sl_sql_end(&result);
  return sl_reply_take_text(reply, count);
}

SL_SERVE(answer)

#include "shardloom_world.h"

static void reset(void) {
  world_reset();
  WORLD_ASK("declare", sl_c("{\"state_scope\":\"object\"}"));
  REPLIES("ada", "add", "pen", "1");
}

static void check_error(const sl_database *database, const char *statement, sl_sql_args args, uint32_t code, const char *message) {
  sl_sql_result result;
  sl_failure failure;
  CHECK(!sl_sql(database, statement, args, &result, &failure) && (result.code & 0xff) == code);
  CHECK(failure.tag == SL_FAILED && sl_is(failure.val.failed, message));
  shard_handler_string_free(&failure.val.failed);
  CHECK(!sl_sql(database, statement, args, NULL, NULL));
}

static void rows_commit_with_the_call_of_their_object(void) {
  reset();
  REFUSES("ada", "fail", "lost", SL_CONFLICT);
  REFUSES("ada", "add", "pen", SL_FAILED);
  REPLIES("ada", "undo", "undone", "1");
  REPLIES("ada", "add", "ink", "2");
  REPLIES("bob", "add", "pen", "1");
}

static void values_round_trip(void) {
  reset();
  sl_bytes text = {(uint8_t *)"a\0\xc3\xbc", 4}, empty = {NULL, 0};
  sl_sql_args args = SL_ARGS(sl_sql_null(), sl_sql_integer(INT64_MIN), sl_sql_real(0.1), sl_sql_text(text), sl_sql_text(empty),
                             sl_sql_blob(sl_c("\xff")), sl_sql_blob(empty));
  sl_sql_result result;
  CHECK(sl_sql(&db, "SELECT ? AS first, ?, ?, ?, ?, ?, ?", args, &result, NULL) && result.rows == 1 && result.columns == args.len);
  for (size_t at = 0; at < args.len; at++) {
    sl_sql_value bound = args.ptr[at], read = sl_sql_at(&result, 0, at);
    CHECK(read.type == bound.type && read.integer == bound.integer && read.real == bound.real && sl_equal(read.bytes, bound.bytes));
  }
  CHECK(sl_equal(sl_sql_column(&result, 0), sl_c("first")) && sl_sql_column(&result, args.len).len == 0);
  CHECK(sl_sql_at(&result, 1, 1).type == SL_SQL_NULL && sl_sql_at(&result, 0, args.len).type == SL_SQL_NULL);
  sl_sql_end(&result);
}

static void named_arguments_and_changes(void) {
  reset();
  sl_sql_args args = SL_ARGS(sl_sql_named("second", sl_sql_integer(-9)), sl_sql_named(":first", sl_sql_integer(7)));
  sl_sql_result result;
  CHECK(sl_sql(&db, "INSERT INTO items(rowid) VALUES (:first), (:second)", args, &result, NULL));
  CHECK(result.changes == 2 && result.last_insert_rowid == -9 && result.rows == 0);
  sl_sql_end(&result);
}

static void errors_have_a_code_and_a_message(void) {
  static const sl_migration invalid[] = {{"latin-1", "-- \xfc"}};
  reset();
  check_error(&db, "INSERT INTO items(name) VALUES ('pen')", SL_NO_ARGS, SL_SQLITE_CONSTRAINT,
              "SQLITE_CONSTRAINT_UNIQUE: UNIQUE constraint failed: items.name");
  check_error(&db, "SELECT ?", SL_ARGS(sl_sql_text(sl_c("\xff"))), SL_SQLITE_MISUSE,
              "SQLITE_MISUSE: a text argument is not UTF-8: bind it as a blob");
  check_error(&db, "SELECT :a, ?", SL_ARGS(sl_sql_named("a", sl_sql_null()), sl_sql_null()), SL_SQLITE_MISUSE,
              "SQLITE_MISUSE: cannot mix named and positional arguments");
  check_error(&(sl_database)SL_DATABASE(invalid), "SELECT 1", SL_NO_ARGS, SL_SQLITE_MISUSE, "SQLITE_MISUSE: a migration is not UTF-8");
}

int main(void) {
  rows_commit_with_the_call_of_their_object();
  values_round_trip();
  named_arguments_and_changes();
  errors_have_a_code_and_a_message();
  return world_end();
}
