# shellcheck shell=bash
# Hosts with systemd and sshd on the mock LAN. The host hN has the address .(30 + N), and the users root and ada.
# The script's own namespace is the operator's laptop. Each host sees the scenario's directory as /mnt.
# shellcheck source=/dev/null disable=SC2154 # `pids` is common.sh's.
. "$(dirname "$0")/../scripts/lan.sh"

export PHOTON_CONFIG=$PWD/laptop/contexts.toml
mkdir laptop laptop/bin
ssh-keygen -q -t ed25519 -N '' -f laptop/key
printf 'IdentityFile %s\nUserKnownHostsFile %s\n' "$PWD/laptop/key" "$PWD/laptop/known_hosts" > laptop/ssh_config
# ssh finds its configuration by the user database, not by HOME.
printf '#!/bin/sh\nexec %s -F %s "$@"\n' "$(command -v ssh)" "$PWD/laptop/ssh_config" > laptop/bin/ssh
chmod +x laptop/bin/ssh
PATH=$PWD/laptop/bin:$PATH
touch laptop/known_hosts

address_of() { echo "192.168.1.$((30 + ${1#h}))"; }
# Each container needs control groups of its own.
cgroups_of() {
    local root
    for root in /sys/fs/cgroup{,/unified,/systemd}; do
        [[ ! -e $root/cgroup.procs ]] || echo "$root/photon-$$-$1"
    done
}
init_of() { pgrep -x systemd -P "${pids[$1]}"; }
# as_root HOST SCRIPT
as_root() {
    nsenter --all --target "$(init_of "$1")" env -i HOME=/root PATH=/usr/local/bin:/usr/sbin:/usr/bin bash -ec "cd; $2"
}

