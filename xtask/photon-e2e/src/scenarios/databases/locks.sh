#!/bin/bash
# The guide's example on three voters. locks.py has the faults and the checks.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"
declare -A pids
unset http_proxy https_proxy HTTP_PROXY HTTPS_PROXY

root=$(realpath "$(dirname "$0")/../../../../..")
protoc -I "$root/flaredb/flaredb-proto/proto/photon/flaredb/v1" \
    --plugin=protoc-gen-grpc_python=/usr/bin/grpc_python_plugin --python_out=. --grpc_python_out=. kvrpc.proto

up --nodes 3
photon project create shop
photon project limit shop --db-space 16M
eventually photon db create carts --size 8M --project shop
eventually photon db create small --size 64K --project shop
photon token create cart --project shop --role editor > cart.token

PYTHONPATH=.:$root/examples/flaredb /usr/bin/python3 -B "$(dirname "$0")/locks.py" "${pids[cloud]}" > notes
