#!/bin/bash
# A heartbeat is called only by a healthy cloud, and not by its restored copy. A replaced program is a warning.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/common.sh"

calls() { grep -c 'GET /hidden-path?status=up' monitor.log || true; }
has_more_calls() { (($(calls) > $1)); }
has_warning() { photon -o json doctor | jq -e --arg kind "$1" 'any(.check == $kind and .level == "warning")'; }

mkdir site
spawn monitor python3 -m http.server --bind 127.0.0.1 --directory site 8025
echo 'http://127.0.0.1:8025/hidden-path?status=up' > url
cp "$PHOTON" photon
start n1 ./photon up --data n1
photon notify add monitor --heartbeat-file url

# The monitor does not know the URL yet.
eventually has_warning notification-failed
prints 404 photon notify list
{
    photon -o json notify list
    photon doctor
    photon -o json audit
} > shown
if grep -r hidden-path shown n1/logs; then exit 1; fi
touch site/hidden-path
eventually refused false has_warning notification-failed

# An error takes longer to be announced than the interval of the calls.
# shellcheck disable=SC2154 # It is common.sh's.
fiberlb=$(pgrep --parent "${pids[n1]}" --full config/fiberlb.toml)
kill -STOP "$fiberlb"
eventually prints 'not called during a problem' photon notify list
count=$(calls)
refused 'not called during a problem' photon notify test monitor
eventually grep '"kind":"process"' n1/photon-join/problems.json
(($(calls) == count))
kill -CONT "$fiberlb"
eventually has_more_calls "$count"

refused false has_warning version
ln -sf "$PHOTON" photon
eventually has_warning version
photon notify test monitor

echo 'correct horse battery' > passphrase
mkdir backups
photon backup create "$PWD/backups" --data n1 --passphrase-file passphrase
stop n1 TERM
count=$(calls)
photon restore backups/*.tar.age --data copy --passphrase-file passphrase
start copy "$PHOTON" up --data copy
# Another heartbeat does not resume the first.
photon notify add other --heartbeat-file <(echo http://127.0.0.1:8025/)
refused 'paused by a restore' photon notify test monitor
eventually prints 'paused by a restore' photon doctor
eventually grep 'GET / ' monitor.log
(($(calls) == count))
photon notify remove monitor
photon notify add monitor --heartbeat-file url
eventually has_more_calls "$count"
