#ifndef TIDINGS_CWEB_H
#define TIDINGS_CWEB_H

#include <stddef.h>
#include <stdint.h>

/// A file from Sources/Protocols/Admin/Web. As arrays in Swift, these files would take half a minute to compile.
typedef struct {
  const uint8_t *_Nonnull start;
  size_t count;
} tidings_web_file;

/// Returns the script or style sheet with this path, and for any other path the page itself.
tidings_web_file tidings_web_file_at(const char *_Nonnull path);

/// What `tidings postgres schema` prints.
tidings_web_file tidings_postgres_schema(void);

#endif
