#!/bin/bash
# Measures queries of 100,000 entries and the cost of recording a change. Writes the file `figures`.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/common.sh"

start cloud "$PHOTON" up --data data
python3 -B "$(dirname "$0")/speed.py" data > figures
stop cloud TERM
