#!/bin/bash
# A guest outlasts a short partition. After a long one, the other node obeys the lease's duration, not its own setting.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

PLASMAVMC__NODE__FENCING_TIME_S=8 up
join 2
# A boot sector that halts.
{ printf '\xf4\xeb\xfd' && head -c 507 /dev/zero && printf '\x55\xaa'; } > idle.raw
truncate -s 1M idle.raw
photon image import idle.raw --name idle
photon vm launch idle web --memory 64M --no-network --machine n2
id=$(of web .id)
guests() { pgrep -f "^[^ ]*qemu-system.*$id"; }
doctor() { photon --output json doctor || true; }
# unprotected NODE COUNT
unprotected() { at "$1" curl -fs 127.0.0.1:7305/metrics | grep -x "plasmavmc_unprotected_instances $2"; }
is_protected() { photon -o json vm volume list | jq -e 'all(.copies | length > 0)' && unprotected n2 0; }

photon vm update web --recovers true
eventually prints "web (not restarted since its failover was enabled; ID $id)" doctor
unprotected n2 1
photon vm restart web --now
eventually is_protected
eventually fails prints '"fencing"' doctor
fails prints unprotected doctor 2> /dev/null
first=$(guests)

at router ip link set to-n2 down
# This is the length of the fault.
sleep 40
at router ip link set to-n2 up
# The lease from before the fault would expire in this time.
fails timeout 25 tail --pid "$first" -f /dev/null
eventually is_protected
[[ $(guests) == "$first" ]]

at router ip link set to-n2 down
cut_at=$SECONDS
while [[ $(guests) == "$first" ]]; do
    ((SECONDS - cut_at <= 62))
    sleep 0.1
done
fenced_s=$((SECONDS - cut_at))
fails guests
((fenced_s >= 50))
eventually guests
echo "fenced after $fenced_s s, restarted after $((SECONDS - cut_at)) s" > notes
eventually unprotected n1 1

# The guest outlasts a restart of its node's services, although probing QEMU takes longer than the lease.
cat > slow-qemu << 'END'
#!/bin/sh
[ "$*" != '-machine help' ] || sleep 12
exec qemu-system-x86_64 "$@"
END
chmod +x slow-qemu
eventually prints RUNNING of web .state
second=$(guests)
stop n1 KILL
PLASMAVMC__NODE__QEMU=$PWD/slow-qemu PLASMAVMC__NODE__FENCING_TIME_S=8 up
fails timeout 10 tail --pid "$second" -f /dev/null
[[ $(guests) == "$second" ]]
