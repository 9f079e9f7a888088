#!/bin/bash
# A guest that writes to memory and disk moves ten times under an open connection. Then moves are cancelled, and either side is killed.
# shellcheck source=/dev/null disable=SC2016 # Guests expand their own scripts.
. "$(dirname "$0")/../scripts/lan.sh"

up
join 2
photon image import guest/disk.qcow2 --name small
for name in data spare; do photon vm volume create $name --size 64M; done
photon vm launch small web --memory 192M --volume data,spare --machine n1
eventually inside web 'echo spare > /dev/vdc; sync'
photon vm volume detach spare
id=$(of web .id)
boot() { inside web 'cat /proc/sys/kernel/random/boot_id'; }
booted=$(boot)

# The guest answers each number when it has flushed it to the block of that number. Meanwhile it copies and compares memory.
cat > load << 'END'
cat > /store << 'STORE'
while read -r n; do printf '%511d\n' "$n" | dd of=/dev/vdb seek="$n" conv=fsync 2> /dev/null && echo "$n"; done
STORE
nc -ll -p 7 -e sh /store &
head -c 4000000 /dev/urandom > /a
sum=$(md5sum < /a)
while cp /a /b && mv /b /a && [ "$(md5sum < /a)" = "$sum" ]; do usleep 300000; done
touch /corrupt
END
guest client n1 default default "$(of web '.interfaces[0].addresses[0] | sub("[0-9]+$"; "200")')"
: > acknowledged
connect() {
    photon vm exec web --stdin -- sh -c 'cat > /load; sh /load > /dev/null 2>&1 &' < load
    eventually inside web 'test -e /a'
    at client bash -c 'exec 3<> "/dev/tcp/$0/7"; n=$(wc -l < acknowledged)
        while echo $n >&3 && read -r _ <&3; do echo "$EPOCHREALTIME" >> acknowledged; n=$((n + 1)); sleep 0.1; done' \
        "$(of web '.interfaces[0].addresses[0]')" &
}
has_all_blocks() {
    local count
    count=$(wc -l < acknowledged)
    inside web "dd if=/dev/vdb count=$count iflag=direct 2> /dev/null | tr -d ' '" | cmp - <(seq 0 $((count - 1)))
}
goes_on() {
    eventually eval "((\$(wc -l < acknowledged) > $(wc -l < acknowledged) + 1))"
    [[ $(boot) == "$booted" ]]
    inside web 'test ! -e /corrupt'
    has_all_blocks
}
other() { if [[ $(of web .machine) == n1 ]]; then echo n2; else echo n1; fi; }
is_alone() { eventually of web '.destination == "" and .state == "RUNNING"' && eventually fails process "$(other)" "guest=$id"; }

connect
for _ in {1..10}; do
    to=$(other)
    photon vm move web --mode live
    [[ $(of web .machine) == "$to" ]]
    goes_on
done
echo "ten moves: $(longest_wait < acknowledged)" >> notes
prints 'ready: web' photon vm log web

# has_guest_memory PID: whether the mapping of the guest's 192 MiB has begun to fill. QEMU's own memory varies by version.
has_guest_memory() { awk '$1 == "Size:" { size = $2 } $1 == "Rss:" && size == 196608 && $2 > 10000 { found = 1 } END { exit !found }' "/proc/$1/smaps"; }
# Holds a move up when the source has begun to send memory: the destination's QEMU is stopped.
half_way() {
    is_alone
    from=$(of web .machine) to=$(other)
    photon vm move web --no-wait
    local deadline=$((SECONDS + 90))
    until target=$(process "$to" "guest=$id") && has_guest_memory "$target"; do ((SECONDS < deadline)); done
    kill -STOP "$target"
    eventually prints 'memory is being copied' of web .reason
}
half_way
photon vm move web --cancel
goes_on

half_way
kill_and_wait "$target"
eventually prints 'was not moved' of web .reason
goes_on

for side in to from; do
    half_way
    kill_and_wait "$(process "${!side}" 'plasmavmc serve')"
    kill -CONT "$target"
    is_alone
    goes_on
done

# A guest that had run twice would have counted twice.
photon vm log web | sed -n 's/^count \([0-9]*\)\r$/\1/p' | sort -cnu

half_way
kill_and_wait "$(process "$from" "guest=$id")"
kill -CONT "$target"
is_alone
eventually has_all_blocks

# Snapshots and detached volumes leave a drained node too, and so does an instance that recovers.
photon vm move web n1
photon vm update web --recovers true
for word in first second; do
    inside web "echo $word > /dev/vdb; sync"
    photon vm snapshot create web $word
done
photon vm restart web
eventually inside web 'echo third > /dev/vdb; sync'
eventually of web '.reason == ""'
booted=$(boot)
photon vm machine drain n1
[[ $(of web .machine) == n2 && $(boot) == "$booted" ]]
prints third inside web 'head -1 /dev/vdb'
for word in first second; do
    photon vm snapshot restore $word
    eventually prints $word inside web 'head -1 /dev/vdb'
done
prints n2 photon vm volume show spare
photon vm volume export spare spare.raw
prints spare head -1 spare.raw
