#!/bin/bash
# Runs the manual's procedure for a stolen voter on three voters and a worker, while clients work.
# shellcheck source=/dev/null disable=SC2154,SC2034 # `methods` and `CA` belong to checks.sh.
. "$(dirname "$0")/checks.sh"

# follow_manual N: runs the page's Nth block of commands.
follow_manual() {
    sh_block operations/secrets.md "$1" | sed s/node-3/n3/ > typed.sh
    . typed.sh < /dev/null
}
# Each request makes a new connection, and none is repeated.
client() {
    local CA=client-ca.crt round=0
    while [[ ! -e finished ]]; do
        round=$((round + 1))
        s3 shop.json "$1" "orders/$1" -X PUT --data-binary "order $round"
        [[ $(s3 shop.json "$1" "orders/$1") == "order $round" ]]
        use_token shop.token "$1" "${methods[round % ${#methods[@]}]}" > /dev/null
        [[ $1 == n4 ]] || use_certificate ada "$1" > /dev/null
        sleep 0.2
    done
    echo "the client of $1 made $round rounds of requests without a failure" >> notes
}
hand_out() { cp "$1" handed && mv handed "$2"; }

up
join 2 --voter
join 3 --voter
join 4
eventually disks_are_settled 4
tenant shop
photon -o json storage key create --project shop > shop.json
photon storage bucket create orders --project shop
photon dns zone create shop.test
photon dns key create shop.test certbot --acme > certbot.key
photon dns dnssec enable shop.test
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=web.test -keyout web.key -out web.crt \
    -addext subjectAltName=DNS:web.test -addext basicConstraints=CA:FALSE
photon lb certificate create web --project shop --certificate web.crt --key web.key
photon backup target add nas "$PWD/nas" --data n1
photon pki issue --dir n1/pki --user ada
cp n1/pki/user-ada.key ada.key
cp n1/pki/user-ada.crt ada.crt
cp ada.key old-ada.key
cp ada.crt old-ada.crt
cp n1/pki/ca.crt client-ca.crt
copy_secrets n3
eventually use_certificate ada n2
use_certificate old/photon-admin n1
refused 'Pass --yes' photon secret replace all
refused 'operator' as shop secret replace gossip-key

stop n3 KILL
end_all n3
clients=()
for node in n1 n2 n4; do eventually s3 shop.json $node orders/first -X PUT --data-binary first; done
for node in n1 n2; do eventually use_certificate ada $node; done
for node in n1 n2 n4; do
    client $node &
    clients+=($!)
done

started=$SECONDS
follow_manual 1
hand_out new-ca.crt client-ca.crt
hand_out n1/pki/user-ada.crt ada.crt
follow_manual 2 > exposed
hand_out new-ca.crt client-ca.crt
echo "the procedure took $((SECONDS - started)) s" >> notes

has_only_new_secrets n1 n2 n4
for node in n1 n2; do
    fails use_certificate old/photon-admin $node
    # The roster still lists this key, so only the CA's replacement can refuse it.
    fails use_certificate old-ada $node
    refused 401 use_token old/admin.token $node 7206/photon.cloud.v1.Secrets/ListSecrets
done
touch finished
for pid in "${clients[@]}"; do wait "$pid"; done

cat exposed
for row in "shop +S3 access key +$(jq -r .access_key shop.json)" 'shop +TLS key +web' 'TSIG key +certbot' \
    'DNSSEC keys +shop.test' 'backup repository +nas'; do
    grep -E "$row" exposed
done
fails grep -F "$(jq -r .access_key n1/pki/images-key.json)" exposed
fails grep -rF -e "$(cat n1/pki/admin.token)" -e "$(sed -n 2p n1/pki/ca.key)" n3 n4/pki n1/{logs,flaredb-1}

# The cloud works on, and takes a new voter.
PHOTON_CONFIG=$PWD/n2.toml import_image after
photon backup create nas --data n1
join 5 --voter
eventually has_no_secrets_problem
has_only_new_secrets n5
