#!/bin/bash
# Sessions work on every node and across restarts.
# A restore in place undoes no change to users, and a rebuild brings them back.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"

# console_at ADDRESS SESSION
console_at() { from pc --fail-with-body "https://$1:7280/api/photon.prismnet.v1.Networks/ListNetworks" --oauth2-bearer "$2" --json {}; }
list_networks() { console_at "$1" "$(session_of "$2")"; }

up
photon project create shop
photon net create front --project shop
for user in kept disabled deleted changed demoted leaving; do
    create_user $user
    photon role grant editor --user $user --project shop
    log_in $user $user < $user.password
done
photon token create leaked --role admin --expires-in 1d > leaked.token
kept_id=$(field '[user["id"] for user in it if user["name"] == "kept"]' user list)
export PHOTON_PASSPHRASE_FILE=$PWD/passphrase
echo 'a passphrase for the backup' > passphrase
mkdir repository
photon backup target add local "$PWD/repository" --data n1
photon backup create local --data n1

photon user disable disabled
photon user delete deleted --yes
photon user reset-password changed > new.password
photon role revoke editor --user demoted --project shop
by leaving logout
photon token revoke leaked
create_user newer
photon restore local --data n1 --yes

eventually prints front by kept net list
for user in disabled deleted changed leaving; do has_ended $user; done
refused 'no role in the selected project' by demoted net list
for user in disabled deleted changed; do refused 'name or password is wrong' log_in $user $user < $user.password; done
log_in changed changed < new.password
log_in newer newer < newer.password
prints '[]' field it token list

# A worker's console starts a session through the voter, and either node accepts both sessions.
join 2
browser_session=$(from pc https://192.168.1.11:7280/login/LogIn --json "{\"user\": \"kept\", \"password\": \"$(cat kept.password)\"}" | jq -r .token)
prints "{'192.168.1.20'}" field '{session["address"] for session in it}' session list --user kept
both_nodes_accept() {
    for address in 192.168.1.10 192.168.1.11; do
        eventually prints front list_networks $address kept
        eventually prints front console_at $address "$browser_session.shop"
    done
}
both_nodes_accept
stop n2 TERM
stop n1 KILL
up
up_at n2
both_nodes_accept
photon user disable kept
for address in 192.168.1.10 192.168.1.11; do eventually refused unauthenticated list_networks $address kept; done

# Both nodes are lost.
stop n2 TERM
stop n1 TERM
rm -r n1 n2
photon restore repository --data n1 --yes
up
prints "$kept_id" field '[user["id"] for user in it if user["name"] == "kept"]' user list
prints '[]' field it session list
has_ended leaving
log_in kept kept < kept.password
prints front by kept net list
