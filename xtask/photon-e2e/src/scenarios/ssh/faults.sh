#!/bin/bash
# Upgrades between two builds of this release, with bad hosts, bad packages, lost connections and killed commands.
# shellcheck source=/dev/null disable=SC2154 # `commit` is hosts.sh's.
. "$(dirname "$0")/cloud.sh"

other_build old 0ddba115
# broken NAME PROGRAM:COMMAND: a package in which one service exits at its start.
broken() {
    # shellcheck disable=SC2016 # For the script.
    printf '#!/bin/bash\n[[ ${0##*/}:$1 != %s ]] || { echo "planted failure" >&2; exit 1; }
        exec -a "$0" "$(dirname "$(realpath "$0")")/../share/photon/photon" "$@"\n' "$2" > "$1.sh"
    repack "$1" "mv bin/photon share/photon/photon; install '$PWD/$1.sh' bin/photon"
}
broken no-database flaredb:serve
broken no-balancer fiberlb:serve
broken no-agent chainfire:agent
for host in h1 h2 h3 h4; do new_host $host; done

# A single node needs no SSH. Its database returns before its guest is fenced.
install_by_hand h4 old.deb ''
as_root h4 'systemctl stop ssh; photon image import /mnt/guest/disk.qcow2 --name small'
as_root h4 'photon vm launch small web --memory 128M --recovers'
guest_pid() { as_root h4 'pgrep -f "^[^ ]*qemu-system.*guest="'; }
before=$(guest_pid)
refused 'runs its old program again' as_root h4 'photon upgrade /mnt/no-database.deb --yes'
prints 'planted failure' cat refusal.log
prints 0ddba115 as_root h4 'photon --version'
omits "$commit" as_root h4 'photon status --wait 1m'
is_whole h4
# The package may have been installed by hand already.
prints "processes run $("$PHOTON" --version | cut -d ' ' -f 2-)" as_root h4 'dpkg -i /mnt/photon.deb; photon upgrade /mnt/photon.deb --yes'
[[ $(guest_pid) == "$before" ]]
eventually omits 'old program' as_root h4 'photon doctor'
power_off h4

new_host h4
install_by_hand h1 old.deb "--address $(address_of h1)"
install_by_hand h2 old.deb "--join $(token --voter)"
TARBALL=yes install_by_hand h3 old.deb "--join $(token --voter)"
install_by_hand h4 old.deb "--join $(token)"
log_in h1
fill 4
nodes=(h1 h2 h3 h4)
start_load "${nodes[@]}"
main_pids() { for host in "${nodes[@]}"; do as_root "$host" 'pgrep -f "^/var/lib/photon/bin/.* serve "'; done; }
before=$(main_pids)

upgrade=("$PHOTON" upgrade photon.tar.gz --yes)
refused 'neither a whole Debian package' photon upgrade site.toml
refused 'has the key of h3' "${upgrade[@]}" --ssh "h2=$(address_of h3)"
as_root h3 'systemctl stop ssh'
refused 'h3: ssh: connect to host' "${upgrade[@]}"
as_root h3 'systemctl start ssh'
cp laptop/known_hosts known_hosts
sed -i "/^$(address_of h2) /d" laptop/known_hosts
refused 'h2: its SSH host key is unknown' "${upgrade[@]}"
cp known_hosts laptop/known_hosts
as_root h1 'mount -t tmpfs -o size=100M none /var/cache'
refused 'h1: /var/cache is too full' "${upgrade[@]}"
as_root h1 'umount /var/cache'
idle=$(of web 'if .node == "h2" then "h3" else "h2" end')
photon node maintenance "$idle"
refused "$idle is in maintenance" "${upgrade[@]}"
photon node maintenance "$idle" --cancel
[[ $(main_pids) == "$before" ]]

# The worker comes first, and is the only node that a bad package touches.
nodes=(h1 h2 h3)
before=$(main_pids)
for package in no-balancer no-agent; do
    refused 'the upgrade stopped at h4' photon upgrade $package.deb --yes
    prints 'runs its old program again' cat refusal.log
    eventually runs 0ddba115 h1 h2 h3 h4
    is_whole h4
done
[[ $(main_pids) == "$before" ]]

# A host finishes its step without the command, and a repeat continues from there.
kill_at 'copying the package' "${upgrade[@]}" --ssh "h4=ada@$(address_of h4)"
kill_at 'Plan' "${upgrade[@]}"
prints ada@ cat laptop/hosts.json
kill_at 'h4: replacing' "${upgrade[@]}"
WITHIN=180 eventually is_whole h4
WITHIN=180 eventually runs "$commit" h4
kill_at 'h.: handing over fiberlb' "${upgrade[@]}"
kill_at 'h.: restarting flaredb' "${upgrade[@]}"

# The last node loses its SSH connections.
"${upgrade[@]}" &> upgrade.log &
command=$!
WITHIN=400 eventually grep -E 'h.: restarting flashdns' upgrade.log
as_root "$(grep -oEm1 '^h.' last.log)" 'pkill -KILL -f "^sshd: .*@notty"'
wait $command || { cat upgrade.log >&2 && exit 1; }
prints reconnecting cat upgrade.log
runs "$commit" h1 h2 h3 h4
for host in h1 h2 h3 h4; do
    is_whole $host
    as_root $host 'test ! -e /var/cache/photon/packages'
done
prints "$commit" as_root h2 '/usr/bin/photon --version; test ! -e /usr/local/bin/photon'
prints "$commit" as_root h3 '/usr/local/bin/photon --version; test ! -e /usr/bin/photon'
omits 'Plan' bash -c '"$@" 2>&1' - "${upgrade[@]}"
verify