# new_host HOST: an empty Debian, in place of any earlier host of this name.
new_host() {
    local dir=hosts/$1.$SECONDS
    mkdir -p "$dir"/{upper,work,root}
    ln -sfn "$1.$SECONDS/root" "hosts/$1"
    mount -t overlay overlay -o "lowerdir=$(realpath debian/root),upperdir=$PWD/$dir/upper,workdir=$PWD/$dir/work" "$dir/root"
    local root=$dir/root
    echo "$1" > "$root/etc/hostname"
    : > "$root/etc/machine-id"
    # The hosts reach no mirror.
    rm -f "$root"/etc/apt/sources.list "$root"/etc/apt/sources.list.d/* "$root"/etc/ssh/ssh_host_*
    # As udev would.
    echo 'z /dev/net/tun 0666' > "$root/etc/tmpfiles.d/tun.conf"
    ssh-keygen -q -t ed25519 -N '' -f "$root/etc/ssh/ssh_host_ed25519_key"
    echo "AuthorizedKeysFile /etc/ssh/authorized_keys" > "$root/etc/ssh/sshd_config.d/keys.conf"
    install -m 644 laptop/key.pub "$root/etc/ssh/authorized_keys"
    chroot "$root" useradd --create-home --password '*' --shell /bin/bash ada
    echo 'ada ALL=(ALL) NOPASSWD: ALL' > "$root/etc/sudoers.d/ada"
    echo "127.0.0.1 localhost $1" > "$root/etc/hosts"
    sed -i '1i echo Welcome, Ada' "$root/home/ada/.bashrc"
    install -D -m 600 laptop/key "$root/root/.ssh/id_ed25519"
    echo 'UserKnownHostsFile /mnt/laptop/known_hosts' > "$root/root/.ssh/config"
    sed -i "/^$(address_of "$1") /d" laptop/known_hosts
    echo "$(address_of "$1") $(cat "$root/etc/ssh/ssh_host_ed25519_key.pub")" >> laptop/known_hosts
    boot "$1"
}

boot() {
    local cgroups
    namespace "$1"
    cable "$1" $((30 + ${1#h}))
    mkdir -p "hosts/$1.bpf"
    mount -t bpf bpf "hosts/$1.bpf"
    mapfile -t cgroups < <(cgroups_of "$1")
    mkdir -p "${cgroups[@]}"
    (
        for cgroup in "${cgroups[@]}"; do echo $BASHPID > "$cgroup/cgroup.procs"; done
        SYSTEMD_NSPAWN_API_VFS_WRITABLE=network exec nsenter "--net=/run/netns/$1" systemd-nspawn --boot \
            --directory "$(realpath "hosts/$1")" --machine "photon-$$-$1" --register=no --keep-unit --console=passive \
            --resolv-conf=off --link-journal=no --capability=CAP_BPF,CAP_PERFMON,CAP_NET_ADMIN --system-call-filter=bpf \
            --bind "$PWD/hosts/$1.bpf:/sys/fs/bpf" --bind-ro "$PWD:/mnt"
    ) &> "$1.log" &
    pids[$1]=$!
    eventually as_root "$1" 'systemctl is-active multi-user.target ssh'
}

power_off() {
    kill -KILL "$(init_of "$1")"
    wait "${pids[$1]}" || true
    unset "pids[$1]"
    at router ip link delete "to-$1"
    ip netns delete "$1"
    cgroups_of "$1" | xargs -I{} find {} -depth -type d -delete
}

finish() {
    local host
    for host in h{1..9}; do
        [[ -v pids[$host] ]] || continue
        as_root "$host" 'journalctl --no-pager' > "$host.journal" || true
        power_off "$host" || true
    done
    # shellcheck disable=SC2046 # These are numbers.
    kill -KILL $(jobs -p) 2> /dev/null || true
    for host in /run/netns/*; do end_all "${host##*/}"; done
    umount --lazy hosts/*.[0-9]*/root hosts/*.bpf
}
trap finish EXIT

# The hosts cannot follow links that leave /mnt.
for file in photon.deb photon.tar.gz; do cp --remove-destination "$(realpath $file)" $file; done
commit=$("$PHOTON" --version | sed 's/.*(\(.*\))/\1/')

# log_in HOST: the laptop becomes an operator of the cloud on HOST.
log_in() {
    rm -f "$PHOTON_CONFIG"
    eval "$(as_root "$1" 'photon login --print')"
}

# repack NAME SCRIPT: NAME.deb, which is photon.deb after SCRIPT has run in its /usr.
repack() {
    dpkg-deb --raw-extract photon.deb "$1"
    (cd "$1/usr" && eval "$2")
    dpkg-deb -Zgzip -z1 --build "$1" "$1.deb" > /dev/null
    rm -r "$1"
}
# other_build NAME COMMIT: the same program, which reports another commit.
other_build() { repack "$1" "sed -i 's/$commit/$2/g' bin/photon; prints $2 bin/photon --version"; }

# runs COMMIT NODE...: all processes of these nodes are ready, and run this commit.
runs() {
    photon -o json status | jq -e --arg commit "$1" \
        'map(select(.node | IN($ARGS.positional[]))) | length > 0 and all(.commit == $commit and .health == "ready")' \
        --args "${@:2}"
}
is_whole() { as_root "$1" 'test ! -e /var/cache/photon/previous; dpkg --audit; dpkg --verify photon 2> /dev/null || true' | fails grep .; }
boot_id() { photon vm exec "$1" -- cat /proc/sys/kernel/random/boot_id; }

# kill_at PATTERN COMMAND...: kills the command and its ssh once it has printed PATTERN.
kill_at() {
    : > killed.log
    setsid "${@:2}" &> killed.log &
    local pid=$!
    until grep -qE "$1" killed.log; do
        kill -0 $pid 2> /dev/null || { echo "no $1 in: $(cat killed.log)" >&2 && return 1; }
        sleep 0.05
    done
    kill -KILL -- -$pid
    wait $pid || true
}

# visit URL...: requests each URL on new connections and on one that stays open, until `end_visits`.
visit() {
    rm -f enough
    at pc python3 "$(dirname "$0")/visitor.py" "$@" > visits &
    visitor=$!
}
end_visits() {
    touch enough
    wait "$visitor" || { cat visits >&2 && return 1; }
    cat visits >> notes
}
