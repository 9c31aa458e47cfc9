#include "CChecksum.h"

#include <string.h>

// Uses the CRC-32C instruction of SSE 4.2 or ARMv8, which processes eight bytes at a time, or a table if the processor lacks it.

#if defined(__x86_64__)
#define WITH_INSTRUCTION __attribute__((target("sse4.2")))
#define HAS_INSTRUCTION __builtin_cpu_supports("sse4.2")
#define CRC_8_BYTES __builtin_ia32_crc32di
#define CRC_4_BYTES __builtin_ia32_crc32si
#define CRC_2_BYTES __builtin_ia32_crc32hi
#define CRC_1_BYTE __builtin_ia32_crc32qi
#elif defined(__aarch64__)
#include <sys/auxv.h>
// The instruction is optional in ARMv8.0.
static int has_instruction;
__attribute__((constructor)) static void detect(void) { has_instruction = (getauxval(AT_HWCAP) & HWCAP_CRC32) != 0; }
#define WITH_INSTRUCTION __attribute__((target("crc")))
#define HAS_INSTRUCTION has_instruction
#define CRC_8_BYTES __builtin_arm_crc32cd
#define CRC_4_BYTES __builtin_arm_crc32cw
#define CRC_2_BYTES __builtin_arm_crc32ch
#define CRC_1_BYTE __builtin_arm_crc32cb
#endif

static uint32_t table[8][256];

// The instruction takes three cycles, but one can start in each cycle. So three blocks are processed at the same time. `moved` says what
// becomes of each byte of a checksum when a block of zeroes follows, which is needed to join the results.
enum { BLOCK = 160 };
static uint32_t moved[4][256];

__attribute__((constructor)) static void fill(void) {
    for (uint32_t i = 0; i < 256; i++) {
        uint32_t c = i;
        for (int bit = 0; bit < 8; bit++) c = (c >> 1) ^ (0x82f63b78u & (0u - (c & 1)));
        table[0][i] = c;
    }
    for (uint32_t i = 0; i < 256; i++)
        for (int t = 1; t < 8; t++) table[t][i] = (table[t - 1][i] >> 8) ^ table[0][table[t - 1][i] & 0xff];
    for (uint32_t i = 0; i < 4 * 256; i++) {
        uint32_t c = (i % 256) << (i / 256 * 8);
        for (int byte = 0; byte < BLOCK; byte++) c = (c >> 8) ^ table[0][c & 0xff];
        moved[i / 256][i % 256] = c;
    }
}

static uint32_t by_table(uint32_t crc, const uint8_t *p, size_t n) {
    while (n >= 8) {
        uint64_t w;
        memcpy(&w, p, 8);
        w ^= crc;
        crc = table[7][w & 0xff] ^ table[6][(w >> 8) & 0xff] ^ table[5][(w >> 16) & 0xff] ^ table[4][(w >> 24) & 0xff] ^
              table[3][(w >> 32) & 0xff] ^ table[2][(w >> 40) & 0xff] ^ table[1][(w >> 48) & 0xff] ^ table[0][w >> 56];
        p += 8;
        n -= 8;
    }
    while (n--) crc = (crc >> 8) ^ table[0][(crc ^ *p++) & 0xff];
    return crc;
}

#ifdef HAS_INSTRUCTION
static inline uint64_t word(const uint8_t *p) {
    uint64_t w;
    memcpy(&w, p, 8);
    return w;
}

static inline uint32_t after_block(uint64_t c) {
    return moved[0][c & 0xff] ^ moved[1][(c >> 8) & 0xff] ^ moved[2][(c >> 16) & 0xff] ^ moved[3][c >> 24];
}

WITH_INSTRUCTION static uint32_t by_instruction(uint32_t crc, const uint8_t *p, size_t n) {
    uint64_t c = crc;
    for (; n >= 3 * BLOCK; p += 3 * BLOCK, n -= 3 * BLOCK) {
        uint64_t second = 0, third = 0;
        for (int i = 0; i < BLOCK; i += 8) {
            c = CRC_8_BYTES(c, word(p + i));
            second = CRC_8_BYTES(second, word(p + BLOCK + i));
            third = CRC_8_BYTES(third, word(p + 2 * BLOCK + i));
        }
        c = after_block(after_block(c) ^ second) ^ third;
    }
    for (; n >= 8; p += 8, n -= 8) c = CRC_8_BYTES(c, word(p));
    if (n & 4) {
        c = CRC_4_BYTES((uint32_t)c, p[0] | p[1] << 8 | p[2] << 16 | (uint32_t)p[3] << 24);
        p += 4;
    }
    if (n & 2) {
        c = CRC_2_BYTES((uint32_t)c, (uint16_t)(p[0] | p[1] << 8));
        p += 2;
    }
    if (n & 1) c = CRC_1_BYTE((uint32_t)c, *p);
    return (uint32_t)c;
}
#endif

uint32_t tidings_crc32c(uint32_t seed, const void *bytes, size_t count) {
#ifdef HAS_INSTRUCTION
    if (HAS_INSTRUCTION) return ~by_instruction(~seed, bytes, count);
#endif
    return ~by_table(~seed, bytes, count);
}
