#!/bin/bash
# Measures the console's lists and searches with 1,000 instances. Writes the file `figures`.

# The instances stay off and write nothing.
export PLASMAVMC__NODE__CPUS=2000 PLASMAVMC__NODE__MEMORY_MIB=32000 PLASMAVMC__NODE__DISK_GIB=2000
# shellcheck source=/dev/null
. "$(dirname "$0")/browser.sh"

browse speed
