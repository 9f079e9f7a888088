# shellcheck shell=bash
# Operator actions and faults that last through a pause. `begin_NAME` may set `victim`, the node whose loss would
# hurt most, and clears `is_healthy` if `doctor` has reason for an error. `end_NAME` undoes it.
# shellcheck disable=SC2154,SC2034 # The variables are shared with nodes.sh and run.sh.

CONDITIONS=(normal drain maintenance cordon no_standby full_object_disks full_system_disk outage lost_quorum
    dead_last_pools)

standby_node() { photon -o json vm volume show data | jq -er '.copies[0]'; }
# choose_from COMMAND...
choose_from() {
    local lines
    mapfile -t lines < <("$@")
    choose "${lines[@]}"
}
non_voters() { printf '%s\n' "${nodes[@]}" | grep -vxFf voters; }

begin_normal() { record 'nothing is wrong'; }
end_normal() { :; }

begin_drain() {
    subject=$(of db .machine)
    record "drain $subject"
    photon node drain "$subject"
    drained_node=$subject
    victim=$(of db .machine)
}
end_drain() {
    photon node drain "$subject" --cancel
    drained_node=
}

begin_maintenance() {
    choose "${nodes[@]}"
    subject=$choice
    record "switch $subject off for maintenance"
    choose_from except "$subject" "${nodes[@]}"
    pin_to "$choice"
    prints 'can be switched off' photon node maintenance "$subject"
    shut_down "$subject"
}
end_maintenance() {
    power_on "$subject"
    photon node maintenance "$subject" --cancel
}

begin_cordon() {
    subject=$(standby_node)
    record "cordon $subject, the standby node of db"
    photon node cordon "$subject"
    victim=$(of db .machine)
}
end_cordon() { photon node uncordon "$subject"; }

begin_no_standby() {
    local node
    victim=$(of db .machine)
    record "cordon all nodes but $victim, which runs db"
    for node in $(except "$victim" "${nodes[@]}"); do photon node cordon "$node"; done
}
end_no_standby() {
    local node
    for node in "${nodes[@]}"; do photon node uncordon "$node"; done
}

# fill MOUNT FREE_MIB: shrinks a file system, which takes no memory, unlike a file that fills it.
fill() { mount -o "remount,size=$(($(df --output=used -k "$1" | tail -1) + ($2 << 10)))k" "$1"; }

begin_full_object_disks() {
    local node
    choose "${nodes[@]}"
    victim=$choice
    is_healthy=
    record "fill the object disks of all nodes but $victim, and upload until that is refused"
    for node in $(except "$victim" "${nodes[@]}"); do
        df --output=size -k "$node.disk" | tail -1 > "$node.size"
        fill "$node.disk" "$RESERVED_MIB"
    done
    fails upload recent 200 1M
    prints 'storage is full' cat upload.log
}
end_full_object_disks() {
    local node
    for node in $(except "$victim" "${nodes[@]}"); do mount -o "remount,size=$(($(< "$node.size")))k" "$node.disk"; done
}

begin_full_system_disk() {
    choose "${nodes[@]}"
    subject=$choice
    is_healthy=
    record "leave 16 MiB free on the system disk of $subject"
    fill "$subject" 16
    eventually has_problem disk
}
end_full_system_disk() { mount -o "remount,size=$SYSTEM_DISK_SIZE" "$subject"; }

begin_dead_last_pools() {
    local node
    victim=$(of db .machine)
    record "kill the pools of all nodes but $victim, which runs db"
    for node in $(except "$victim" "${nodes[@]}"); do kill_drive "$node"; done
    eventually has_problem failover
}
end_dead_last_pools() {
    local node
    for node in $(except "$victim" "${nodes[@]}"); do revive_drive "$node"; done
}

cut_off_subject() {
    is_healthy=
    record "cut $subject off"
    unplug "$subject"
    eventually has_problem node
    eventually of db ".machine != \"$subject\""
    upload recent 4 100000
}

begin_outage() {
    choose_from non_voters
    subject=$choice
    cut_off_subject
}
end_outage() { plug "$subject"; }

begin_lost_quorum() {
    choose "${voters[@]}"
    subject=$choice
    cut_off_subject
    choose_from present "${voters[@]}"
    victim=$choice
}
end_lost_quorum() { plug "$subject"; }
