#!/bin/bash
# The list of interruptions precedes the CLI's question, and the console shows the same.
# shellcheck source=/dev/null
. "$(dirname "$0")/browser.sh"

photon lb create web --listen 8100 --member 198.51.100.7:80 --member 198.51.100.7:81 --check none
echo n | fails script -qec "$PHOTON lb member remove web 198.51.100.7:80 198.51.100.7:81" /dev/null > question
tr -d '\r' < question | sed -n '/^This interrupts:/,/Continue?/s/^  //p' > listed-by-cli
grep -x 'listener web.*: pool web has no working member' listed-by-cli
grep 'Continue?' question
browse interruptions
