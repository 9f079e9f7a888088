#!/usr/bin/env bash
# Channels use TLS and their secrets, and a notification keeps its ID when its sender and the quorum are lost.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

hook=https://192.168.1.20:8443/hidden-path
mail=(--from cloud@example.org --to 'ops@example.org, boss@example.org' --ca tls/ca.crt)

# ids FILE KIND EVENT
ids() { jq -r --arg kind "$2" --arg event "$3" 'select(.kind == $kind and .event == $event).id' "$1.jsonl" | grep .; }

# undeliverable REASON OPTIONS...
undeliverable() {
    photon notify add bad "${@:2}"
    refused "$1" photon notify test bad
    photon notify remove bad
}

photon pki init --dir tls --cluster mail
photon pki issue --dir tls --service smtp --node 1 --address 192.168.1.20
at pc /usr/bin/python3 -B "$(dirname "$0")/strict_receivers.py" 192.168.1.20 tls/smtp-1.{crt,key} &> receivers.log &
eventually prints 8443 at pc ss -Hltn
printf 's3cret word\r\n' > secret
echo wrong > wrong

up
join 2 --voter
join 3 --voter
undeliverable certificate --webhook $hook --secret-file secret
undeliverable 403 --webhook $hook --secret-file wrong --ca tls/ca.crt
undeliverable STARTTLS --smtp smtp://192.168.1.20:25 "${mail[@]}"
undeliverable 535 --smtp smtps://192.168.1.20 "${mail[@]}" --user cloud --password-file wrong
[[ ! -e mail.jsonl && ! -e webhook.jsonl ]]

photon notify add hook --webhook $hook --secret-file secret --ca tls/ca.crt
photon notify add mail --smtp smtps://192.168.1.20 "${mail[@]}" --user cloud --password-file secret
refused exists photon notify add hook --webhook $hook
photon notify test
ids webhook test test
ids mail test test
photon -o json notify list > channels.json
fails grep -E 'hidden-path|s3cret' channels.json
tenant shop
refused 'may not read' as shop notify list

# A failing channel does not hold up the other, and one voter sends.
eventually disks_are_settled 3
touch refuse
photon node maintenance n3
eventually ids mail maintenance began
eventually ids mail notification-failed began
id=$(ids mail maintenance began)
[[ $(wc -l <<< "$id") == 1 ]]

# The last voter continues without quorum, even after a restart.
stop n1 KILL
for node in n2 n3; do
    stop $node KILL
    end_all $node
done
rm refuse
spawn_at n2
eventually prints "$id" ids webhook maintenance began
prints "$(jq -rs '.[0].id' refused.jsonl)" cat webhook.jsonl
eventually ids webhook quorum began
on n2 notify test

spawn_at n3
up
eventually photon node maintenance n3 --cancel
eventually prints "${id%.began}.ended" ids webhook maintenance ended
eventually ids webhook quorum ended
[[ $(ids mail maintenance began | sort -u) == "$id" ]]
