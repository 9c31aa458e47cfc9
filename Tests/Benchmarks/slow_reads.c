// Makes each read of a process that misses the page cache take MICROSECONDS longer, as on a network disk. Load it with LD_PRELOAD.
#define _GNU_SOURCE
#include <errno.h>
#include <sys/uio.h>
#include <unistd.h>

ssize_t pread(int file, void *bytes, size_t count, off_t at) {
  struct iovec part = {bytes, count};
  ssize_t cached = preadv2(file, &part, 1, at, RWF_NOWAIT);
  if (cached >= 0) return cached;
  // The files of /proc have no cache, and fail in another way.
  if (errno == EAGAIN) usleep(MICROSECONDS);
  return preadv(file, &part, 1, at);
}
