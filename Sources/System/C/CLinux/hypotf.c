#include <math.h>

// Swift's module Glibc refers to hypotf, of which glibc 2.35 has a new version. That reference alone would keep the program from starting on
// RHEL 9 and Amazon Linux 2023. The linker prefers this definition. The squares of floats are exact as doubles, and cannot overflow.
float hypotf(float x, float y) {
  if (isinf(x) || isinf(y)) return INFINITY;
  return (float)sqrt((double)x * x + (double)y * y);
}
