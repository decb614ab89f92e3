// Implements the imports of `sql.wit` with the test host's SQL commands. `shardloom_world.h` includes it.

#ifndef SHARDLOOM_SQL_IMPORTS_H
#define SHARDLOOM_SQL_IMPORTS_H

#include "shardloom_sql.h"

static inline void world_append_field(sl_buffer *fields, sl_bytes field) { sl_append(fields, &field, sizeof field); }

static inline world_said world_ask_fields(const char *command, sl_buffer fields) {
  return world_ask(command, world_keep(fields.ptr), fields.len / sizeof(sl_bytes));
}

static inline sl_bytes world_encode_sql_value(const shardloom_shard_sql_sql_value_t *value) {
  sl_buffer field = {0};
  sl_append(&field, &"nirtb"[value->tag], 1);
  if (value->tag == SL_SQL_TEXT) sl_append(&field, value->val.text.ptr, value->val.text.len);
  if (value->tag == SL_SQL_BLOB) sl_append(&field, value->val.blob.ptr, value->val.blob.len);
  if (value->tag == SL_SQL_INTEGER || value->tag == SL_SQL_REAL) {
    uint64_t bits;
    memcpy(&bits, &value->val, sizeof bits);
    for (int shift = 56; shift >= 0; shift -= 8) sl_append(&field, &(uint8_t){(uint8_t)(bits >> shift)}, 1);
  }
  return (sl_bytes){world_keep(field.ptr), field.len};
}

static inline shardloom_shard_sql_sql_value_t world_decode_sql_value(sl_bytes field) {
  static const char tags[] = "nirtb";
  shardloom_shard_sql_sql_value_t value = {.tag = (uint8_t)(strchr(tags, field.ptr[0]) - tags)};
  sl_bytes data = {field.ptr + 1, field.len - 1};
  if (value.tag == SL_SQL_TEXT) value.val.text = world_text(world_copy(data));
  if (value.tag == SL_SQL_BLOB) value.val.blob = world_copy(data);
  if (value.tag == SL_SQL_INTEGER || value.tag == SL_SQL_REAL) {
    uint64_t bits = 0;
    for (size_t at = 0; at < data.len; at++) bits = bits << 8 | data.ptr[at];
    memcpy(&value.val, &bits, sizeof bits);
  }
  return value;
}

static inline int64_t world_signed_number(sl_bytes field) {
  bool is_negative = field.ptr[0] == '-';
  return (int64_t)(is_negative ? -world_number((sl_bytes){field.ptr + 1, field.len - 1}) : world_number(field));
}

// Allocates a list as the bindings do: an empty one owns no memory.
static inline void *world_alloc_list(size_t len, size_t size) { return len > 0 ? sl_alloc(len * size) : NULL; }

// Copies every second field, because a response alternates between the names and the types of the columns.
static inline sl_sql_texts world_column_texts(const sl_bytes *fields, size_t columns) {
  sl_sql_texts texts = {world_alloc_list(columns, sizeof *texts.ptr), columns};
  for (size_t at = 0; at < columns; at++) texts.ptr[at] = world_text(world_copy(fields[2 * at]));
  return texts;
}

static inline shardloom_shard_sql_result_set_t world_decode_result_set(world_said response) {
  size_t columns = (size_t)world_number(response.values[2]), first_value = 3 + 2 * columns;
  size_t rows = columns > 0 ? (response.len - first_value) / columns : 0;
  shardloom_shard_sql_result_set_t set = {
      .columns = world_column_texts(response.values + 3, columns),
      .column_types = world_column_texts(response.values + 3 + (columns > 0), columns),
      .rows = {world_alloc_list(rows, sizeof *set.rows.ptr), rows},
      .changes = world_number(response.values[0]),
      .last_insert_rowid = world_signed_number(response.values[1]),
  };
  const sl_bytes *field = response.values + first_value;
  for (size_t row = 0; row < rows; row++) {
    shardloom_shard_sql_list_sql_value_t values = {world_alloc_list(columns, sizeof *values.ptr), columns};
    for (size_t column = 0; column < columns; column++) values.ptr[column] = world_decode_sql_value(*field++);
    set.rows.ptr[row] = values;
  }
  return set;
}

void shardloom_shard_sql_set_migrations(shardloom_shard_sql_list_migration_t *migrations) {
  sl_buffer fields = {0};
  for (size_t at = 0; at < migrations->len; at++) {
    world_append_field(&fields, sl_view(migrations->ptr[at].name));
    world_append_field(&fields, sl_view(migrations->ptr[at].script));
  }
  world_ask_fields("sql-migrations", fields);
}

bool shardloom_shard_sql_execute(sl_text *statement, shardloom_shard_sql_list_sql_value_t *values, sl_sql_texts *names,
                                 shardloom_shard_sql_result_set_t *set, shardloom_shard_sql_sql_error_t *error) {
  sl_buffer fields = {0};
  world_append_field(&fields, sl_view(*statement));
  world_append_field(&fields, world_decimal(names->len));
  for (size_t at = 0; at < names->len; at++) world_append_field(&fields, sl_view(names->ptr[at]));
  for (size_t at = 0; at < values->len; at++) world_append_field(&fields, world_encode_sql_value(&values->ptr[at]));
  world_said response = world_ask_fields("sql", fields);
  if (response.tag == WORLD_OK) {
    *set = world_decode_result_set(response);
    return true;
  }
  if (response.tag != WORLD_SQL_ERROR) CHECK(!"unexpected response to a statement");
  error->code = (uint32_t)world_number(response.values[0]);
  error->name = world_text(world_copy(response.values[1]));
  error->message = world_text(world_copy(response.values[2]));
  return false;
}

bool shardloom_shard_sql_in_transaction(void) { return sl_equal(world_ask("sql-in-transaction", NULL, 0).values[0], sl_c("true")); }

#endif
