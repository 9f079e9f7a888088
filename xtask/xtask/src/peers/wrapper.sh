#!/bin/bash
# Runs the peer that has this script's name, with the libraries that fetch.sh has unpacked.
root=$(dirname "$0")/..
program=${0##*/}
exec "$root"/lib/ld-linux-*.so.? --argv0 "$program" --library-path "$root/lib:$root/lib/systemd" "$root/libexec/$program" "$@"
