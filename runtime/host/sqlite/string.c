// String searches that stop at their result. Those of zig's C library first measure the whole string, so parsing a
// long script or JSON document with them takes quadratic time.

#include <stdbool.h>
#include <string.h>

char *strchr(const char *text, int character) {
  while (*text && *text != (char)character) text++;
  return *text == (char)character ? (char *)text : NULL;
}

// Returns the length of the prefix whose characters are all in `set`, or all outside it.
static size_t prefix_length(const char *text, const char *set, bool is_in_set) {
  size_t length = 0;
  while (text[length] && (strchr(set, text[length]) != NULL) == is_in_set) length++;
  return length;
}

size_t strspn(const char *text, const char *accepted) { return prefix_length(text, accepted, true); }

size_t strcspn(const char *text, const char *rejected) { return prefix_length(text, rejected, false); }

char *strstr(const char *text, const char *part) {
  for (size_t length = strlen(part); strncmp(text, part, length) != 0; text++) {
    if (!*text) return NULL;
  }
  return (char *)text;
}
