#!/bin/bash
# Types the next steps that `photon up` prints. The last also comes first, since it depends on what the others made.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

export HOME=$PWD
up
mirror_debian
photon image catalog update --mirror http://198.51.100.7
eventually grep -q 'apply cloud.toml' n1.log
mapfile -t steps < <(sed -n '/^Next steps/,/^$/s/^  //p' n1.log)
((${#steps[@]} == 4))
for step in "${steps[-1]}" "${steps[@]}"; do
    # Without a terminal, `apply` cannot ask.
    bash -ec "${step/--adopt/--adopt --yes}" < /dev/null
done
photon diff cloud.toml --prune
stop n1 TERM
