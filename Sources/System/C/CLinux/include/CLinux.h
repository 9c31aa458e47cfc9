// Linux and GNU functions that Swift cannot import: those that require `_GNU_SOURCE`, and those that use macros, unions or
// variadic arguments.
//
// If a function fails, it returns the negated errno value. So callers do not need `errno`, which other calls could change.
#ifndef TIDINGS_CLINUX_H
#define TIDINGS_CLINUX_H

#include <stdint.h>

// Declared here instead of included, so that Swift uses the types of Glibc. Code can then use them without importing this module.
struct sockaddr;
struct iovec;

// Polling ---------------------------------------------------------------------------------------------

/// The maximum number of events that one wait returns. The kernel reports sockets as they became ready.
/// So when 17,000 clients leave at once, the message of another one waits a turn for each such batch.
enum { TIDINGS_POLL_EVENTS = 2048 };

/// Requests edge-triggered instead of level-triggered events.
extern const uint32_t tidings_poll_edge;

int tidings_poll_create(void);
int tidings_poll_add(int poller, int descriptor, uint32_t events, uint64_t token);
int tidings_poll_change(int poller, int descriptor, uint32_t events, uint64_t token);
int tidings_poll_remove(int poller, int descriptor);
/// Waits for events and writes their tokens and bits into the two arrays, which must have room for `TIDINGS_POLL_EVENTS`
/// elements. Returns the number of events. With a negative timeout, it waits without a limit.
int tidings_poll_wait(int poller, uint64_t *tokens, uint32_t *events, int timeout_milliseconds);
/// Waits until there are events, or a signal, for less than a second. It does not fetch the events.
void tidings_poll_pause(int poller, long nanoseconds);

// Waking ----------------------------------------------------------------------------------------------

int tidings_event_create(void);
int tidings_event_signal(int descriptor);
int tidings_event_clear(int descriptor);
int tidings_alarm_create(void);
/// Makes the descriptor readable after this time, which must be positive. It replaces the previous time.
int tidings_alarm_set(int descriptor, int64_t nanoseconds);

// Sockets ---------------------------------------------------------------------------------------------

/// `SOCK_STREAM` with the type that `addrinfo` requires.
extern const int tidings_stream_type;
/// Creates a TCP socket, non-blocking and closed on exec.
int tidings_stream_socket(int family);
/// Accepts a connection, non-blocking and closed on exec.
int tidings_accept(int listener, struct sockaddr *peer, uint32_t *length);
/// Creates a UDP socket, non-blocking and closed on exec.
int tidings_datagram_socket(int family);
/// Receives one datagram and its sender. A datagram that is longer than `count` is truncated.
long tidings_receive_from(int descriptor, void *bytes, unsigned long count, struct sockaddr *peer, uint32_t *length);
long tidings_send_to(int descriptor, const void *bytes, unsigned long count, const struct sockaddr *peer, uint32_t length);
/// Receive and send without raising SIGPIPE.
long tidings_receive(int descriptor, void *bytes, unsigned long count);
long tidings_send(int descriptor, const void *bytes, unsigned long count);
long tidings_send_parts(int descriptor, const struct iovec *parts, int count);

// Signals ---------------------------------------------------------------------------------------------

/// Blocks the given signals in the calling thread and in threads that it starts later.
int tidings_signals_block(const int *signals, int count);
/// Opens a descriptor from which blocked signals can be read.
int tidings_signals_open(const int *signals, int count);
/// Returns the number of the next pending signal.
int tidings_signals_next(int descriptor);
void tidings_ignore_broken_pipe(void);

// Threads and processors ------------------------------------------------------------------------------

/// Names the calling thread. Only the first 15 bytes are used.
int tidings_name_thread(const char *name);
/// Returns the number of processors that the calling thread may use.
int tidings_allowed_processors(void);
/// Pins the calling thread to one processor: number `index` of those that it may use, counted from 0.
int tidings_pin_thread(int index);

// Memory ----------------------------------------------------------------------------------------------

/// Returns the number of bytes that are allocated and not freed.
uint64_t tidings_allocated_bytes(void);

/// Returns the size of the process in memory, or 0 without /proc.
uint64_t tidings_resident_bytes(void);

/// Returns the allocator's free pages to the kernel.
void tidings_release_free_memory(void);

#endif
