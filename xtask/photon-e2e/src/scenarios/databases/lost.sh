#!/bin/bash
# A cloud does not start on a lost FlareDB, and keeps its state if FlareDB is lost while it runs. It needs no ChainFire.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"

up
create kept
resolves kept.test
swap flaredb original
# A process that remembers nothing would create the namespaces like this.
for service in flashdns lightningstor; do
    eventually data/bin/flaredb namespace create $service --key-prefix /$service/
done
for service in flashdns lightningstor; do eventually reports $service 'empty database'; done
resolves kept.test
stop cloud TERM

rm -r data/flaredb-1
refused 'flaredb-1 is missing or empty' photon up --data data
reports flaredb 'flaredb-1 is missing or empty'
is_only_error
rmdir data/flaredb-1
mv original data/flaredb-1
rm -r data/chainfire-1
up
prints 'runs without ChainFire' cat cloud.log
reports chainfire 'chainfire-1 is missing or empty'
is_only_error
serves kept
create new
serves new
stop cloud TERM
