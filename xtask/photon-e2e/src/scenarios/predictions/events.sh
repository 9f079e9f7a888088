# shellcheck shell=bash
# Operator actions and faults that end before a pause. Each leaves a healthy cloud of four to six nodes.
# shellcheck disable=SC2154,SC2034 # The variables are shared with nodes.sh and run.sh.

EVENTS=(join removal lost_node reboot crash blackout replaced_disk damaged_objects damaged_database partition restore
    dead_pool full_pool unmounted_pool)

event_join() {
    if ((${#nodes[@]} == 6)); then event_removal; fi
    join_node
    record "${nodes[-1]} has joined"
    eventually disks_are_settled ${#nodes[@]}
    photon lb address-pool update all
}

# Sets `node` to a node that is to leave, and takes the pinned resources off it.
choose_leaving_node() {
    if ((${#nodes[@]} == 4)); then event_join; fi
    choose "${nodes[@]}"
    node=$choice
    mapfile -t nodes < <(except "$node" "${nodes[@]}")
    mapfile -t voters < <(except "$node" "${voters[@]}")
    choose "${nodes[@]}"
    pin_to "$choice"
}
disk_of() { photon -o json storage disk list | jq -r ".[] | select(.address | contains(\"$(address_of "$1"):\")).id"; }
remove_node() {
    local disk
    photon node remove "$1" --yes
    for disk in $(disk_of "$1"); do eventually photon storage disk remove "$disk" --yes; done
    read_voters
}

event_removal() {
    local node
    choose_leaving_node
    record "drain and remove $node"
    photon node drain "$node"
    remove_node "$node"
    power_off "$node"
}

# The node takes only what has a copy elsewhere with it.
event_lost_node() {
    local node name
    choose_leaving_node
    record "$node fails for good, and is removed"
    for name in web-1 web-2; do
        if [[ $(of $name .machine) == "$node" ]]; then photon vm move $name; fi
    done
    if [[ $(photon -o json vm volume show spare | jq -r .machine) == "$node" ]]; then
        photon vm volume move spare "${nodes[0]}"
    fi
    eventually is_redundant
    power_off "$node"
    eventually of db ".machine != \"$node\""
    remove_node "$node"
}

event_reboot() {
    choose "${nodes[@]}"
    record "reboot $choice, which misses some uploads"
    shut_down "$choice"
    upload recent 4 100000
    power_on "$choice"
}

event_crash() {
    local service
    for service in flashdns lightningstor fiberlb prismnet plasmavmc; do
        choose "${nodes[@]}"
        record "kill $service on $choice"
        kill_and_wait "$(process "$choice" "bin/$service serve")"
    done
}

event_blackout() {
    record 'all nodes lose power'
    power_off "${nodes[@]}"
    power_on "${nodes[@]}"
}

event_replaced_disk() {
    local disk
    choose "${nodes[@]}"
    record "replace the object disk of $choice"
    disk=$(disk_of "$choice")
    shut_down "$choice"
    umount "$choice.disk"
    rmdir "$choice.disk"
    new_disk "$choice"
    boot "$choice"
    eventually has_problem disk-missing
    eventually photon storage disk remove "$disk" --yes
    await_start "$choice"
    eventually disks_are_settled ${#nodes[@]}
}

# damage FILE...: overwrites some bytes of each.
damage() {
    local file size
    for file; do
        size=$(stat -c %s "$file")
        ((size > 0)) || continue
        dd of="$file" bs=1 seek=$(((RANDOM << 15 | RANDOM) % size)) conv=notrunc status=none <<< damaged
    done
}

# Nothing can predict damage that has not been read, so the operator verifies the data, as a scrub would.
event_damaged_objects() {
    choose "${nodes[@]}"
    record "damage the objects on $choice"
    for _ in {1..8}; do damage "$choice".disk/extents/*.extent; done
    eventually photon storage doctor --data
}

event_damaged_database() {
    local store
    choose flaredb chainfire
    store=$choice
    choose "${voters[@]}"
    record "damage the tables of $store on $choice"
    shut_down "$choice"
    damage "$choice/$store"*/state/*.sst
    power_on "$choice"
}

event_partition() {
    local node
    node=$(of db .machine)
    record "cut $node off until db has failed over"
    unplug "$node"
    eventually of db ".machine != \"$node\""
    upload recent 4 100000
    plug "$node"
}

# leave_pool NODE: waits until db has left the node's pool, which doctor must explain.
leave_pool() {
    eventually of db ".machine != \"$1\""
    eventually prints "instance db switched to its replica, because storage pool fast on $1" doctor
    eventually is_redundant
}

event_dead_pool() {
    local node
    node=$(of db .machine)
    take_snapshot
    record "kill the pool of $node, which runs db"
    kill_drive "$node"
    leave_pool "$node"
    revive_drive "$node"
}

# After a snapshot, the guest's next write needs space.
event_full_pool() {
    local node
    node=$(of db .machine)
    photon vm pause db
    take_snapshot
    record "fill the pool of $node, which runs db"
    fill_drive "$node"
    photon vm resume db --no-wait
    leave_pool "$node"
    free_drive "$node"
}

event_unmounted_pool() {
    local node
    node=$(of db .machine)
    take_snapshot
    record "unmount the pool of $node, which runs db"
    unmount_drive "$node"
    leave_pool "$node"
    mount_drive "$node"
}

# The restore takes away resources that the checks have seen. The oracle rejects any prediction about them.
event_restore() {
    local options=(--data "$(operator_node)" --passphrase-file passphrase)
    record 'back up, add an instance and a site, and restore in place'
    echo 'correct horse battery' > passphrase
    mkdir "backup-$pause"
    photon backup create "$PWD/backup-$pause" "${options[@]}"
    photon net port create inner --name later
    launch later
    site later --listen 8081 --member instance:later:80
    refused later photon node check "$(of later .machine)"
    photon restore "backup-$pause"/*.tar.age --yes "${options[@]}"
}
