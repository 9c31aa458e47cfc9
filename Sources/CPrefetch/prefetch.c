#include "CPrefetch.h"

void tidings_prefetch(const void *address) { __builtin_prefetch(address); }
