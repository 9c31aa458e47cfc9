// ThreadSanitizer sees only code that was compiled for it, and Swift's own libraries are not. These wrappers tell it where those libraries order
// one thread after another. The linker puts them in place of the real functions.

#include <sanitizer/tsan_interface.h>
#include <stdint.h>

#define SWIFT_CALL __attribute__((swiftcall))
#define SELF __attribute__((swift_context))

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
