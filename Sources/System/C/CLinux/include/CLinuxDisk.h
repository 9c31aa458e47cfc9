#pragma once
#include <stdint.h>

/* File functions that Swift cannot import, because they need _GNU_SOURCE or are variadic, and the directory stream. If a function
   fails, it returns the negated errno value. Otherwise it returns 0, unless its comment says something else. */

/* Extends the file from `start` to `end` bytes. The new bytes are zero, and their space is allocated. */
int tidings_disk_allocate(int fd, int64_t start, int64_t end);

/* Opens `name` in `directory` and returns the descriptor. */
int tidings_disk_open(int directory, const char *name, int flags, int mode);

/* Calls `each` with the name and size of every entry of `directory`. The size is -1 if the entry is not a regular file. */
int tidings_disk_list(int directory, void *context, void (*each)(void *context, const char *name, int64_t size));

/* Returns whether the file system of `path` can store files. Virtual file systems such as /proc cannot. */
int tidings_disk_holds_files(const char *path);

/* Makes later writes bypass the page cache, if the first block can be read and written again in that way. `block` is aligned memory for it. */
int tidings_disk_bypass_cache(int fd, void *block, int size);

/* A bell wakes a sleeping thread. It is a word that starts as 0. A wait returns 0 if the bell was rung since the last wait, otherwise -ETIMEDOUT
   after `nanoseconds`. With a negative value, it waits without a limit. */
int tidings_disk_bell_ring(uint32_t *bell);
int tidings_disk_bell_wait(uint32_t *bell, int64_t nanoseconds);

/* Starts to write the changed pages of a file and does not wait for them. Only a sync shows whether they were written. */
void tidings_disk_start_writing(int fd);
