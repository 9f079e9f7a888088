#!/bin/bash
# The manual and the table have the same kinds and severities, and every round is run.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/common.sh"
. "$(dirname "$0")/table.sh"

scripts=$(dirname "$0")
table > rows
# shellcheck disable=SC2016 # Markdown's backticks.
sed -n 's/^| `\([^`]*\)` | \(error\|warning\|either\) |.*/\1|\2/p' "$scripts/../../../../../docs/operations/problems.md" > manual

diff <(cut -d'|' -f1 manual | sort) <(cut -d'|' -f2 rows | sort) >&2
diff /dev/null <(grep -v either manual | grep -vxFf <(cut -d'|' -f2,4 rows)) >&2
diff <(cut -d'|' -f1 rows | sort -u) <(sed -n 's/^round //p' "$scripts"/*.sh | sort) >&2
