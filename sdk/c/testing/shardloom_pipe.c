// Starts `shardloom test-host`, and exchanges lines with it. Only this file knows of POSIX.
//
// `test.sh` compiles it apart, so that a handler may have functions named `read`, `poll` or `pause`. Where WORLD_PIPE_APART is not
// defined, `shardloom_lines.h` includes it.

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <spawn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/types.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

// The headers leave these out in strict C11.
extern char **environ;
int kill(pid_t process, int signal);

// Seconds that an answer is waited for. One takes less than a millisecond, so only a process that hangs meets this.
int world_answer_wait_s = 60;
// The factor of that wait for a statement, which may have to compile SQLite first.
enum { WORLD_SQL_WAIT_FACTOR = 10 };

static struct {
  const char *program;
  pid_t test, child;
  int asked[2], answers[2];
} world_pipe;

static _Noreturn void world_pipe_fail(const char *what, const char *why) {
  fprintf(stderr, "the test host (%s) %s: %s. Add a shardloom binary of this SDK's version to PATH, or set SHARDLOOM_BIN\n",
          world_pipe.program, what, why);
  exit(1);
}

// The one that is named, or the one that has made the project, or the one on the path.
static const char *world_pipe_program(const char *sdk) {
  static char noted[4096];
  const char *named = getenv("SHARDLOOM_BIN");
  if (named && *named) return named;
  snprintf(noted, sizeof noted, "%s/.shardloom-program", sdk);
  FILE *note = fopen(noted, "r");
  if (!note || !fgets(noted, sizeof noted, note)) *noted = 0;
  if (note) fclose(note);
  noted[strcspn(noted, "\r\n")] = 0;
  return access(noted, X_OK) == 0 ? noted : "shardloom";
}

// A test that crashes does not come here. The child ends then, too, with its input.
static void world_pipe_close(void) {
  if (getpid() == world_pipe.test && kill(world_pipe.child, SIGKILL) == 0) waitpid(world_pipe.child, NULL, 0);
}

static void world_pipe_open(void) {
  char sdk[sizeof __FILE__ + 2] = __FILE__, *slash = strrchr(sdk, '/');
  strcpy(slash ? slash + 1 : sdk, "..");
  world_pipe.program = world_pipe_program(sdk);
  int *asked = world_pipe.asked, *answers = world_pipe.answers;
  if (pipe(asked) != 0 || pipe(answers) != 0) world_pipe_fail("failed to start", strerror(errno));
  for (int end = 0; end < 4; end++) fcntl((end < 2 ? asked : answers)[end % 2], F_SETFD, FD_CLOEXEC);
  fcntl(asked[1], F_SETFL, O_NONBLOCK);
  posix_spawn_file_actions_t ends;
  posix_spawn_file_actions_init(&ends);
  posix_spawn_file_actions_adddup2(&ends, asked[0], STDIN_FILENO);
  posix_spawn_file_actions_adddup2(&ends, answers[1], STDOUT_FILENO);
  char *arguments[] = {(char *)world_pipe.program, (char[]){"test-host"}, sdk, NULL};
  int error = posix_spawnp(&world_pipe.child, world_pipe.program, &ends, NULL, arguments, environ);
  posix_spawn_file_actions_destroy(&ends);
  if (error) world_pipe_fail("failed to start", strerror(error));
  // The reading end of `asked` stays open here, so that writing to a child that has ended is no SIGPIPE.
  close(answers[1]);
  world_pipe.test = getpid();
  atexit(world_pipe_close);
}

// Sends a line, and gives that of the answer as a text of C, which is the caller's to free.
char *world_exchange(const unsigned char *line, size_t len) {
  if (!world_pipe.child) world_pipe_open();
  // Static, so that it is no leak where the test ends here.
  static char *answer;
  answer = NULL;
  size_t got = 0, room = 0;
  int wait_s = world_answer_wait_s * (len > 4 && memcmp(line, "sql ", 4) == 0 ? WORLD_SQL_WAIT_FACTOR : 1);
  for (time_t begun = time(NULL); got == 0 || answer[got - 1] != '\n';) {
    if (difftime(time(NULL), begun) > wait_s) world_pipe_fail("is not responding", "timed out");
    struct pollfd ends[] = {{world_pipe.answers[0], POLLIN, 0}, {world_pipe.asked[1], POLLOUT, 0}};
    if (poll(ends, len > 0 ? 2 : 1, 1000) <= 0) continue;
    ssize_t sent = ends[1].revents ? write(ends[1].fd, line, len) : 0;
    if (sent > 0) line += sent, len -= (size_t)sent;
    if (!ends[0].revents) continue;
    if (got == room && !(answer = realloc(answer, room = room * 2 + 256))) abort();
    ssize_t more = read(ends[0].fd, answer + got, room - got);
    if (more == 0 || (more < 0 && errno != EINTR)) world_pipe_fail("exited", "check stderr for the cause");
    if (more > 0) got += (size_t)more;
  }
  answer[got - 1] = 0;
  return answer;
}
