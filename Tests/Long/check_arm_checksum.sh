#!/usr/bin/env bash
# Cross-compiles the CRC-32C code for ARM, and compares it in an emulator with the definition, at every length and alignment.
set -euo pipefail
root="$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)"
source "$root/cluster/lib.sh"
need_packages libc6-dev-arm64-cross libgcc-12-dev-arm64-cross qemu-user
module="$root/Sources/System/C/CChecksum"
program="$(mktemp)"
trap 'rm -f "$program"' EXIT

# The compiler of the Swift toolchain, which also builds the release.
"$(dirname "$(readlink -f "$(command -v swift)")")/clang" --target=aarch64-linux-gnu -fuse-ld=lld -static -O2 -Wall -Werror \
  -I "$module" -I "$module/include" -o "$program" -x c - <<'PROGRAM'
#include "crc32c.c"
#include <stdio.h>

int main(void) {
    static uint8_t bytes[2048];
    for (size_t i = 0; i < sizeof bytes; i++) bytes[i] = (uint8_t)(i * i * 2654435761u >> 13);
    if (!has_instruction) return puts("the instruction was not detected"), 1;
    for (; has_instruction >= 0; has_instruction--) {
        if (tidings_crc32c(0, "123456789", 9) != 0xe3069283) return puts("the check value is wrong"), 1;
        for (uint32_t start = 0; start < 8; start++) {
            uint32_t expected = ~start;
            for (size_t count = 0; start + count < sizeof bytes; count++) {
                if (tidings_crc32c(start, bytes + start, count) != ~expected) return printf("wrong for %zu bytes at %u\n", count, start), 1;
                expected ^= bytes[start + count];
                for (int bit = 0; bit < 8; bit++) expected = (expected >> 1) ^ (expected & 1 ? 0x82f63b78 : 0);
            }
        }
        printf("correct %s the instruction\n", has_instruction ? "with" : "without");
    }
}
PROGRAM
qemu-aarch64 "$program"
