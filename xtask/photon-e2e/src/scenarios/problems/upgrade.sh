#!/bin/bash
# The problems of a cloud from the third release, which has no address and no control namespace yet.
# shellcheck source=/dev/null disable=SC2154 # `scripts` is rounds.sh's.
. "$(dirname "$0")/rounds.sh"

old_url=https://127.0.0.1:7209

# Runs the commands that doctor suggests.
apply_budget_fixes() { eval "$(jq -r '.[] | select(.check == "budgets").fix' doctor.json)"; }
# issue_certificate DAYS
issue_certificate() {
    rm -f n1/pki/extra-1.*
    photon pki issue --dir n1/pki --service extra --node 1 --address 127.0.0.1 --days "$1"
}
add_old_process() {
    echo 0 > level
    node "$scripts/old_process.js" "${old_url##*:}" n1/pki/flashdns-1.{crt,key} &> old.log &
    PHOTON_CONFIG=n1/context.toml photon context update local --flashdns-endpoint "https://127.0.0.1:7201,$old_url"
    echo $old_url >> n1/pki/endpoints.txt
}
upgrade_old_process() { field 'it[0]["feature_level"]' status > level; }
remove_storage_api() {
    cp n1/config/plasmavmc.toml .
    sed -i '/^\[ec2\]/,/^$/d' n1/config/plasmavmc.toml
    restart plasmavmc
}
restore_storage_api() {
    cp plasmavmc.toml n1/config
    restart plasmavmc
}
start_leased_instance() {
    eventually photon vm update one --recovers true
    photon vm start one
}

mkdir srv
mount --bind srv /srv
tar --extract --sparse --directory /srv --file "$scripts/../../../released/f5168510/cloud.tar.xz" photon
ln -s /srv/photon n1
start n1 "$PHOTON" up --data /srv/photon
add_channels
round secrets
round upgrade
