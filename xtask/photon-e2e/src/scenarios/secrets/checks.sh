# shellcheck shell=bash
# Tries the secrets in a copy of a voter's pki directory on the nodes of the mock LAN.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

ln -s "$PHOTON" chainfire
echo 'correct horse battery' > passphrase
export PHOTON_PASSPHRASE_FILE=$PWD/passphrase

address_of() { echo "192.168.1.$((9 + ${1#n}))"; }
https() { curl -fsS --max-time 30 --cacert "${CA:-n1/pki/ca.crt}" "$@"; }

# use_token FILE NODE PORT/METHOD
use_token() { https --oauth2-bearer "$(cat "$1")" --json '{}' "https://$(address_of "$2"):$3"; }
methods=(7201/photon.flashdns.v1.Zones/ListZones 7202/photon.lightningstor.v1.Buckets/ListBuckets
    7203/photon.fiberlb.v1.LoadBalancers/ListLoadBalancers 7204/photon.prismnet.v1.Networks/ListNetworks
    7205/photon.plasmavmc.v1.Instances/ListInstances)

# s3 KEY_FILE NODE PATH [OPTIONS]
s3() {
    https --aws-sigv4 aws:amz:us-east-1:s3 --user "$(jq -r '.access_key + ":" + .secret_key' "$1")" \
        -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' "https://$(address_of "$2"):9000/$3" "${@:4}"
}

# use_certificate PATH_WITHOUT_EXTENSION VOTER
use_certificate() { https --cert "$1.crt" --key "$1.key" --json '{"key": "YQ=="}' "https://$(address_of "$2"):2379/v3/kv/range"; }

gossip_key_names() { ./chainfire gossip keys list | grep -oE '\b[0-9a-f]{8}\b' | sort -u; }
has_one_new_gossip_key() {
    local names
    names=$(gossip_key_names)
    [[ ${#names} == 8 && $names != "$(cat old-gossip-key)" ]]
}

# copy_secrets VOTER: keeps its secrets in the directory `old`.
copy_secrets() {
    cp -r "$1/pki" old
    gossip_key_names > old-gossip-key
    use_token old/admin.token n1 "${methods[0]}"
    s3 old/images-key.json n1 ''
}

# has_only_new_secrets NODE...
has_only_new_secrets() {
    local node method
    for node; do
        for method in "${methods[@]}"; do
            refused 401 use_token old/admin.token "$node" "$method"
            use_token n1/pki/admin.token "$node" "$method"
        done
        refused 403 s3 old/images-key.json "$node" ''
        s3 "$node/pki/images-key.json" "$node" ''
        CA=old/ca.crt refused 'certificate' use_token n1/pki/admin.token "$node" "${methods[0]}"
        prints "$(grep '^secret' old/sealing.toml)" cat "$node/pki/sealing.toml"
        prints '# retired: first' cat "$node/pki/sealing.toml"
    done
    eventually has_one_new_gossip_key
}

import_image() {
    head -c 1M /dev/urandom > "$1.raw"
    photon image import "$1.raw" --name "$1"
}
has_no_secrets_problem() { photon -o json doctor | jq -e 'all(.check != "secrets")'; }
