#!/bin/bash
# Deploys examples/shop to two projects, and places orders from another computer.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

# visit DOMAIN [OPTIONS]
visit() { at pc curl -fsS --cacert shop/cert.pem --resolve "shop.$1:443:192.168.1.10" "https://shop.$1" "${@:2}"; }

# deploy DOMAIN BUCKET [OPTIONS]
deploy() {
    openssl req -x509 -newkey rsa:2048 -nodes -subj "/CN=shop.$1" -addext "subjectAltName=DNS:shop.$1" \
        -keyout shop/key.pem -out shop/cert.pem
    photon apply shop/shop.toml --yes "${@:3}"
    eventually prints 192.168.1.10 dig +short @192.168.1.10 -p 5300 "shop.$1"
    for name in web-1 web-2; do eventually prints "The shop is open</h1> from $name" visit "$1"; done
    has "$2/orders/$(visit "$1" --data-binary @order | cut -d' ' -f1)" order
    photon apply shop/shop.toml --yes "${@:3}" &> repeat.log
    prints 'No changes.' cat repeat.log
}

cp -r "$(dirname "$0")/../../../../../examples/shop" .
(($(wc -l < shop/shop.toml) <= 40))
printf 'one teapot' > order
up
mirror_debian
photon image catalog update --mirror http://198.51.100.7
deploy example.org shop
photon project create staging
PHOTON_PROJECT=staging deploy staging.example shop-staging --var domain=staging.example --var bucket=shop-staging
stop n1 TERM
