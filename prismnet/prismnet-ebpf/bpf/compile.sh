#!/bin/sh
# Usage: ./compile.sh [OBJECT]
#
# Compiles the eBPF program. The default output is the committed object, which `cargo xtask tidy` compares
# with the sources. Needs Debian 12's clang-14, llvm-14 and libbpf-dev. The output does not depend on the
# checkout's path.
set -eu
cd "$(dirname "$0")"
object=${1:-prismnet.o}
clang-14 -target bpf -mcpu=v3 -O2 -g -fdebug-compilation-dir=. -Wall -Wextra -Wno-missing-field-initializers -Werror \
	-I"/usr/include/$(uname -m)-linux-gnu" -c prismnet.bpf.c -o "$object"
# Strip DWARF but keep BTF, from which the loader reads the map definitions.
llvm-strip-14 -g "$object"
