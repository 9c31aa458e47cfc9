#include <isa-l/crc.h>
#include <isa-l/igzip_lib.h>

// Swift cannot import a macro that computes its value. A larger buffer compresses our pages no better.
static const uint32_t tidings_isal_level_1_bytes = ISAL_DEF_LVL1_SMALL;
