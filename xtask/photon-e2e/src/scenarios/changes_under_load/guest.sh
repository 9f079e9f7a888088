#!/bin/sh
# The user data of the instances: a page on port 8080, an echo server on port 7, and a writer on the volume.
mkdir -p /srv
# For `photon vm key attach`.
echo root:x:0:0::/root:/bin/sh > /etc/passwd
echo ok > /srv/index.html
httpd -p 8080 -h /srv
nc -ll -p 7 -e cat &

# The volume has a ring of 16 sectors with consecutive numbers. Each round reads them past the cache, and adds one.
write_next() {
    # shellcheck disable=SC2046 # The lowest and the highest number.
    set -- $(dd if=/dev/vdb bs=8192 count=1 iflag=direct status=none | awk '
        NR == 1 || $1 + 0 < lowest { lowest = $1 + 0 }
        $1 + 0 > highest { highest = $1 + 0 }
        END { print lowest + 0, highest + 0 }')
    next=$(($2 + 1))
    printf '%-511s\n' $next > /sector
    dd if=/sector of=/dev/vdb bs=512 seek=$((next % 16)) conv=notrunc,fsync status=none || return
    read -r uptime _ < /proc/uptime
    echo "volume had $1 to $2 at $uptime s"
}
# In the foreground, which saves the CPU time of the loop that init would run next.
while usleep 500000; do
    [ -b /dev/vdb ] && write_next
done
