# shellcheck shell=bash
# Gives processes a wall clock of their own. Needs cc and python3.
cc -O2 -shared -fPIC -o clock.so "$(dirname "${BASH_SOURCE[0]}")/../../faults/nemesis/clock.c"

# own_clock NAME: processes that start from now until real_clock use the clock NAME.
own_clock() {
    truncate -s 16 "$1.clock"
    export LD_PRELOAD=$PWD/clock.so PHOTON_CLOCK=$PWD/$1.clock
}
real_clock() { unset LD_PRELOAD PHOTON_CLOCK; }

# set_clock NAME SECONDS_AHEAD
set_clock() {
    python3 - "$1.clock" "$2" << 'END'
import os, struct, sys
os.pwrite(os.open(sys.argv[1], os.O_WRONLY), struct.pack("q", int(sys.argv[2]) * 10**9), 0)
END
}
