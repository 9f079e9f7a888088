#!/bin/bash
# Deploys examples/shop and places an order from another computer.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

up
PATH=$(dirname "$PHOTON"):$PATH "$(dirname "$0")/../../../../../examples/shop/deploy.sh" guest/disk.qcow2
eventually prints 192.168.1.10 dig +short @192.168.1.10 -p 5300 shop.example.org
visit() {
    at pc curl -fsS --cacert cert.pem --resolve shop.example.org:443:192.168.1.10 https://shop.example.org "$@"
}
for name in web-1 web-2; do eventually prints "The shop is open</h1> from $name" visit; done
printf 'one teapot' > order
has "shop/orders/$(visit --data-binary @order | cut -d' ' -f1)" order
stop n1 TERM
