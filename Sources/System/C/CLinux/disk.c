#include "CLinuxDisk.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/futex.h>
#include <linux/magic.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/vfs.h>
#include <unistd.h>

static int fill_with_zeroes(int fd, int64_t start, int64_t end) {
  static const char zeroes[65536];
  while (start < end) {
    int64_t left = end - start;
    ssize_t written = pwrite(fd, zeroes, left < (int64_t)sizeof zeroes ? (size_t)left : sizeof zeroes, start);
    if (written < 0) {
      if (errno == EINTR) continue;
      return -errno;
    }
    start += written;
  }
  return 0;
}

int tidings_disk_holds_files(const char *path) {
  struct statfs found;
  if (statfs(path, &found) != 0 || found.f_blocks > 0) return 1;
  /* These file systems store files, but can report no blocks. */
  return found.f_type == TMPFS_MAGIC || found.f_type == RAMFS_MAGIC || found.f_type == FUSE_SUPER_MAGIC;
}

int tidings_disk_allocate(int fd, int64_t start, int64_t end) {
  if (end <= start) return 0;
  for (;;) {
    if (fallocate(fd, 0, start, end - start) == 0) return 0;
    if (errno == EINTR) continue;
    /* The file system cannot reserve space, so write zeroes instead. */
    if (errno == EOPNOTSUPP || errno == ENOSYS) return fill_with_zeroes(fd, start, end);
    return -errno;
  }
}

int tidings_disk_open(int directory, const char *name, int flags, int mode) {
  for (;;) {
    int fd = openat(directory, name, flags | O_CLOEXEC, mode);
    if (fd >= 0) return fd;
    if (errno != EINTR) return -errno;
  }
}

int tidings_disk_list(int directory, void *context, void (*each)(void *, const char *, int64_t)) {
  /* Use a separate descriptor, because the stream changes its position and closes it. */
  int fd = tidings_disk_open(directory, ".", O_RDONLY | O_DIRECTORY, 0);
  if (fd < 0) return fd;
  DIR *stream = fdopendir(fd);
  if (!stream) {
    int error = errno;
    close(fd);
    return -error;
  }
  for (;;) {
    errno = 0;
    struct dirent *entry = readdir(stream);
    if (!entry) {
      int error = errno;
      closedir(stream);
      return -error;
    }
    if (strcmp(entry->d_name, ".") == 0 || strcmp(entry->d_name, "..") == 0) continue;
    struct stat status;
    if (fstatat(directory, entry->d_name, &status, AT_SYMLINK_NOFOLLOW) < 0) {
      /* After any other error the file exists. If it were left out, it would count as lost. */
      int error = errno;
      if (error == ENOENT) continue;
      closedir(stream);
      return -error;
    }
    each(context, entry->d_name, S_ISREG(status.st_mode) ? (int64_t)status.st_size : -1);
  }
}

int tidings_disk_bypass_cache(int fd, void *block, int size) {
  int flags = fcntl(fd, F_GETFL);
  if (flags < 0 || fcntl(fd, F_SETFL, flags | O_DIRECT) < 0) return -errno;
  /* Some file systems accept the flag, but need larger blocks. */
  if (pread(fd, block, (size_t)size, 0) == size && pwrite(fd, block, (size_t)size, 0) == size) {
    (void)posix_fadvise(fd, 0, 0, POSIX_FADV_DONTNEED);
    return 0;
  }
  return fcntl(fd, F_SETFL, flags) < 0 ? -errno : -EINVAL;
}

int tidings_disk_bell_ring(uint32_t *bell) {
  __atomic_store_n(bell, 1, __ATOMIC_RELEASE);
  return syscall(SYS_futex, bell, FUTEX_WAKE_PRIVATE, 1, NULL, NULL, 0) < 0 ? -errno : 0;
}

int tidings_disk_bell_wait(uint32_t *bell, int64_t nanoseconds) {
  struct timespec timeout = {.tv_sec = nanoseconds / 1000000000, .tv_nsec = nanoseconds % 1000000000};
  /* After a signal, the wait starts again with the full timeout. Callers accept a longer wait. */
  while (!__atomic_exchange_n(bell, 0, __ATOMIC_ACQUIRE)) {
    long result = syscall(SYS_futex, bell, FUTEX_WAIT_PRIVATE, 0, nanoseconds < 0 ? NULL : &timeout, NULL, 0);
    if (result < 0 && errno != EINTR && errno != EAGAIN) return -errno;
  }
  return 0;
}

void tidings_disk_start_writing(int fd) {
  // If this is not supported, the following sync does all the work. The kernel keeps write errors with the file, and the sync
  // reports them.
  (void)sync_file_range(fd, 0, 0, SYNC_FILE_RANGE_WRITE);
}
