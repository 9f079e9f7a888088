# shellcheck shell=bash
# Measures the CPU time of the four servers that load balancers involve. The node n1 must be running.

mapfile -t servers < <(process n1 '^[^ ]*(fiberlb|flaredb|flashdns|prismnet) serve')
((${#servers[@]} == 4))

# Reads the processes' CPU clocks, as at_rest.py does.
cpu_us() {
    python3 -c 'import sys, time; print(sum(time.clock_gettime_ns(~int(pid) << 3 | 2) for pid in sys.argv[1:]) // 1000)' "${servers[@]}"
}

# measure COMMAND...: sets used_us and elapsed_us.
measure() {
    local before started=${EPOCHREALTIME//[!0-9]/}
    before=$(cpu_us)
    "$@"
    used_us=$(($(cpu_us) - before))
    elapsed_us=$((${EPOCHREALTIME//[!0-9]/} - started))
}

# at_rest LABEL: waits for the last checkpoint, and covers one period of the 30-second resyncs.
at_rest() {
    sleep 12
    measure sleep 30
    rest_share="$used_us / $elapsed_us"
    figure "at rest with $1" "100 * $rest_share" '% of a core'
}
