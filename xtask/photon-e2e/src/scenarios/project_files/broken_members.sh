#!/bin/bash
# A pool keeps the member of a deleted or disconnected instance, which heals by the instance's ID. A project file
# replaces the member only if it needs a new instance.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"

member_is() { shop -o json lb member list wiki | jq -e "length == 1 and (.[0] | $1)"; }
is_broken() { member_is "(.broken_reason | contains(\"$1\")) and .address == \"0.0.0.0\" and .port_id == \"\""; }
is_attached() {
    local port
    port=$(shop -o json vm show web | jq -e '.interfaces[0].port_id')
    member_is ".broken_reason == \"\" and .port_id == $port and .weight == 7 and .admin_state_up"
}
mentions() { { "${@:2}" 2>&1 || true; } | grep -F "$1"; }
launch() { shop vm launch blank web --memory 64M --no-key --network back; }
delete() { shop vm delete web --yes && eventually is_broken 'has been deleted'; }

cat > wiki.toml << 'END'
name = "app"
network.back.subnet = "10.1.0.0/24"
network.spare.subnet = "10.2.0.0/24"
image.blank = { file = "image/blank.file", format = "raw" }
instance.web = { image = "blank", memory = "64M", network = "back", off = true }

[load-balancer.wiki]
listen = 8080
member."instance:web:80".weight = 7
END
converge shop wiki.toml
member_is '.instance_name == "web"'
back_up

delete
eventually mentions 'instance:web:80 of pool wiki is broken' photon doctor --project shop
mentions 'instance:web:80 is broken' shop why http://192.168.1.10:8080/
prints 'broken: instance web has been deleted' shop lb show wiki
prints 503 at pc curl -s -o /dev/null -w '%{http_code}' http://192.168.1.10:8080/
restore --instance web
eventually is_attached
eventually fails mentions 'is broken' photon doctor --project shop

shop vm network detach web back
eventually is_broken 'no port'
shop vm network attach web spare
eventually is_attached

# Another instance with the same name does not heal the member, but can take its place.
delete
launch
plan shop wiki.toml
jq -e '.steps | any(.resource | contains("instance:web:80"))' plan.json
is_broken 'has been deleted'
shop lb member add wiki instance:web:80 --weight 7 --no-wait
is_attached

delete
shop export | fails grep instance:web
converge shop wiki.toml
is_attached

delete
shop lb member remove wiki instance:web:80
converge shop wiki.toml
delete
converge shop empty.toml
photon project delete shop --yes
stop n1 TERM
