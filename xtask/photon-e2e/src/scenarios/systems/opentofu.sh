#!/bin/bash
# OpenTofu with the AWS provider applies examples/opentofu, changes it, and destroys it.
# shellcheck source=/dev/null disable=SC2016 # Guests expand their own scripts.
. "$(dirname "$0")/../scripts/lan.sh"

up
photon image import guest/disk.qcow2 --name debian
photon net create shop --subnet 10.1.0.0/24
for name in web admin; do photon net group create $name; done
photon storage key create > aws.config
ssh-keygen -qt ed25519 -N '' -f ada
cp "$(dirname "$0")/../../../../../examples/opentofu/main.tf" .
tofu() { env -i HOME="$PWD" AWS_CONFIG_FILE=aws.config AWS_EC2_METADATA_DISABLED=true opentofu/bin/tofu "$@" -no-color >&2; }
mkdir plugins && cp -rs "$(realpath opentofu/plugins/registry.terraform.io)" plugins/registry.opentofu.org
tofu init -plugin-dir plugins
tofu apply -auto-approve
tofu plan -detailed-exitcode
eventually inside web-1 'grep -x 2097152 /sys/block/*/size; test -e /tmp/hello; test -s /root/.ssh/authorized_keys'

sed -i 's/t2.nano/t3.nano/; s/\(size *=\) 1$/\1 2/; s/name = "web"/name = "admin"/' main.tf
tofu apply -auto-approve
tofu plan -detailed-exitcode
eventually inside web-1 'grep -x 4194304 /sys/block/*/size; test "$(nproc)" = 2'

tofu destroy -auto-approve
for list in vm 'vm volume' 'vm key'; do eval "photon -o json $list list" | jq -e 'length == 0'; done
omits web-1 photon net port list
omits assets photon storage bucket list
