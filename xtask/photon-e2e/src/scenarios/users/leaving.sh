#!/bin/bash
# Every kind of credential that a user has made ends with the user's access, on both nodes: first on ChainFire,
# then on FlareDB and after a restore. An operator can hand it to the project.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"

# Each use_KIND ADDRESS succeeds, or prints the server's refusal.
http() { from pc --fail-with-body "$@"; }
rpc() { http "https://$1/photon.$2" --oauth2-bearer "$(cat "$3")" --json {}; }
key_of() { jq -r '.access_key + ":" + .secret_key' "$1"; }
s3() {
    http "https://$1:9000/data/page" --aws-sigv4 aws:amz:us-east-1:s3 --user "$(key_of "$2")" \
        -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' "${@:3}"
}
use_token() { rpc "$1:7204" prismnet.v1.Networks/ListNetworks ci.token; }
use_database() { rpc "$1:7001" flaredb.v1.ProjectBudgets/GetProjectBudget ci.token; }
use_admin_token() { rpc "$1:7203" fiberlb.v1.LoadBalancers/ListLoadBalancers root.token; }
use_neutron() { http "https://$1:9696/v2.0/networks" -H "X-Auth-Token: $(cat ci.token)"; }
use_key() { s3 "$1" key.json -X PUT -d page; }
use_tokens_key() { s3 "$1" tokens-key.json; }
use_tokens_session() { s3 "$1" session.json -H "x-amz-security-token: $(jq -r .session_token session.json)"; }
use_url() { http --insecure --connect-to "::$1:" "$(cat url)"; }
use_ec2() { http "https://$1:8773/" --aws-sigv4 aws:amz:us-east-1:ec2 --user "$(key_of key.json)" -d Action=DescribeKeyPairs; }
use_update() { printf 'server %s 5300\nzone shop.test\nupdate add a.shop.test 60 A 192.0.2.1\nsend\n' "$1" | at pc nsupdate -k tsig.key; }
use_transfer() { prints SOA at pc dig "@$1" -p 5300 -k tsig.key +comments shop.test AXFR; }
declare -A refusals=(
    [token]=suspended [admin_token]=suspended [neutron]=401 [key]=suspended [tokens_key]=suspended
    [tokens_session]=InvalidToken [url]=suspended [ec2]=AuthFailure [update]=REFUSED [transfer]=REFUSED
)
addresses=(192.168.1.10 192.168.1.11)
work() {
    for kind; do
        for address in "${addresses[@]}"; do eventually "use_$kind" "$address"; done
    done
}
are_refused() {
    for kind; do
        for address in "${addresses[@]}"; do eventually refused "${refusals[$kind]}" "use_$kind" "$address"; done
    done
}

start n1 "$PHOTON" up --data n1 --name n1 --address 192.168.1.10 --metadata chainfire
join 2
photon project create shop
for user in ada olga; do create_user $user; done
photon role grant editor --user ada --project shop
photon role grant operator --user olga
for user in ada olga; do log_in $user $user < $user.password; done

echo page > page
by ada storage bucket create data
by ada storage object put page data/page
by ada dns zone create shop.test
by ada token create ci --role editor > ci.token
by ada -o json storage key create > key.json
by ada storage object presign data/page > url
by ada dns key create shop.test router --update --transfer > tsig.key
ssh-keygen -q -t ed25519 -N '' -f laptop
by ada vm key import laptop.pub --name laptop
work token
eventually use_database 192.168.1.10
rpc 192.168.1.10:7202 lightningstor.v1.AccessKeys/CreateAccessKey ci.token | jq '.access_key = .key.id' > tokens-key.json
rpc 192.168.1.10:7202 lightningstor.v1.Sessions/CreateSession ci.token > session.json
by olga token create root --role admin > root.token
join_token=$(by olga token create --join --voter | grep -o 'pcj_.*')
photon -o json storage key create --project shop > projects-key.json
work "${!refusals[@]}"
prints "['None', 'ada', 'ada', 'ada']" field 'sorted(str(key["owner"]) for key in it)' storage key list --project shop
prints ada photon dns key list shop.test

photon user disable ada > disabled.log 2>&1
for name in ci router. laptop "$(jq -r .access_key tokens-key.json)" 'user hand-over'; do prints "$name" cat disabled.log; done
prints 'join token' photon user disable olga
are_refused "${!refusals[@]}"
eventually refused 'token is suspended' use_database 192.168.1.10
refused unauthenticated use_token 192.168.1.10
namespace n3
cable n3 12
spawn_at n3 --name n3 --join "$join_token"
eventually grep 'unknown join token' n3.log
s3 192.168.1.10 projects-key.json

for user in ada olga; do photon user enable $user; done
work "${!refusals[@]}"

photon migrate all --yes
export PHOTON_PASSPHRASE_FILE=$PWD/passphrase
echo 'a passphrase for the backup' > passphrase
mkdir repository
photon backup target add local "$PWD/repository" --data n1
photon backup create local --data n1

photon role grant viewer --user ada --project shop
are_refused token key update
work url

# The backup has neither the deletion nor the handover.
photon user delete ada --yes
refused 'owns no credential' photon user hand-over ada router absent
are_refused update
photon user hand-over ada router
photon restore local --data n1 --yes
work update transfer
are_refused token key url

photon user hand-over ada --all
work token key tokens_key url
all_records_are_declared n1
