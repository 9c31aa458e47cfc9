// Gives one process a slow, frozen or failing disk, or cuts its paths to some ports. Load it with LD_PRELOAD. It needs no root, unlike fsfreeze and nftables.
// FAULTS names a file with a `struct faults`, which the test changes while the process runs.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <stdarg.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { MAXIMUM_PORTS = 8 };

struct faults {
  int sync_milliseconds;
  int syncs_reach_disk;
  int is_frozen;
  int sync_error;
  int cut_ports[MAXIMUM_PORTS];
};

// Other libraries can call the functions below before this one is set up.
static struct faults none;
static volatile struct faults *faults = &none;

__attribute__((constructor)) static void set_up(void) {
  int file = open(getenv("FAULTS"), O_RDONLY | O_CLOEXEC);
  faults = mmap(NULL, sizeof *faults, PROT_READ, MAP_SHARED, file, 0);
  if (faults == MAP_FAILED) abort();
  close(file);
}

#define ORIGINAL(name) \
  static __typeof__(name) *original; \
  if (!original) original = dlsym(RTLD_NEXT, #name)

// The disk. A node uses these calls only for its data directory. Reads continue, as on a frozen file system.

static void wait_for_thaw(void) {
  while (faults->is_frozen) usleep(20000);
}

// In tests a sync only takes its time, so that other users of the real disk add nothing to it. The page cache survives a kill.
static int sync_with(long call, int file) {
  wait_for_thaw();
  if (faults->sync_milliseconds) usleep(1000 * faults->sync_milliseconds);
  int error = faults->sync_error;
  if (!error) return faults->syncs_reach_disk ? (int)syscall(call, file) : 0;
  errno = error;
  return -1;
}

int fsync(int file) { return sync_with(SYS_fsync, file); }
int fdatasync(int file) { return sync_with(SYS_fdatasync, file); }

#define CHANGES_DISK(result, name, parameters, arguments) \
  result name parameters { \
    ORIGINAL(name); \
    wait_for_thaw(); \
    return original arguments; \
  }

CHANGES_DISK(ssize_t, pwrite, (int file, const void *bytes, size_t count, off_t at), (file, bytes, count, at))
CHANGES_DISK(int, ftruncate, (int file, off_t length), (file, length))
CHANGES_DISK(int, fallocate, (int file, int mode, off_t at, off_t length), (file, mode, at, length))
CHANGES_DISK(int, unlinkat, (int folder, const char *name, int flags), (folder, name, flags))
CHANGES_DISK(int, renameat, (int from, const char *old, int to, const char *new), (from, old, to, new))

// The network. What is sent to a cut port disappears, and no new connection reaches it.

static int is_cut(const struct sockaddr *address) {
  if (!address || address->sa_family != AF_INET) return 0;
  int port = ntohs(((const struct sockaddr_in *)address)->sin_port);
  for (int index = 0; index < MAXIMUM_PORTS; index++) {
    if (faults->cut_ports[index] == port) return 1;
  }
  return 0;
}

static int has_cut_peer(int socket) {
  struct sockaddr_storage peer;
  socklen_t length = sizeof peer;
  return faults->cut_ports[0] && getpeername(socket, (struct sockaddr *)&peer, &length) == 0 && is_cut((struct sockaddr *)&peer);
}

int connect(int socket, const struct sockaddr *address, socklen_t length) {
  ORIGINAL(connect);
  if (!is_cut(address)) return original(socket, address, length);
  errno = EHOSTUNREACH;
  return -1;
}

ssize_t sendto(int socket, const void *bytes, size_t count, int flags, const struct sockaddr *address, socklen_t length) {
  ORIGINAL(sendto);
  return is_cut(address) ? (ssize_t)count : original(socket, bytes, count, flags, address, length);
}

// Links send through `syscall`.
long syscall(long number, ...) {
  ORIGINAL(syscall);
  long words[6];
  va_list list;
  va_start(list, number);
  for (int index = 0; index < 6; index++) words[index] = va_arg(list, long);
  va_end(list);
  if (number == SYS_sendto && has_cut_peer((int)words[0])) return words[2];
  return original(number, words[0], words[1], words[2], words[3], words[4], words[5]);
}
