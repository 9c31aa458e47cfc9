#include "CPrefetch.h"

#include <stdint.h>

enum { CACHE_LINE = 64 };

void tidings_prefetch(const void *address, long count) {
  uintptr_t end = (uintptr_t)address + (uintptr_t)count;
  for (uintptr_t line = (uintptr_t)address / CACHE_LINE * CACHE_LINE; line < end; line += CACHE_LINE) __builtin_prefetch((const void *)line);
}
