#!/bin/bash
# Runs the table that TABLE names.
# shellcheck source=/dev/null
. "$(dirname "$0")/harness.sh"

if [[ $TABLE == migrate ]]; then export METADATA=chainfire; fi
run_table "$TABLE"
