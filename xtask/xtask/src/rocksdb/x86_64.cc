// Adapts RocksDB to the CPU at run time. RocksDB itself decides when it is compiled.
//
// Its CRC-32C code is compiled twice, into the two namespaces below. This file is compiled for any x86-64 CPU.

#include <cstdio>
#include <cstdlib>

#include "util/crc32c.h"

namespace rocksdb::crc32c_sse42 {
std::string IsFastCrc32Supported();
uint32_t Extend(uint32_t crc, const char* data, size_t length);
uint32_t Crc32cCombine(uint32_t first, uint32_t second, size_t second_length);
}  // namespace rocksdb::crc32c_sse42

namespace rocksdb::crc32c_pclmul {
uint32_t Extend(uint32_t crc, const char* data, size_t length);
}  // namespace rocksdb::crc32c_pclmul

namespace rocksdb::crc32c {

std::string IsFastCrc32Supported() {
  return crc32c_sse42::IsFastCrc32Supported();
}

uint32_t Extend(uint32_t crc, const char* data, size_t length) {
  if (__builtin_cpu_supports("pclmul")) {
    return crc32c_pclmul::Extend(crc, data, length);
  }
  return crc32c_sse42::Extend(crc, data, length);
}

uint32_t Crc32cCombine(uint32_t first, uint32_t second, size_t second_length) {
  return crc32c_sse42::Crc32cCombine(first, second, second_length);
}

}  // namespace rocksdb::crc32c

// Exits with a message on a CPU that lacks the instructions of the other files. This cannot wait for `main`,
// because their static constructors already use those instructions. 101 is the earliest priority for programs.
__attribute__((constructor(101))) static void RequireSupportedCpu() {
  __builtin_cpu_init();
  const struct {
    const char* name;
    bool is_supported;
  } features[] = {
      {"SSE3", __builtin_cpu_supports("sse3") != 0},
      {"SSSE3", __builtin_cpu_supports("ssse3") != 0},
      {"SSE4.1", __builtin_cpu_supports("sse4.1") != 0},
      {"SSE4.2", __builtin_cpu_supports("sse4.2") != 0},
      {"POPCNT", __builtin_cpu_supports("popcnt") != 0},
  };
  std::string missing;
  for (const auto& feature : features) {
    if (!feature.is_supported) {
      missing += missing.empty() ? "" : ", ";
      missing += feature.name;
    }
  }
  if (!missing.empty()) {
    std::fprintf(stderr,
                 "error: this program needs an x86-64-v2 CPU, and this one lacks %s. In a virtual machine, "
                 "choose the CPU type x86-64-v2 or host\n",
                 missing.c_str());
    std::_Exit(1);
  }
}
