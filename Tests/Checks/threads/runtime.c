// ThreadSanitizer sees only code that was compiled for it, and Swift's own libraries are not. This file tells it where those libraries order one
// thread after another. It must not tell more, because each false order hides races: examples.swift checks both directions.
//
// The linker puts each `__wrap_` function in place of the real one. This file is not compiled for the sanitizer, so its own lock orders nothing.

#include <sanitizer/allocator_interface.h>
#include <sanitizer/tsan_interface.h>
#include <sched.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

#define SWIFT_CALL __attribute__((swiftcall))
#define SELF __attribute__((swift_context))

void __tsan_ignore_thread_begin(void);
void __tsan_ignore_thread_end(void);

// These are not in TSAN_OPTIONS, because some tests start a node with an environment of their own, and its reports would be lost.
const char *__tsan_default_options(void) {
  return "log_path='" REPORTS "/report' exitcode=0 atexit_sleep_ms=0"
         // Swift's edition of the sanitizer overlooks `memcpy`, `free` and `pwrite` by default, which is nearly all that happens to a message's bytes.
         " ignore_interceptors_accesses=0"
         // Otherwise a thread that reads any file counts as later than all threads that have written to one.
         " io_sync=0"
         // It knows only the locks of pthreads, so it would judge those of Swift's runtime and none of ours.
         " detect_deadlocks=0";
}

// The sanitizer makes the process several times larger. A node that saw this size would refuse its clients.
uint64_t __wrap_tidings_resident_bytes(void) { return __sanitizer_get_current_allocated_bytes(); }

// Locks

// A Mutex takes these paths when two threads meet at it.
SWIFT_CALL void __real_$s15Synchronization12_MutexHandleV9_lockSlowyys6UInt32VF(uint32_t thread, SELF void *mutex);
SWIFT_CALL void __wrap_$s15Synchronization12_MutexHandleV9_lockSlowyys6UInt32VF(uint32_t thread, SELF void *mutex) {
  __real_$s15Synchronization12_MutexHandleV9_lockSlowyys6UInt32VF(thread, mutex);
  __tsan_acquire(mutex);
}

SWIFT_CALL void __real_$s15Synchronization12_MutexHandleV11_unlockSlowyyF(SELF void *mutex);
SWIFT_CALL void __wrap_$s15Synchronization12_MutexHandleV11_unlockSlowyyF(SELF void *mutex) {
  __tsan_release(mutex);
  __real_$s15Synchronization12_MutexHandleV11_unlockSlowyyF(mutex);
}

// Reference counts
//
// One thread reads an array and releases it. Another then holds the only reference, and frees the array or changes it in place. Only that thread is
// ordered after the first one: two threads that merely release the same object are not.

size_t swift_retainCount(void *object);

void __real_swift_release_n(void *object, uint32_t count);
void __wrap_swift_release_n(void *object, uint32_t count) {
  if ((intptr_t)object <= 0) return;  // Nil, or a string without storage.
  // Objects in the program's own image are never freed and never unique. All empty arrays are one of them, so all threads would queue for its lock.
  extern char __executable_start[], _end[];
  if ((char *)object >= __executable_start && (char *)object < _end) return __real_swift_release_n(object, count);
  // Without a lock, two threads could both see a count of two, and neither would know that it is the last.
  enum { LOCKS = 4093 };
  static atomic_flag locks[LOCKS];
  atomic_flag *lock = &locks[(uintptr_t)object % LOCKS];
  while (atomic_flag_test_and_set(lock)) sched_yield();
  if (swift_retainCount(object) > count) {
    __tsan_release(object);
    __real_swift_release_n(object, count);
    atomic_flag_clear_explicit(lock, memory_order_release);
  } else {
    atomic_flag_clear_explicit(lock, memory_order_release);
    __tsan_acquire(object);
    __real_swift_release_n(object, count);
  }
}

void __wrap_swift_release(void *object) { __wrap_swift_release_n(object, 1); }

bool __real_swift_isUniquelyReferenced_nonNull_native(void *object);
bool __wrap_swift_isUniquelyReferenced_nonNull_native(void *object) {
  bool is_unique = __real_swift_isUniquelyReferenced_nonNull_native(object);
  if (is_unique) __tsan_acquire(object);
  return is_unique;
}

// What is made on first use
//
// The first thread that needs a global variable, or the description of a generic type, makes it and publishes it with an atomic store. To order later
// threads after that one would also hide all that it did before. So the sanitizer records nothing inside these functions, and every access after them.

// A report that names `swift::Metadata…` means that a function is missing below. Each takes at most six words and returns at most two, in registers.
#define WORDS void *a, void *b, void *c, void *d, void *e, void *f
#define UNRECORDED(name)                               \
  __int128 __real_##name(WORDS);                       \
  __int128 __wrap_##name(WORDS) {                      \
    __tsan_ignore_thread_begin();                      \
    __int128 result = __real_##name(a, b, c, d, e, f); \
    __tsan_ignore_thread_end();                        \
    return result;                                     \
  }

UNRECORDED(swift_allocBox)
UNRECORDED(swift_checkMetadataState)
UNRECORDED(swift_conformsToProtocol)
UNRECORDED(swift_dynamicCast)
UNRECORDED(swift_getAssociatedConformanceWitness)
UNRECORDED(swift_getAssociatedTypeWitness)
UNRECORDED(swift_getCanonicalPrespecializedGenericMetadata)
UNRECORDED(swift_getFixedArrayTypeMetadata)
UNRECORDED(swift_getForeignTypeMetadata)
UNRECORDED(swift_getFunctionTypeMetadata0)
UNRECORDED(swift_getGenericMetadata)
UNRECORDED(swift_getKeyPath)
UNRECORDED(swift_getMetatypeMetadata)
UNRECORDED(swift_getSingletonMetadata)
UNRECORDED(swift_getTupleTypeMetadata)
UNRECORDED(swift_getTupleTypeMetadata2)
UNRECORDED(swift_getTupleTypeMetadata3)
UNRECORDED(swift_getTypeByMangledNameInContext2)
UNRECORDED(swift_getTypeByMangledNameInContextInMetadataState2)
UNRECORDED(swift_getTypeName)
UNRECORDED(swift_getWitnessTable)
UNRECORDED(swift_once)
