# shellcheck shell=bash
# Runs `photon` and the servers that it starts on an emulated CPU.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/common.sh"

cc -O2 -shared -fPIC -o emulate.so "$(dirname "$0")/emulate.c"

# emulate CPU: applies to the processes that start from now until use_host_cpu.
emulate() { export LD_PRELOAD=$PWD/emulate.so EMULATED_CPU=$1; }
use_host_cpu() { unset LD_PRELOAD; }
# Proxmox's definition of x86-64-v2. It lacks PCLMULQDQ, AES, SHA and AVX.
use_oldest_cpu() { emulate qemu64,+popcnt,+pni,+sse4.1,+sse4.2,+ssse3; }

# is_emulated NAME: so are the children of that process.
is_emulated() {
    local pid
    for pid in "${pids[$1]:?}" $(children_of "${pids[$1]}"); do
        prints qemu-x86_64 readlink "/proc/$pid/exe"
    done
}
