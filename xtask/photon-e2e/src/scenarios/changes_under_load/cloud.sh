# shellcheck shell=bash
# Three voters, and the resources that the clients of clients.py use. METADATA selects the backend.
#
# The project shop has:
#   - the network shop with NAT: the instance web-1 on n2, with the volume data and a forwarded port, and the port app;
#   - the network back behind the router edge: the port api with a floating IP, and the port worker;
#   - the site shop, whose only member is web-1, and the site docs, which serves a bucket;
#   - the load balancer door, which passes TCP from a virtual IP to app;
#   - a zone, a bucket and a database namespace.
# The project crew has a network with the ports blog and cron, the site blog, a zone, a bucket and a namespace.
export PRISMNET__NODE__PHYSICAL__LAN=eth0
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"
scripts=$(dirname "$0")

shop() { as shop "$@"; }
crew() { as crew "$@"; }

# log_in PROJECT: for the commands of the project's editor, with a new token.
log_in() {
    local command
    read -ra command <<< "$(photon token create "$1-editor-$RANDOM" --project "$1" --role editor --login)"
    as "$1" "${command[@]:1}" || return
    eventually as "$1" export
}

# issue NAME HOST...: writes NAME.crt and NAME.key, which the clients trust.
issue() {
    local names
    names=$(printf 'DNS:%s,' "${@:2}")
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -CA issuer.crt -CAkey issuer.key -subj "/CN=$2" \
        -addext "subjectAltName=${names%,}" -addext basicConstraints=CA:FALSE -out "$1.crt" -keyout "$1.key"
}

# plug PROJECT PORT NODE: attaches a port to the namespace of its name.
plug() { photon net plug "$2" --project "$1" --namespace "$2" --node "$3"; }

# publish FILE COMMAND...: replaces a file that the clients read with the command's output.
publish() { (umask 077 && "${@:2}" > "$1.new") && mv "$1.new" "$1"; }
create_key() { publish "$1.s3" as "$1" -o json storage key create; }
create_token() { publish "$1.token" photon token create "$1-app" --project "$1" --role editor; }

launch_web() {
    shop vm launch guest web-1 --memory 128M --no-key --user-data "$scripts/guest.sh" --volume data --node n2 \
        --network shop,address=10.1.0.10 --group web || return
    photon net forward add web-1 2207:7 --project shop || return
    publish web-1.id of_web .id
}
of_web() { shop -o json vm show web-1 | jq -er "$1"; }

create_zone() {
    as "$1" dns zone create "$1.example" || return
    as "$1" dns record create "$1.example" mail A 198.51.100.25
}
create_bucket() {
    as "$1" storage bucket create "$2" || return
    as "$1" storage object put index.html "$2/"
}
create_shop_site() { shop lb site add www.shop.example --name shop --certificate shop --member instance:web-1:8080 --dns-name www.shop.example; }
create_docs_site() { shop lb site add docs.shop.example --name docs --certificate shop --member bucket:shop-docs --dns-name docs.shop.example; }
create_door() { shop lb create door --listen 6007/tcp --member port:app:7 --address-pool office --dns-name door.shop.example; }
create_floating_ip() { photon net floating-ip create --project shop --port api --address 192.168.1.210; }

# create_project NAME SUBNET: the resources that both projects have.
create_project() {
    photon project create "$1"
    photon project limit "$1" --db-space 16M
    photon dns domain grant "$1.example" "$1"
    log_in "$1"
    create_zone "$1"
    create_bucket "$1" "$1-data"
    create_key "$1"
    create_token "$1"
    as "$1" db create carts --size 4M
    issue "$1" "*.$1.example"
    as "$1" lb certificate create "$1" --certificate "$1.crt" --key "$1.key"
    as "$1" net create "$1" --subnet "$2" --nat true
    as "$1" net group allow default tcp:7 tcp:8080
}

# create_port PROJECT NETWORK NAME ADDRESS NODE: a namespace that stands in for an instance.
create_port() {
    namespace "$3" || return
    as "$1" net port create "$2" "$3" --address "$4" || return
    plug "$1" "$3" "$5"
}

create_cloud() {
    echo ok > index.html
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=issuer -out issuer.crt -keyout issuer.key
    cp issuer.crt trusted.crt
    start n1 "$PHOTON" up --data n1 --name n1 --address 192.168.1.10 ${METADATA:+--metadata "$METADATA"}
    join 2 --voter
    join 3 --voter
    WITHIN=180 eventually disks_are_settled 3
    photon secret ca > ca.crt
    photon lb address-pool create office --range 192.168.1.220-192.168.1.229
    photon net create lan --external --physical lan --subnet 192.168.1.0/24 --range 192.168.1.200-192.168.1.219

    create_project shop 10.1.0.0/24
    shop image import guest/disk.qcow2 --name guest
    shop vm volume create data --size 1M
    shop vm group create web --soft
    launch_web
    create_port shop shop app 10.1.0.20 n1
    shop net create back --subnet 10.2.0.0/24
    shop net router create edge --subnet back --external lan
    create_port shop back api 10.2.0.10 n1
    create_port shop back worker 10.2.0.20 n2
    create_floating_ip
    create_bucket shop shop-docs
    create_shop_site
    create_docs_site
    create_door

    # The same addresses as in the first project.
    create_project crew 10.1.0.0/24
    create_port crew crew blog 10.1.0.10 n1
    create_port crew crew cron 10.1.0.20 n2
    photon net forward add blog 2307:7 --project crew
    crew lb site add www.crew.example --name blog --certificate crew --member port:blog:8080 --dns-name www.crew.example
}
