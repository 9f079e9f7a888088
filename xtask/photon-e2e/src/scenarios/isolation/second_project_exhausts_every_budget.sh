#!/bin/bash
# Project b exhausts the budgets of the security model in turn, while project a and the operator keep working.
# Each service has its cases in budgets/. BUDGETS selects some of those files.
# METADATA=chainfire keeps the records in ChainFire.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"
here=$(dirname "$0")
holders=()

# metric SERVICE NAME: the sum of the series that start with NAME.
metric() {
    local address
    address=$(sed -n 's/^admin_listen = "\(.*\)"/\1/p' n1/config/"$1"*.toml)
    curl -fsS "http://$address/metrics" | awk -v name="$2" 'index($0, name) == 1 { sum += $NF } END { printf "%d\n", sum }'
}

# start_holder NAMESPACE SCRIPT ARGUMENTS...
start_holder() {
    : > hold.log
    nsenter "--net=/run/netns/$1" python3 "$here/$2" "${@:3}" >> hold.log 2>&1 &
    holders+=($!)
    eventually prints holding cat hold.log
}
# hold NAMESPACE ADDRESS PORT COUNT: opens idle TCP connections, until `release`.
hold() { start_holder "$1" hold.py "${@:2}"; }
# in_background NAMESPACE COMMAND...: runs until `release`, for at most five minutes.
in_background() {
    nsenter "--net=/run/netns/$1" timeout 300 "${@:2}" &
    holders+=($!)
}
release() {
    kill "${holders[@]}" 2> /dev/null || true
    wait "${holders[@]}" || true
    holders=()
}

# bystander_s3 NAMESPACE ARGUMENTS...
bystander_s3() {
    at "$1" curl -fsS -m 20 --aws-sigv4 aws:amz:us-east-1:s3 --user "$bystander_key" \
        -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' "${@:2}"
}
bystander_dig() { at a-web dig +short +tries=1 @169.254.169.254 "$@"; }
bystander_site() { prints 'site of a' at pc curl -fsS -m 20 http://192.168.1.10:8001/; }

# Applies changes to n1/config.
restart() {
    stop n1 TERM
    up
    wait_for_bystander
}
# A restarted service can serve traffic before it has read the projects' tokens.
wait_for_bystander() {
    eventually bystander_site
    eventually prints 192.0.2.1 bystander_dig www.a.example
    eventually as a lb list
    eventually as a net list
    eventually as a vm list
    eventually as a dns zone list
    eventually as a storage bucket list
}

# unaffected BUDGET: each check must pass at its first attempt.
unaffected() {
    echo "exhausted: $1"
    bystander_site
    echo "$1" > probe.txt
    as a storage object put probe.txt a-files/probe
    prints "$1" bystander_s3 a-web --resolve "s3.internal:9000:$(bystander_dig s3.internal)" http://s3.internal:9000/a-files/probe
    prints 192.0.2.1 at pc dig +short +tries=1 @192.168.1.10 -p 5300 www.a.example
    prints 192.0.2.1 bystander_dig www.a.example
    prints 192.0.2.1 bystander_dig +tcp www.a.example
    prints 'far sees' ask a-web 198.51.100.7:80

    as a dns record create a.example probe A 192.0.2.2
    as a dns record delete a.example probe A
    as a lb create probe --listen 8099/tcp --no-wait
    as a lb delete probe --cascade --yes --no-wait
    as a net group create probe --no-wait
    as a net group delete probe --yes --no-wait
    as a vm group create probe
    as a vm group delete probe

    photon status > status.log
    photon project show b > project.log
    echo "$1" >> exhausted
}

start n1 "$PHOTON" up --data n1 --name n1 --address 192.168.1.10 --metadata "${METADATA:-flaredb}"
serve far 80
for project in a b; do
    tenant $project
    as $project net create shop --subnet 10.1.0.0/24 --nat true
    guest $project-web n1 $project shop 10.1.0.10
done

mkdir site
echo 'site of a' > site/index.html
at a-web python3 -c '
import functools, http.server, socketserver
handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory="site")
socketserver.ThreadingTCPServer(("", 8080), handler).serve_forever()' &> /dev/null &
as a net group allow default tcp:8080 --from hosts
as a lb create site --listen 8001 --member 10.1.0.10:8080@shop
as a storage bucket create a-files
bystander_key=$(as a -o json storage key create | jq -r '.access_key + ":" + .secret_key')
photon dns domain grant a.example a
as a dns zone create a.example
as a dns record create a.example www A 192.0.2.1
eventually bystander_site
eventually prints 192.0.2.1 bystander_dig www.a.example

all_budgets="metadata dns storage lb net vm vm_capacity vm_ec2 vm_sessions vm_templates
    net_tunnels lb_streams lb_log lb_checks lb_lookups lb_orders openstack dns_imports dns_slots control net_tables"
for budgets in ${BUDGETS:-$all_budgets}; do
    . "$here/budgets/$budgets.sh"
done
echo "$(wc -l < exhausted) budgets were exhausted: $(paste -sd';' exhausted | sed 's/;/; /g')" > notes
