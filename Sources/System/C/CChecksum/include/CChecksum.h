#ifndef TIDINGS_CCHECKSUM_H
#define TIDINGS_CCHECKSUM_H

#include <stddef.h>
#include <stdint.h>

/// Returns the CRC-32C (Castagnoli) of `count` bytes. To continue a checksum, pass its value as `seed`; otherwise pass 0.
uint32_t tidings_crc32c(uint32_t seed, const void *bytes, size_t count);

#endif
