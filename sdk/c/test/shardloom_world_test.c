// Tests of how `shardloom_world.h` finds, asks and ends `shardloom test-host`, on the machine that builds: `./test.sh`.

#define _POSIX_C_SOURCE 200809L

#include "../conformance/handler.c"
#include "shardloom_world.h"

#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

extern int world_answer_wait_s;

static void write_file(const char *name, const char *text) {
  FILE *file = fopen(name, "w");
  CHECK(file && fputs(text, file) >= 0 && fclose(file) == 0 && chmod(name, 0700) == 0);
}

// Runs a test in a process of its own, which is to end with this code and say these words. Its world has the same standard
// error: that is closed only when both have ended.
static bool ends(void (*test)(void), int code, const char *words) {
  int said[2], status;
  CHECK(pipe(said) == 0);
  pid_t process = fork();
  if (process == 0) {
    dup2(said[1], STDERR_FILENO);
    test();
    exit(0);
  }
  close(said[1]);
  char text[4096] = {0};
  size_t len = 0;
  for (ssize_t more; (more = read(said[0], text + len, sizeof text - 1 - len)) > 0;) len += (size_t)more;
  close(said[0]);
  CHECK(waitpid(process, &status, 0) == process);
  bool right = WIFEXITED(status) && WEXITSTATUS(status) == code && strstr(text, words) && !strstr(text, "Sanitizer");
  if (!right) fputs(text, stderr);
  return right;
}

static void ask_another_program(void) {
  setenv("SHARDLOOM_BIN", "./program", 1);
  world_answer_wait_s = 1;
  world_reset();
}

static void a_program_that_is_missing_or_silent_or_another_one_ends_the_test_in_words(void) {
  CHECK(ends(ask_another_program, 1, "the test host (./program) failed to start: No such file"));
  write_file("program", "#!/bin/sh\nexec sleep 600\n");
  CHECK(ends(ask_another_program, 1, "is not responding"));
  write_file("program", "#!/bin/sh\n");
  CHECK(ends(ask_another_program, 1, "exited: check stderr"));
  write_file("program", "#!/bin/sh\necho hello there\n");
  CHECK(ends(ask_another_program, 1, "unexpected response"));
  CHECK(unlink("program") == 0);
}

static void crash(void) {
  world_reset();
  _exit(3);
}

static void call_in_a_project(void) {
  REPLIES("ada", "config", "greeting", "hello");
  world_set_config("greeting", "");
  REPLIES("ada", "config", "greeting", "");
  world_reset();
  REPLIES("ada", "config", "greeting", "hello");
  REPLIES("ada", "later", "50", "");
  REPLIES("ada", "put", "1", "");
  REPLIES("bob", "later", "70", "");
  CHECK(world.rows_len == 0 && world_timer_of("ada", "later") && world_calendar.timers.len == 2);
  sl_failure failure;
  CHECK(!sl_message_send_to(sl_c("mail"), sl_c("k"), sl_c("m"), sl_c(""), &failure) && failure.tag == SL_FAILED);
  shard_handler_string_free(&failure.val.failed);
  REPLIES("ada", "delete", "", "");
}

static void scope_grants_settings_and_read_only_methods_are_those_of_the_project(void) {
  write_file("shardloom.toml", "name = 'shop'\nlanguage = 'c'\n[deploy]\nstate_scope = 'object'\nread_only = ['delete']\n"
                               "[deploy.config]\ngreeting = 'hello'\n");
  CHECK(ends(call_in_a_project, 1, "\"delete\" tried to write, but is listed under read_only"));
  CHECK(unlink("shardloom.toml") == 0);
}

static void ask_a_workload_without_answers(void) {
  sl_bytes price;
  sl_ask_error error;
  WORLD_ASK("begin", sl_c("ada"), sl_c(""));
  sl_ask_of(sl_c("catalog"), sl_c("tea"), sl_c("price"), sl_c(""), &price, &error);
}

static void write_in_a_question(void) {
  sl_reply reply;
  sl_failure failure;
  world_question("ada", "put", "", &reply, &failure);
}

static void a_mistake_with_a_question_ends_the_test_in_words(void) {
  CHECK(ends(ask_a_workload_without_answers, 1, "no mock reply for a query to another workload: add world_set_answers(\"catalog\""));
  CHECK(ends(write_in_a_question, 1, "tried to write, but was called as a query"));
}

static void a_refused_call_leaves_nothing(void) {
  REPLIES("ada", "put", "kept", "");
  REFUSES("ada", "rollback", "lost", SL_FAILED);
  REPLIES("ada", "get", "", "kept");
}

static void a_value_may_be_longer_than_a_pipe_holds(void) {
  static char value[200001];
  memset(value, 'v', sizeof value - 1);
  REPLIES("ada", "put", value, "");
  REPLIES("ada", "get", "", value);
}

int main(void) {
  // SHARDLOOM_BIN may be a path from the directory in which the test begins.
  char directory[] = "/tmp/shardloom-world-XXXXXX", begun[4096], program[8192];
  const char *named = getenv("SHARDLOOM_BIN");
  CHECK(getcwd(begun, sizeof begun) && mkdtemp(directory) && chdir(directory) == 0);
  if (named && *named != '/' && strchr(named, '/')) {
    snprintf(program, sizeof program, "%s/%s", begun, named);
    setenv("SHARDLOOM_BIN", program, 1);
  }
  // These come first: a process that is forked later would share the world of this one.
  a_program_that_is_missing_or_silent_or_another_one_ends_the_test_in_words();
  CHECK(ends(crash, 3, ""));
  scope_grants_settings_and_read_only_methods_are_those_of_the_project();
  a_mistake_with_a_question_ends_the_test_in_words();
  a_refused_call_leaves_nothing();
  a_value_may_be_longer_than_a_pipe_holds();
  CHECK(chdir(begun) == 0 && rmdir(directory) == 0);
  return world_end();
}
