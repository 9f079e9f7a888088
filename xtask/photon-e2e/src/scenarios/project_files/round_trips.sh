#!/bin/bash
# Applies random files, one over the other. Each result must export like an empty cloud that got its export, and
# like an empty cloud that got the file itself.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"

second() { on n2 --project shop "$@"; }

namespace n2
cable n2 11
up_at n2 --name n2 --address 192.168.1.11
on n2 project create shop
prepare on n2
eventually second project show
second export --name app > nothing.toml

for round in 1 2 3 4; do
    python3 "$(dirname "$0")/generate.py" "$SEED-$round" > "random-$round.toml"
    echo "== random-$round.toml in the first cloud" >&2
    converge shop "random-$round.toml"
    shop export > "export-$round.toml"
    exits 0 shop diff "export-$round.toml" --prune
    for file in "export-$round.toml" "random-$round.toml"; do
        echo "== $file in the second cloud" >&2
        converge second "$file"
        exports second "export-$round.toml"
        converge second empty.toml
        exports second nothing.toml
    done
done
stop n2 TERM
stop n1 TERM
