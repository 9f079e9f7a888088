#!/bin/bash
# Types survive.md, and then cuts the power of the first node, which has the instance and both virtual IPs.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

# step N: the page's Nth block. The passphrase goes into the scenario's directory.
step() { sh_block survive.md "$1" | sed "s|/root/|$PWD/|g"; }
# options N: the options of that block's `photon up`. These hosts have no systemd.
options() { step "$1" | sed -e 's/^photon up --install //' -e "s/pcj_…/${token-}/"; }
# The operator's computer is this namespace, so that node-1 can lose all its processes.
photon() { on "$operator" "$@"; }

# The starting point, with the first tutorial's fallback for the image.
operator='node-1'
ip address delete 192.168.1.10/24 dev eth0
for index in 1 2 3; do
    namespace "node-$index"
    cable "node-$index" $((9 + index))
done
up_at node-1 --name node-1 --address 192.168.1.10
cp guest/disk.qcow2 debian-13-genericcloud-amd64.qcow2
. <(blocks getting-started.md bash)
echo '<h1>The shop is open</h1>' > index.html
photon storage bucket create shop
photon storage object put index.html shop/index.html
key=$(photon storage key create --output json | jq -r '.access_key + ":" + .secret_key')
shop_user_data "$key" > shop.sh
photon vm launch debian:13 web --memory 512M --disk 1G --user-data shop.sh
photon net group allow default tcp:8080 --from hosts
photon dns zone create example.org
photon dns record create example.org ns1 A 192.168.1.10
create_shop_certificate
photon lb site add shop.example.org --certificate cert.pem --key key.pem --member instance:web:8080 --dns-name shop.example.org

# address_of NAME: as a resolver that knows all three nodes would answer.
address_of() { at pc dig +short +time=1 +tries=1 -p 5300 "@${resolver:-192.168.1.10}" "$1" | grep -m1 '^192'; }
visit() { at pc curl -fsS -m 10 --cacert cert.pem --resolve "shop.example.org:443:$(address_of shop.example.org)" https://shop.example.org; }
s3() {
    at pc curl -fsS -m 10 --cacert node-1/pki/ca.crt --resolve "s3.example.org:9000:$(address_of s3.example.org)" \
        --aws-sigv4 aws:amz:us-east-1:s3 --user "$key" -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' "https://s3.example.org:9000/shop/$1" "${@:2}"
}
WITHIN=240 eventually prints 'The shop is open' visit
head -c 1M /dev/urandom > before
photon storage object put before shop/before

read -ra first < <(options 1)
stop node-1 TERM
up_at node-1 "${first[@]}"
token=$(. <(step 2) | grep -o 'pcj_[^ ]*')
read -ra joining < <(options 3)
for node in node-2 node-3; do up_at $node --name $node "${joining[@]}"; done
eventually prints 3 eval 'photon node list | grep -cw yes'

mount -t tmpfs backups /mnt
mkdir /mnt/backups
for number in 4 5 6 7; do . <(step $number); done
prints 192.168.1.200 photon lb show shop.example.org
. <(step 8 | sed 's/^photon .*/& --data node-1/')
eventually prints '"error": ""' photon -o json backup schedules --data node-1

while read -ra check; do WITHIN=240 eventually "${check[@]}"; done < <(step 9)
eventually prints 'the cloud tolerates 1 failure' eval 'photon status 2>&1'
[[ -z $(step 10) ]]
WITHIN=240 eventually prints 'The shop is open' visit

end_all node-1
at node-1 ip link set eth0 down
cut_at=$SECONDS
operator='node-2'
resolver=192.168.1.11
eventually s3 before -o fetched
cmp fetched before
eventually s3 after -T before
echo "S3 took a write $((SECONDS - cut_at)) s after the power cut" >> notes
WITHIN=400 eventually prints 'The shop is open' visit
echo "the site answered after $((SECONDS - cut_at)) s" >> notes
refused node-1 photon doctor
