// The functions that the node provides to SQLite. `../src/sql/sandbox.rs` implements them.

#include <stdbool.h>
#include <stdint.h>

#define HOST(name) __attribute__((import_module("host"), import_name(#name)))

enum { PAGE_BYTES = 4096 };

// The database file. Pages are numbered from 1. A change returns false if it exceeds a limit.
HOST(page_count) uint32_t host_page_count(void);
HOST(read_page) void host_read_page(uint32_t number, void *page);
HOST(write_page) bool host_write_page(uint32_t number, const void *page);
HOST(truncate) bool host_truncate(uint32_t page_count);
// Moves the changes so far into the call's transaction.
HOST(flush) bool host_flush(void);
// Drops the changes since the last flush.
HOST(discard) void host_discard(void);
// Returns whether a page is unchanged since the last flush, and reads a page as it was then.
HOST(is_page_stored) bool host_is_page_stored(uint32_t number);
HOST(read_stored_page) void host_read_stored_page(uint32_t number, void *page);
// Makes the next flush subject to the quotas.
HOST(require_quota) void host_require_quota(void);

// The changes of a migration: an action of the authorizer, and a row that was inserted or updated.
HOST(note_action) void host_note_action(int action, const char *table, const char *column);
HOST(note_row) void host_note_row(const char *table, int64_t rowid);

HOST(random) void host_random(void *buffer, uint32_t bytes);
HOST(unix_time_ms) int64_t host_unix_time_ms(void);

// The statement and its parameters.
HOST(copy_statement) void host_copy_statement(char *buffer);
HOST(check_parameter_count) bool host_check_parameter_count(uint32_t count);
// Selects a parameter's value and returns its type, or 0 if there is none. `word` receives the number, or the
// length of a text or blob.
HOST(select_parameter) int host_select_parameter(uint32_t index, const char *name, void *word);
HOST(copy_parameter) void host_copy_parameter(void *buffer);

// The result. `host_end_row` returns false if the result exceeds its limit.
HOST(start_result) void host_start_result(void);
HOST(add_column) void host_add_column(const char *name, const char *type);
HOST(add_null) void host_add_null(void);
HOST(add_integer) void host_add_integer(int64_t value);
HOST(add_real) void host_add_real(double value);
HOST(add_text) void host_add_text(const void *text, uint32_t bytes);
HOST(add_blob) void host_add_blob(const void *blob, uint32_t bytes);
HOST(end_row) bool host_end_row(void);
HOST(is_batch_full) bool host_is_batch_full(void);
HOST(end_result) void host_end_result(int64_t changes, int64_t last_insert_rowid);
// Reports an error. The host retains the first one, which may be its own.
HOST(fail) void host_fail(int code, const char *message);

// Makes the file inaccessible, or accessible again. Defined in `vfs.c`.
void vfs_set_detached(bool is_detached);
bool vfs_is_detached(void);
