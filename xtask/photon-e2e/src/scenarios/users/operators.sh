#!/bin/bash
# The commands for projects, tokens, domains and nodes behave alike for an operator user at a laptop, and for root
# with and without the API.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"

# transcript PREFIX...: prints the output and exit code of each command, without IDs, secrets and times.
transcript() {
    local arguments
    while read -ra arguments; do
        echo "> ${arguments[*]}"
        "$@" "${arguments[@]}" 2>&1 < /dev/null || echo "exit $?"
    done << 'END' | sed -E '/^waiting for/d; s/pcj_.*/JOIN/; s/[0-9a-f]{32,}/ID/; s/[0-9]{12,}/NUMBER/'
-o json project create shop
project create shop
project rename shop store
project list
token create ci --project absent --role editor
token revoke absent
token create --join --uses 2
token list --join
token revoke --join absent
dns domain grant Shop.Example. store
-o json dns domain list
dns domain revoke shop.example
dns domain revoke shop.example
-o json node list
node drain absent
node maintenance n1
node maintenance n1 --cancel
node remove absent --yes
project delete busy --yes
project delete store --yes
project delete store --yes
END
    "$@" token revoke --join "$("$@" -o json token list --join | jq -r '.[0].id')" > /dev/null
    "$@" token create ci --role viewer &> /dev/null
    "$@" token list
    "$@" token revoke ci
}

up
eventually prints n1 photon vm node list
for user in olga ada; do
    create_user $user
    log_in $user $user < $user.password
done
photon role grant operator --user olga
photon role grant editor --user ada --project default
photon project create busy
eventually by olga net create front --project busy

# The server must not need the CLI.
mv n1/bin/photon photon.away
transcript by olga > user.txt
transcript photon > root.txt
mv photon.away n1/bin/photon
prints 'granted shop.example to project store' cat user.txt
prints 'n1 is back in service' cat user.txt
prints 'deleted project store' cat user.txt
[[ $(grep ^exit user.txt | xargs) == 'exit 4 exit 3 exit 3 exit 3 exit 3 exit 3 exit 64 exit 3 exit 4 exit 3' ]]
# Only the user's token has an owner.
diff user.txt <(sed '/^ci /s/none$/olga/' root.txt)
prints project=busy photon audit --project busy --action CreateProject
prints project=store photon audit --action RenameProject --user olga
prints role=viewer photon audit token=ci --action CreateToken --project default --user olga
prints token=ci photon audit --action RevokeToken --outcome ok --user olga
refused 'already exists' photon token create admin --role viewer
for user in olga admin; do prints domain=Shop.Example. photon audit --action GrantDomain --user $user; done

for command in 'token create --join' 'token list --join' 'dns domain grant a.example default' 'node drain n1'; do
    read -ra arguments <<< "$command"
    refused 'may not' by ada "${arguments[@]}"
done
by ada -o json dns domain list | jq -e 'length == 0'

nft -f - << 'END'
add table ip test
add chain ip test input { type filter hook input priority 0; }
add rule ip test input tcp dport 7206 reject with tcp reset
END
fails by olga project list
transcript photon > direct.txt
# `node list` checks the API's port.
diff <(sed 's/"status": "up"/"status": "down"/' root.txt) direct.txt
nft delete table ip test
eventually prints token=ci photon audit --service flaredb --action CreateToken
