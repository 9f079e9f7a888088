# shellcheck shell=bash
# The node n1 with the project shop, which has a network, a zone and an image. METADATA selects its backend.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

resolve() { dig +short -p 5300 @192.168.1.10 "$@"; }
# count FILTER ARGUMENTS...: prints how many entries of a list of the project match.
count() { photon -o json "${@:2}" --project shop | jq "map(select($1)) | length"; }
has_none() { (($(count "$@") == 0)); }
pid_of() { process n1 "^[^ ]*$1 serve" | head -1; }
# crash SERVICE: `photon up` starts it again.
crash() { kill_and_wait "$(pid_of "$1")"; }
image_data() { photon storage object list plasmavmc --project 00000000000000000000000000000001; }
has_no_image_data() { image_data > objects.txt && fails grep /disk objects.txt; }

start n1 "$PHOTON" up --data n1 --name n1 --address 192.168.1.10 ${METADATA:+--metadata "$METADATA"}
tenant shop
as shop net create shop --subnet 10.1.0.0/24
as shop dns zone create shop.example
truncate -s 1M blank.raw
as shop image import blank.raw --name blank --format raw
