#!/bin/bash
# An accepted warning, a node that is off for maintenance and a silenced outage raise no further alarms.
# shellcheck source=/dev/null
. "$(dirname "$0")/rounds.sh"

events() { jq -r '"\(.event) \(.kind) \(.subject)"' webhook.jsonl; }
# Starts a problem and waits for its beginning and end. Any earlier problem has been notified by then.
wait_for_notifications() {
    eventually photon dns record create marker.test sub NS ns.other.test
    photon dns zone create sub.marker.test
    eventually prints 'began dns-delegation' events
    photon dns zone delete sub.marker.test --yes
    photon dns record delete marker.test sub NS
    eventually prints 'ended dns-delegation' events
}
# expect_events EVENTS: since the last call, apart from those of the setup.
expect_events() {
    wait_for_notifications
    diff <(echo "$1") <(events | grep -vE ' (dns-delegation|accelerator|encryption) ') >&2
    : > webhook.jsonl
}

up
doctor_says 'any(.check == "quorum")'
photon silence create quorum --comment 'one node'
photon silence create backup
doctor_says 'all(.check != "quorum" and .check != "backup")'
prints 'one node' photon silence list
refused 'no such problem' photon silence create qourum
tenant shop
refused 'may not' as shop silence delete quorum

join 2 --voter
join 3 --voter
eventually disks_are_settled 3
head -c 1M /dev/urandom > object
photon storage bucket create files
photon storage object put object files/object
eventually doctor_says 'all(.check | IN("accelerator", "encryption", "skipped"))'
photon dns zone create marker.test
add_channels

photon node maintenance n3
stop n3 TERM
end_all n3
eventually doctor_says 'all(.level == "warning") and any(.found | test("it is off.*no further failure"))'
fails grep 'node remove' doctor.json
expect_events 'began maintenance n3'

# The same outage without maintenance is an error, although the warning about the quorum was accepted.
up_at n3
eventually photon node maintenance n3 --cancel
eventually prints 'ended maintenance n3' events
: > webhook.jsonl
stop n3 KILL
end_all n3
eventually prints 'began node n3' events
doctor_says 'map(select(.level == "error").check) == ["node", "quorum"]'
refused 'must expire' photon silence create node n3
for kind in node quorum; do photon silence create $kind --expires-in 1h; done
doctor_says 'all(.level == "warning")'
expect_events 'began node n3'

photon silence create node n3 --expires-in 1s
photon silence delete quorum
eventually doctor_says 'map(select(.level == "error").check) == ["node", "quorum"]'
