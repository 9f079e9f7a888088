#!/bin/sh
# This instance is a copy. Whatever cloud-init has done for the source counts as done, except for the steps that make
# it another host. Otherwise, its defaults would lock the password and drop the mounts from /etc/fstab.
done_steps=/var/lib/cloud/instance/sem
mkdir -p "$done_steps"
for marker in /var/lib/cloud/instances/*/sem/config_*; do
    step=${marker##*/}
    case $step in
        config_set_hostname | config_ssh | config_keys_to_console | 'config_*') ;;
        *) [ -e "$done_steps/$step" ] || cp "$marker" "$done_steps/" ;;
    esac
done
