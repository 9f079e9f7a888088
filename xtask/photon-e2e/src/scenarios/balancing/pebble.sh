# shellcheck shell=bash
# Pebble as the CA of a running cloud, chosen with the CLI. Its TLS-ALPN-01 validation goes to a closed port, as
# if a CDN terminated TLS.
# shellcheck source=/dev/null
. "$(dirname "$0")/../balancing/site.sh"

# enable_pebble DNS_PORT
enable_pebble() {
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=pebble -keyout own.key -out own.pem \
        -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE
    echo '{"pebble": {"listenAddress": "127.0.0.1:14000", "managementListenAddress": "127.0.0.1:15000",
        "certificate": "own.pem", "privateKey": "own.key", "httpPort": 80, "tlsPort": 1}}' > pebble.json
    PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 PEBBLE_AUTHZREUSE=0 \
        pebble -config pebble.json -dnsserver "127.0.0.1:$1" &> pebble.log &
    eventually curl -fsS --cacert own.pem -o issuer.pem https://127.0.0.1:15000/roots/0
    cat own.key own.pem > bundle.pem
    photon lb acme enable --directory https://127.0.0.1:14000/dir --roots bundle.pem --contact ops@shop.example
}
# visit URL [CURL OPTIONS]: a client that trusts only Pebble.
visit() { at far curl -sS -m 20 --cacert issuer.pem --connect-to ::192.168.1.10: -w ' status=%{http_code}' "$@"; }

up
tenant a
tenant b
