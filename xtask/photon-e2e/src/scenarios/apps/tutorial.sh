#!/bin/bash
# Types the tutorial, on a Debian that has neither Docker nor the guest agent. Then its owner changes it, undoes that,
# and rebuilds its guest.
# shellcheck source=/dev/null disable=SC2016 # The guest expands its own scripts.
. "$(dirname "$0")/common.sh"

visit() { (cd app && at pc bash -ec "$(blocks guides/apps.md bash)"); }
sql() { as ada app compose feeds exec -T db psql -Atc "$1"; }
apply() { photon apply app/feeds.toml --yes; }

push miniflux/miniflux:latest miniflux '{"Cmd": ["/usr/bin/miniflux"], "Env": ["LISTEN_ADDR=0.0.0.0:8080"]}'
up
serve_as_debian bare
cp "${repository:?}"/examples/feeds/* app
blocks guides/apps.md toml | cmp - app/feeds.toml
(($(wc -l < app/feeds.toml) <= 10))
blocks guides/apps.md sh > typed.sh
began=$SECONDS
(cd app && . ../typed.sh < /dev/null)
echo "the first start took $((SECONDS - began)) s" > notes
prints OK visit
photon diff app/feeds.toml

echo '== The guest' >&2
tenant default
mv default.toml ada.toml
prints 'db (healthy), web (running)' as ada app list
prints admin sql 'select username from users'
prints /dev/pts/ script -qec "PHOTON_CONFIG=ada.toml $PHOTON app compose feeds exec db tty" /dev/null
prints compose.yaml inside feeds 'ls /srv/photon/app'
omits key.pem inside feeds 'ls /srv/photon/app'
prints 'Unattended-Upgrade "1"' inside feeds 'command -v unattended-upgrade; apt-config dump'
photon -o json net group show feeds > group.json
fails grep -F 0.0.0.0/0 group.json
photon export | grep -F '[app.feeds]'

echo '== A larger volume' >&2
sed -i 's/^compose = .*/&\nsize = "12G"/' app/feeds.toml
apply
eventually inside feeds '[ "$(df --output=size /srv/photon | tail -1)" -gt 11000000 ]'
inside feeds 'fallocate -l 10600M /srv/photon/filler'
prints '% full' photon app list
inside feeds 'rm /srv/photon/filler'

echo '== An undo, and its reversal' >&2
refused 'no earlier version' photon app undo feeds --yes
sed -i 's/RUN_MIGRATIONS: 1/&\n      LOG_LEVEL: warning/' app/compose.yaml
differs 'INTERRUPTS feeds.example.org' app/feeds.toml
apply
sql 'create table later (id int)'
refused 'discards all writes' photon app undo feeds
photon app undo feeds --yes
omits later sql '\d'
differs 'deploy app.feeds' app/feeds.toml
photon app undo feeds --reverse --yes
prints later sql '\d'
photon diff app/feeds.toml
prints OK visit

echo '== A rebuild' >&2
photon vm rebuild feeds --yes
WITHIN=1200 eventually visit
prints later sql '\d'
photon diff app/feeds.toml
refused 'ends the chance to undo' photon app undo feeds --yes
stop n1 TERM
