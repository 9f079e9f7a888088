#!/bin/bash
# The first and a joined voter have FlareDB's shared name, and no other certificate has. A running voter whose
# certificate lacks it gets a new one, while every request succeeds.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"
declare -A pids

name=flaredb.photon.invalid
request() { curl -sSf --cacert n1/pki/ca.crt -o /dev/null -H "Authorization: Bearer $(< n1/pki/admin.token)" "$@"; }
# is_flaredb ADDRESS:PORT
is_flaredb() { request --connect-to "::$1" https://$name/openapi.json; }

up
join 2 --voter
is_flaredb 192.168.1.10:7001
is_flaredb 192.168.1.11:7001
refused 'subject name' is_flaredb 192.168.1.11:7201
for certificate in n?/pki/*.crt; do
    [[ $certificate == */flaredb-* ]] || prints 'does NOT match' openssl x509 -in "$certificate" -noout -checkhost $name
done

# A certificate as release 0.4.0 issued it. Its renewal is not due.
certificate=$(echo n2/pki/flaredb-*.crt)
names=$(openssl x509 -in "$certificate" -noout -ext subjectAltName | sed -n "2s/, DNS:$name//; 2s/IP Address/IP/gp")
openssl req -new -key "${certificate%crt}key" -subj /CN=flaredb |
    openssl x509 -req -CA n2/pki/ca.crt -CAkey n2/pki/ca.key -days 25 -out old.crt \
        -extfile <(printf 'subjectAltName=%s\nextendedKeyUsage=serverAuth,clientAuth\n' "$names")
voter=$(pgrep -P "${pids[n2]}" -x flaredb)
control=$(pgrep -P "${pids[n2]}" -x photon-join)
kill -STOP "$control"
mv old.crt "$certificate"
eventually refused 'subject name' is_flaredb 192.168.1.11:7001

until [[ -e reissued ]]; do
    request --json '{"namespace": "photon", "key": "YQ=="}' https://192.168.1.11:7001/photon.flaredb.v1.KvCas/Get
    sleep 0.1
done &
load=$!
kill -CONT "$control"
eventually is_flaredb 192.168.1.11:7001
touch reissued
wait $load
[[ $(pgrep -P "${pids[n2]}" -x flaredb) == "$voter" ]]
