# shellcheck shell=bash
# Checks the kinds of records that release 0.4.0 added. Uses the helpers of recorded.sh.
# shellcheck source=/dev/null
. "$(dirname "$0")/../users/totp.sh"

# log_in_with_code CODE
log_in_with_code() {
    post http://127.0.0.1:7280/login/LogIn \
        --json "{\"user\": \"tom\", \"password\": \"$(cat "${released:?}/password")\", \"code\": \"$1\"}"
}

check_second_factor() {
    prints 'code required' log_in tom
    log_in_with_code "$(code_of "$(cat "$released/totp.secret")" 0)" | jq -e .token
    log_in_with_code "$(cat "$released/recovery.code")" | jq -e .token
}

check_owned_token() {
    prints ' 200' list_networks "$(cat "$released/owned.token")"
    photon user disable tom
    eventually prints ' 401' list_networks "$(cat "$released/owned.token")"
}

# visit_site PATH OPTION...
visit_site() {
    curl --noproxy '*' -sS --max-time 30 -w ' %{http_code}' --cacert "$released/site.crt" \
        --resolve shop.example.org:443:127.0.0.1 "https://shop.example.org$1" "${@:2}"
}

check_site() {
    eventually prints 'user=None 200' visit_site /
    prints ' 401' visit_site /admin
    prints 'user=ada 200' visit_site /admin --user "ada:$(cat "$released/password")"
    prints ' 204' visit_site /admin --data open
    refused 'in use by load balancer' photon dns zone delete example.org --yes
}

check_project_file() {
    photon diff "$released/blog.toml" --project team --prune
    echo 'name = "blog"' > empty.toml
    refused 'placement-group' photon diff empty.toml --project team --prune
}

check_records_of_0_4() {
    check_second_factor
    check_owned_token
    check_site
    check_project_file
    prints 'two books' photon db record get carts ada --project team
    refused 'protect' photon vm delete one --yes
    refused 'protect' photon vm volume delete spare --yes
    photon vm export two two.raw
    prints "$(cat "$released/one.sha256")" sha256sum two.raw
    photon --output json net access show | jq -e '.[0] | [.destination, .access] == ["nodes", "closed"]'
    photon image catalog list 2>&1 | grep mirror.example.org
    photon --output json backup schedules --data /srv/photon |
        jq -e '.[0] | [.at, .time_zone, .verify_percent] == ["03:30", "UTC", 5]'
}
