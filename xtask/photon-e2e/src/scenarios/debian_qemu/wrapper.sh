#!/bin/bash
# Runs the QEMU program that has this script's name, with the libraries that fetch.sh has unpacked.
root=${0%/bin/*}
program=${0##*/}
if [[ $program == qemu-system-* ]]; then
    set -- "$@" -L "$root/firmware" -compat deprecated-input=reject,deprecated-output=hide
fi
export QEMU_MODULE_DIR=$root/lib/qemu
exec -a "$program" "$root/lib/$program" --argv0 "$program" --library-path "$root/lib" "$root/libexec/$program" "$@"
