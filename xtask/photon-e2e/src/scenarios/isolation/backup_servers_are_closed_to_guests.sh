#!/bin/bash
# The server of an S3 backup target is closed if it is on the site, and stays open if it is a public provider.
# The pc and far relay S3 to the cloud's own storage.
# shellcheck source=/dev/null
. "$(dirname "$0")/nodes_common.sh"

for host in pc far; do
    nsenter "--net=/run/netns/$host" socat TCP4-LISTEN:9000,fork,reuseaddr UNIX-CONNECT:s3.socket &> /dev/null &
done
socat UNIX-LISTEN:s3.socket,fork TCP:127.0.0.1:9000 &> /dev/null &
photon storage bucket create vault
photon -o json storage key create > key.json
(umask 077 && jq -r .secret_key key.json > secret && echo 'correct horse battery' > passphrase)
account=(--access-key "$(grep -om1 'PK[A-Z0-9]*' key.json)" --secret-key-file secret)
is_open 192.168.1.20 9000

photon vm backup target add provider s3://vault/provider --endpoint http://198.51.100.7:9000 "${account[@]}"
photon vm backup target add nas s3://vault/instances --endpoint http://192.168.1.20:9000 "${account[@]}"
eventually is_closed 192.168.1.20 9000
is_open 198.51.100.7 9000
photon vm backup target delete nas
eventually is_open 192.168.1.20 9000

photon backup target add nas s3://vault/cloud --endpoint http://192.168.1.20:9000 "${account[@]}" --passphrase-file passphrase --data n1
eventually is_closed 192.168.1.20 9000
prints 'closed (storage)' photon net access show
photon backup target remove nas --data n1
eventually is_open 192.168.1.20 9000
