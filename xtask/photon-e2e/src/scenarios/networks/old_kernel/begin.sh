# shellcheck shell=sh
# Has two guests talk until there is a file /stop: by up to a thousand pings a second, and by connections on which each line comes back.
cat > /talk <<'END'
for number in $(seq 20); do
    (
        n=0
        while [ ! -e /stop ]; do
            echo $((n = n + 1))
            usleep 250000
        done | tee "/sent-$number" | nc 10.0.1.11 7000 > "/heard-$number"
    ) &
    # The server takes one after the other.
    while [ ! -s "/heard-$number" ]; do usleep 50000; done
done
touch /begun
while [ ! -e /stop ]; do ping -q -i 0.001 -c 1000 10.0.1.11 > /dev/null; done
wait
touch /over
END
nsenter -n/run/netns/port-1-11 nc -ll -p 7000 -e cat < /dev/null > /dev/null 2>&1 &
nsenter -n/run/netns/port-1-10 ping -q -c 1 -w 20 10.0.1.11
nsenter -n/run/netns/port-1-10 sh /talk < /dev/null > /dev/null 2>&1 &
while [ ! -e /begun ]; do usleep 100000; done
