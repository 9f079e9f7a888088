#!/bin/bash
# The sites benchmark. Appends the CPU time of the four servers that load balancers involve to the file `figures`.
# shellcheck source=/dev/null
. "$(dirname "$0")/../balancing/pebble.sh"
. "$(dirname "$0")/figures.sh"
. "$(dirname "$0")/cpu.sh"

# The sites that are measured with each kind of certificate.
BATCH=20

# call METHOD
call() { call_api 7203 "photon.fiberlb.v1.LoadBalancers/$1"; }

# fill_sites FIRST LAST: these are like the sites of add_sites, but the API is faster.
fill_sites() {
    seq "$1" "$2" | jq -c --rawfile chain site.pem --rawfile key site.key '"s\(.).a.example" as $name
        | {host_names: {names: [$name]}, default_pool: $name} as $listener
        | {project: "a", no_wait: true, spec: {$name, site: {host_names: {names: [$name]}, certificate: $name},
            certificates: [{$name, certificate: ($chain | @base64), private_key: ($key | @base64)}],
            pools: [{$name, members: [{address: "192.168.1.20", protocol_port: 80}]}],
            listeners: [$listener + {protocol: "LISTENER_PROTOCOL_HTTP", protocol_port: 80},
                $listener + {protocol: "LISTENER_PROTOCOL_TERMINATED_HTTPS", protocol_port: 443, default_certificate: $name}]}}' |
        call CreateLoadBalancer
}

# add_sites PREFIX [OPTIONS]: the pause lets the background work of each site finish.
add_sites() {
    local number
    for number in $(seq $BATCH); do
        photon lb site add "$1-$number.a.example" --project a --member 192.168.1.20:80 --check none "${@:2}" > /dev/null
        sleep 1
    done
}

# cost_of_site LABEL PREFIX [OPTIONS]: without the time that the servers would have used at rest.
cost_of_site() {
    measure add_sites "${@:2}"
    # shellcheck disable=SC2154 # They are cpu.sh's.
    figure "adding a site $1" "($used_us - $elapsed_us * $rest_share) / $BATCH / 1000" 'ms of CPU'
}

PEBBLE_VA_ALWAYS_VALID=1 enable_pebble 5300
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=site -keyout site.key -out site.pem \
    -addext 'subjectAltName=DNS:*.a.example'
photon project limit a --load-balancers 2000 --listeners 4000 --pools 2000 --certificates 2000 --host-names 2000
as b net create main --subnet 10.1.0.0/24
as b net port create main --name web
at_rest 'no load balancer'

seq 300 | jq -c '"b\(.)" as $name | {project: "b", no_wait: true, spec: {$name,
    pools: [{$name, members: [{port: "web", protocol_port: 80}]}],
    listeners: [{protocol: "LISTENER_PROTOCOL_HTTP", protocol_port: 80, default_pool: $name, host_names: {names: ["\($name).b.example"]}}]}}' |
    call CreateLoadBalancer
at_rest '300 pools of guests'
seq 300 | jq -c '{project: "b", load_balancer: "b\(.)", cascade: true}' | call DeleteLoadBalancer

count=0
for size in 200 2000; do
    fill_sites $((count + 1)) $((size - 2 * BATCH))
    at_rest "$size sites"
    cost_of_site "among $size, with a certificate file" "file$size" --certificate site.pem --key site.key
    cost_of_site "among $size, with an ACME order" "acme$size"
    prints status=200 visit "https://acme$size-1.a.example/"
    count=$size
done
