#!/bin/bash
# OpenTofu with the OpenStack provider creates, plans and destroys a load balancer, as a project's editor.
# shellcheck source=/dev/null
. "$(dirname "$0")/../balancing/site.sh"

up
tenant shop
cp "$(dirname "$0")/../../../../../examples/opentofu-balancer/main.tf" .
tofu() {
    env -i HOME="$PWD" OS_AUTH_URL=https://192.168.1.10:9876/v3 OS_CACERT=n1/pki/ca.crt OS_USERNAME=me OS_PASSWORD="$(cat shop.token)" \
        OS_PROJECT_NAME=shop OS_PROJECT_DOMAIN_ID=default OS_USER_DOMAIN_ID=default TF_VAR_member=192.168.1.20 \
        opentofu/bin/tofu "$@" -no-color >&2
}
mkdir -p plugins/registry.opentofu.org/terraform-provider-openstack
cp -rs "$(realpath opentofu/plugins/registry.terraform.io/hashicorp/openstack)" plugins/registry.opentofu.org/terraform-provider-openstack/
tofu init -plugin-dir plugins
tofu apply -auto-approve
tofu plan -detailed-exitcode
eventually prints 192.168.1.20 get 8080/

sed -i 's/ROUND_ROBIN/LEAST_CONNECTIONS/' main.tf
tofu apply -auto-approve
tofu plan -detailed-exitcode

tofu destroy -auto-approve
holds 'length == 0' list --project shop
