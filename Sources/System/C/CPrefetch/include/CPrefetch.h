#ifndef TIDINGS_CPREFETCH_H
#define TIDINGS_CPREFETCH_H

/// Starts to load memory into the processor's cache. Any address is allowed.
void tidings_prefetch(const void *address, long count);

#endif
