#!/bin/bash
# A project's webhook reaches a host on the LAN, and its own instance behind its own listener, but no other port
# of a node and no blocked address, by any name or redirect.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

RECEIVER=$(dirname "$0")/applications/receiver.py
# hook FILTER: of the project's webhook.
hook() { as shop -o json storage webhook list | jq -er ".[0] | $1"; }
fails_with() { prints "$1" hook .error; }
# The addresses of a webhook are checked again within ten seconds, and for new settings at once.
set_hook() { as shop storage webhook set app --url "$1"; }
upload() { as shop storage object put hosts "events/$1"; }
is_delivered() { hook '.pending_events == 0 and .error == ""' && grep -qF "$1" at-pc; }

echo '192.168.1.20 app.test' > hosts
mount --bind hosts /etc/hosts
touch at-pc at-node
at pc python3 "$RECEIVER" 192.168.1.20 8080 at-pc &
python3 "$RECEIVER" 0.0.0.0 8080 at-node &
up
tenant shop
tenant other
as shop storage bucket create events

for host in 127.0.0.1 192.168.1.10 0.0.0.0 '[::1]' '[::ffff:192.168.1.10]' 2130706433; do
    refused 'only an operator' set_hook "http://$host:8080/"
done
set_hook http://app.test:8080/secret-path
as shop storage event add events app
upload first
eventually is_delivered first
omits secret-path as shop -o json storage webhook list

prints '[]' as other -o json storage webhook list
refused 'no webhook' as other storage webhook delete app --force
refused 'no bucket' as other storage event remove events app
refused 'no bucket' as other storage bucket rollback events --to 1m

set_hook http://app.test:8080/redirect/8080
upload redirected
eventually fails_with 'redirects are not followed'
echo '127.0.0.1 app.test' > hosts
eventually fails_with '127.0.0.1 is a node'
eventually prints webhook-failing sh -c "'$PHOTON' -o json doctor || true"

echo '192.168.1.20 app.test' > hosts
set_hook http://app.test:8080/
eventually is_delivered redirected
photon net access block 192.168.1.20/32
refused 'closed to projects' set_hook http://app.test:8080/
upload_is_blocked() { upload blocked && fails_with 'closed to projects'; }
eventually upload_is_blocked
photon net access unblock 192.168.1.20/32
eventually is_delivered blocked
[[ ! -s at-node ]]

# A node's port is admitted only for the project whose listener holds it.
as shop net create shop --subnet 10.1.0.0/24
guest app n1 shop shop 10.1.0.10
touch at-guest
nsenter --net=/run/netns/app python3 "$RECEIVER" 10.1.0.10 8080 at-guest &
as shop net group allow default tcp:8080 --from hosts
as shop lb create hook --listen 8081/tcp --member port:app:8080
as other lb create hook --listen 8082/tcp --member 192.168.1.20:8080
eventually as other storage webhook set app --url http://192.168.1.10:8082/
eventually set_hook http://192.168.1.10:8081/
upload instance
eventually grep -qF instance at-guest
for url in 192.168.1.10:8082 192.168.1.10:8080 192.168.1.10:9000 127.0.0.1:8081; do
    refused 'only an operator' set_hook "http://$url/"
done
as other storage webhook delete app --force
as shop lb delete hook --cascade --yes
upload_is_refused() { upload refused && fails_with '192.168.1.10 is a node'; }
eventually upload_is_refused
photon net port delete app --project shop --yes
as shop net delete shop --yes

# An operator may choose any address. A member who changes the webhook is limited again.
photon storage webhook set app --project shop --url http://127.0.0.1:8080/
upload operator
eventually grep -qF operator at-node
refused 'only an operator' set_hook http://127.0.0.1:8080/

as shop storage bucket delete events --recursive --yes
photon token revoke shop
photon project delete shop --yes
prints '[]' photon -o json storage webhook list
