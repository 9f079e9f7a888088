#!/bin/bash
# A project file creates and changes a site in place, and plans no change for a site that its listeners define.
# shellcheck source=/dev/null
. "$(dirname "$0")/../balancing/protected_site.sh"

apply() { photon --project shop apply --yes "$@" && is_applied "$1"; }
is_applied() { photon --project shop -o json diff "$1" > plan.json && jq -e '.steps == []' plan.json; }
listeners() { photon -o json lb --project shop listener list "$1" > listeners.json && jq -e "all($2)" listeners.json; }
# declare_site LINES...
declare_site() {
    printf '%s\n' 'name = "web"' '[bucket.www]' '[site."web.example"]' 'certificate = "web"' "$@" \
        '[listener.extra]' 'load-balancer = "web.example"' 'port = 8443' 'protocol = "https"' 'pool = "web.example"' > web.toml
}

certificate web web.example plain.example
shop certificate create web --certificate web.pem --key web.key
declare_site 'member = ["192.168.1.20:8080"]' 'trusted-proxy = ["10.0.0.0/8"]'
apply web.toml
id=$(photon -o json lb --project shop show web.example | jq -er .load_balancer.id)
listeners web.example '.timeout_member_data_ms == 3600000 and .trusted_proxies == ["10.0.0.0/8"]'
prints status=200 visit https://web.example:8443/
prints status=308 visit http://web.example/

declare_site 'member = ["192.168.1.20:8080"]' 'timeout-member-data = "5m"' 'address = "192.168.1.10"'
apply web.toml
listeners web.example '.timeout_member_data_ms == 300000 and .trusted_proxies == []'

declare_site 'member = ["192.168.1.20:8080"]' 'policy.moved = { if = "path starts with /moved", to-url = "https://app.example/" }'
apply web.toml
for port in 443 8443; do prints status=302 visit https://web.example:$port/moved; done
declare_site 'member = ["192.168.1.20:8080"]' 'policy.open = { if = "path starts with /moved/open", to-url = "https://app.example/", code = 307 }' \
    'policy.moved = { if = "path starts with /moved", to-url = "https://app.example/" }'
apply web.toml
prints status=307 visit https://web.example:8443/moved/open

declare_site 'member = ["bucket:www"]'
apply web.toml --prune
listeners web.example '.timeout_member_data_ms == 3600000 and .compression'
echo static > index.html
photon storage --project shop object put index.html www/index.html
eventually prints static visit https://web.example/

declare_site 'redirect = "https://app.example"' 'https-only = true'
apply web.toml --prune
prints status=308 visit https://web.example/
[[ $(photon -o json lb --project shop show web.example | jq -er .load_balancer.id) == "$id" ]]

# Earlier versions made sites from single parts, with the timeouts of plain listeners.
cat > plain.toml << 'END'
name = "plain"
[load-balancer."plain.example"]
listen = ["443", "80"]
host = ["plain.example"]
certificate = "web"
replace-forwarded-headers = true
member = ["192.168.1.20:8080"]
[listener."plain.example-80".policy.to-https]
to-prefix = "https://{host}"
code = 308
END
apply plain.toml
shop site adopt plain.example
printf '%s\n' 'name = "plain"' '[site."plain.example"]' 'certificate = "web"' 'member = ["192.168.1.20:8080"]' > plain.toml
is_applied plain.toml
shop site update plain.example --check-rise 2
is_applied plain.toml
listeners plain.example '.timeout_member_data_ms == 50000'

photon --project shop export > exported.toml
mkdir certificate
cp app.key certificate/app.example.key
cp web.key certificate/
is_applied exported.toml

# The certificate serves until the CA has issued its successor, and every run says that it has not.
photon lb acme enable --directory https://192.168.1.20:9/dir --roots n1/pki/ca.crt
sed -i '/^certificate/d' plain.toml
for _ in 1 2; do
    refused 'was ordered, but' photon --project shop apply --yes plain.toml
    curl -fsS --cacert web.pem --connect-to ::192.168.1.10: https://plain.example/
done
