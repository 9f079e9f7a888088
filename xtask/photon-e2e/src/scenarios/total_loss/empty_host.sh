#!/bin/bash
# Objects and a zone are backed up to a directory, and return after the host has lost all its files.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/common.sh"
. "$(dirname "$0")/data.sh"

start old "$PHOTON" up --data old
back_up old 300000
stop old TERM
rm -r old old.toml

prints 'has the cloud as it was' photon restore repository --data new
start new "$PHOTON" up --data new
is_restored 127.0.0.1
