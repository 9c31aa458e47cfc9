// The report that a crashing process writes to standard error. See crash.c.
#pragma once
#include <stdbool.h>
#include <stdint.h>

/// Reports the crashes of this process from now on, as text. Call it on the main thread, before other threads start.
void tidings_crash_install(const char *version);

/// Makes the report one JSON object, like the other lines of the log.
void tidings_crash_use_json(void);

/// Calls `body` with a spare stack, on which the thread can still report that its own stack has overflowed.
void tidings_crash_run_thread(void (*body)(void *), void *context);

/// Between these two calls, a report of the calling thread names this entry of a shard's log.
void tidings_crash_begin_entry(uint16_t shard, uint64_t offset, int64_t milliseconds);
void tidings_crash_end_entry(void);
