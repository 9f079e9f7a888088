# shellcheck shell=bash
# Concurrent Neutron and Octavia requests.

openstack_get() { curl -fsS -m 20 -H "X-Auth-Token: $(cat "$1.token")" "$2"; }
# openstack_exhaust API PORT PATH
openstack_exhaust() {
    local url=http://127.0.0.1:$2$3
    start_holder n1 budgets/openstack_stall.py "$2" "$3"
    openstack_get a "$url"
    openstack_get n1/pki/admin "$url"
    unaffected "$1 requests"
    refused 429 openstack_get b "$url"
    release
    eventually openstack_get b "$url"
}

sed -i '/^\[server\]/a request_timeout_ms = 300000' n1/config/{prismnet,fiberlb}*.toml
restart
openstack_exhaust Neutron 9696 /v2.0/networks
openstack_exhaust Octavia 9876 /load-balancer/v2/lbaas/loadbalancers
