#!/bin/bash
# Zones that Knot signs move to FlashDNS, and one moves back, while Unbound validates them throughout.
# One Knot at the pc is the registry for "test", and another at far is the old provider.
export FLASHDNS__DNS__PARENTAL_AGENTS='["192.168.1.20:53"]'
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"

with_keys=(ecdsa.test p384.test csk.test rsa.test)
zones=("${with_keys[@]}" keyless.test)
fast=(--dnskey-ttl-s 2 --propagation-s 1 --parent-ds-ttl-s 2)

# configure NAME ADDRESS ZONE:POLICY...
configure() {
    mkdir -p "$1"
    cat > "$1.conf" << END
server:
  rundir: $PWD/$1
  listen: $2@53
control:
  listen: /proc/self/cwd/$1.sock
log:
  - target: stderr
    any: info
database:
  storage: $PWD/$1
acl:
  - id: flashdns
    address: 192.168.1.10
    action: transfer
policy:
  - id: ecdsa
  - id: keyless
  - id: manual
    manual: on
  - id: p384
    algorithm: ecdsap384sha384
  - id: csk
    algorithm: ed25519
    single-type-signing: on
    nsec3: on
  - id: rsa
    algorithm: rsasha256
    ksk-size: 2048
    zsk-size: 1024
zone:
END
    sed -i '/^policy:/,$s/^  - id: .*/&\n    dnskey-ttl: 2/' "$1.conf"
    local zone
    for zone in "${@:3}"; do
        printf '  - domain: %s\n    storage: %s\n    acl: flashdns\n    dnssec-signing: on\n    dnssec-policy: %s\n' \
            "${zone%:*}" "$PWD/$1" "${zone#*:}" >> "$1.conf"
    done
}
write_zone() { printf '%s\n' "\$TTL 2" '@ SOA ns.old.test. admin 2026010100 60 60 3600 2' "${@:2}" > "$1.zone"; }
# edit SERVER ZONE COMMAND...: one transaction, such as 'set www 2 A 192.0.2.1'.
edit() {
    local line
    knotc -c "$1.conf" zone-begin "$2"
    for line in "${@:3}"; do
        # shellcheck disable=SC2086 # The record is several arguments.
        knotc -c "$1.conf" "zone-${line%% *}" "$2" ${line#* }
    done
    knotc -c "$1.conf" zone-commit "$2"
}
old_provider() { at pc dig @198.51.100.7 +norecurse "$@"; }
knot_ds() { keymgr -c "$1.conf" "$2" ds | awk '$5 == 2 { print $3, $4, $5, $6 }'; }
# Outlasts every TTL. What must expire here is inside Unbound.
let_caches_expire() { sleep 3; }

configure registry 192.168.1.20 test:ecdsa
write_zone registry/test '@ NS ns' 'ns A 192.168.1.20' 'ns.old A 198.51.100.7' 'ns.new A 192.168.1.10'
configure old 198.51.100.7 ecdsa.test:ecdsa p384.test:p384 csk.test:csk rsa.test:rsa keyless.test:keyless
for zone in "${zones[@]}"; do write_zone "old/$zone" '@ NS ns.old.test.' 'www A 192.0.2.1'; done
at pc knotd -c registry.conf &> registry.log &
at far knotd -c old.conf &> old.log &
eventually prints RRSIG at pc dig @192.168.1.20 +dnssec test SOA
for zone in "${zones[@]}"; do
    eventually prints RRSIG old_provider +dnssec "$zone" SOA
    edit registry test "set $zone. 2 NS ns.old.test." "set $zone. 2 DS $(knot_ds old "$zone")"
done
prints NSEC3 old_provider +dnssec missing.csk.test
start_unbound "$(knot_ds registry test)" 192.168.1.20
eventually is_secure "${zones[@]}"
keep_checking is_secure "${zones[@]}"

for zone in "${zones[@]}"; do
    photon dns zone create "$zone" --name-server ns.new.test
    photon dns record update "$zone" @ NS ns.new.test --ttl-s 2
    photon dns zone update "$zone" --soa-ttl-s 2 --minimum-s 2
    photon dns zone import "$zone" --from 198.51.100.7
done

# With the keys. A ZSK of 1,024 bits is refused, and the KSK signs in its place.
pems() { keymgr -c old.conf "$1" list | awk -v role="${2:-SK}" '$3 ~ role { print "old/keys/keys/" $1 ".pem" }'; }
for zone in "${with_keys[@]}"; do
    old_provider "$zone" DNSKEY > dnskeys.txt
    mapfile -t keys < <(pems "$zone")
    if [[ $zone == rsa.test ]]; then
        refused 'give only its DNSKEY record' photon dns dnssec import "$zone" dnskeys.txt "${keys[@]}"
        mapfile -t keys < <(pems "$zone" KSK)
    fi
    refused 'dig ZONE DNSKEY' photon dns dnssec import "$zone" "${keys[@]}"
    photon dns dnssec import "$zone" dnskeys.txt "${keys[@]}" "${fast[@]}"
    ds=$(dnssec .ds "$zone")
    [[ ${ds,,} == "$(knot_ds old "$zone")" ]]
done

# Without the keys: each provider publishes the other's ZSK, and the registry both DS records.
photon dns dnssec enable keyless.test "${fast[@]}"
echo "keyless.test. DNSKEY $(primary +short +nosplit keyless.test DNSKEY | grep ^256)" > new.key
photon dns record create keyless.test @ DNSKEY "$(old_provider +short keyless.test DNSKEY | grep ^256)"
keymgr -c old.conf keyless.test import-pub new.key
knotc -c old.conf -b zone-sign keyless.test
refused 'lacks this DS' photon dns dnssec confirm-ds keyless.test
edit registry test "set keyless.test. 2 DS $(dnssec .ds keyless.test)"
photon dns dnssec confirm-ds keyless.test

# A last copy of the records keeps all keys. Then both providers serve, and then only the new one.
for zone in "${zones[@]}"; do photon dns zone import "$zone" --from 198.51.100.7; done
let_caches_expire
for zone in "${zones[@]}"; do edit registry test "set $zone. 2 NS ns.new.test."; done
let_caches_expire
for zone in "${zones[@]}"; do
    edit registry test "unset $zone. NS ns.old.test."
    photon dns record update "$zone" www A 192.0.2.2
done
let_caches_expire
knotc -c old.conf stop
for zone in "${zones[@]}"; do eventually prints 192.0.2.2 at pc dig @127.0.0.1 +short "www.$zone"; done
let_caches_expire
edit registry test "unset keyless.test. DS $(knot_ds old keyless.test)"
for zone in keyless.test rsa.test; do photon dns record delete "$zone" @ DNSKEY; done

# Imported keys roll: a combined key gets a ZSK, and RSA gives way to ECDSA.
is_steady() { dnssec "[.keys[] | [.state, .algorithm]] == [[\"active\", \"$2\"], [\"active\", \"$2\"]]" "$1"; }
replace_ds() { edit registry test "unset $1. DS" "set $1. 2 DS $(dnssec .ds "$1")"; }
photon dns dnssec rollover csk.test zsk
refused 'does not generate RSA' photon dns dnssec rollover rsa.test zsk
photon dns dnssec rollover rsa.test ksk
eventually dnssec '.action != ""' rsa.test
replace_ds rsa.test
eventually is_steady rsa.test ECDSAP256SHA256
eventually is_steady csk.test ED25519
dnssec '.keys[0].tag != .keys[1].tag' csk.test

# A DS that disappears again after its confirmation does not cost the old KSK.
old_ds=$(dnssec .ds p384.test)
photon dns dnssec enable p384.test --parent-ds-ttl-s 6
photon dns dnssec rollover p384.test ksk
eventually dnssec '.action != ""' p384.test
replace_ds p384.test
photon dns dnssec confirm-ds p384.test
edit registry test 'unset p384.test. DS' "set p384.test. 2 DS $old_ds"
eventually prints 'the parent lacks' photon dns zone history p384.test
dnssec '[.keys[] | select(.role == "ksk") | .state] == ["active", "ready"]' p384.test

# Back to a new Knot, in both formats.
rm -r old
configure old 198.51.100.7 ecdsa.test:manual csk.test:manual
photon dns dnssec export ecdsa.test bind-keys
for file in bind-keys/*.private; do keymgr -c old.conf ecdsa.test import-bind "$file"; done
for zone in ecdsa.test csk.test; do photon dns dnssec export "$zone" "$zone-keys" --format pem; done
for file in csk.test-keys/*.pem; do
    role=$(grep -q 'DNSKEY 257' "${file%.pem}.key" && echo ksk=yes || echo zsk=yes)
    keymgr -c old.conf csk.test import-pem "$file" algorithm=15 "$role"
done
for zone in ecdsa.test csk.test; do
    photon dns zone export "$zone" | sed 's/NS ns.new/NS ns.old/; s/192.0.2.2/192.0.2.3/' > "old/$zone.zone"
done
at far knotd -c old.conf &> old.log &
for zone in ecdsa.test csk.test; do
    eventually prints RRSIG old_provider +dnssec "$zone" SOA
    edit registry test "unset $zone. NS" "set $zone. 2 NS ns.old.test."
    eventually prints 192.0.2.3 at pc dig @127.0.0.1 +short "www.$zone"
done
stop_checking
fails grep 'validation failure' unbound.log
echo "$(wc -l < rounds) rounds validated ${#zones[@]} zones" > notes

# Knot reads an exported ECDSA key in PEM too.
mkdir scratch
ksk=$(grep -l 'DNSKEY 257' ecdsa.test-keys/*.key)
keymgr -D scratch ecdsa.test import-pem "${ksk%.key}.pem" algorithm=13 ksk=yes
prints "$(knot_ds old ecdsa.test)" keymgr -D scratch ecdsa.test ds

# BIND's keys come in and go out, and only writers get them.
tenant shop
(umask 077 && photon token create viewer --project shop --role viewer > viewer.token)
sed 's/shop\.token/viewer.token/' shop.toml > viewer.toml
for algorithm in RSASHA256 RSASHA512 ECDSAP256SHA256 ED25519; do
    mkdir "$algorithm"
    dnssec-keygen -q -K "$algorithm" -a "$algorithm" -f KSK example.test
    dnssec-keygen -q -K "$algorithm" -a "$algorithm" example.test
    photon dns dnssec disable example.test --now
    photon dns dnssec import example.test "$algorithm"/*.private
    trust
    eventually validates
    photon dns dnssec export example.test "$algorithm.out"
    [[ $(ls "$algorithm") == "$(ls "$algorithm.out")" && $(stat -c %a "$algorithm.out"/*.private | uniq) == 600 ]]
    dnssec-signzone -q -S -K "$algorithm.out" -o example.test example.zone
done
refused 'other keys' photon dns dnssec import example.test RSASHA256/*.private
refused 'does not exist' as shop dns dnssec export example.test stolen
photon dns zone assign example.test shop
refused 'may not' as viewer dns dnssec export example.test stolen
as shop dns dnssec export example.test shop-keys
eventually prints 'zone=example.test' photon audit RevealDnssecKeys --user shop
