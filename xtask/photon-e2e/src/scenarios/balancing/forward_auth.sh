#!/bin/bash
# A route behind forward auth is unreachable without it: by any spelling of its path or host, over HTTP/1.1 and
# HTTP/2, and while the auth server is down. The member serves every path, and logs what reaches it.
# shellcheck source=/dev/null
. "$(dirname "$0")/protected_site.sh"

run_server auth 9091
shop pool create app.example auth --member 192.168.1.20:9091
login=(--forward-auth auth --auth-path /verify --auth-header Remote-User)
shop access create app.example private --path /private/ --except-path /private/health "${login[@]}"
shop access create app.example admin --host Admin.Example. "${login[@]}"
refused 'in access rule private' shop pool delete auth

# The auth server learns the request, and its redirect and cookies reach the client.
for version in --http1.1 --http2; do
    answer=$(visit 'https://app.example/x/../private/a?b' $version -i -d body)
    for part in 'https://login.example/?POST=https://app.example/private/a?b' state=1 'log in status=302'; do
        prints "$part" echo "$answer"
    done
    answer=$(visit https://app.example/private/a $version -i -b session=good -H 'Remote_User: root')
    for part in 'served /private/a user=ada;' session=renewed; do prints "$part" echo "$answer"; done
    for path in public private/health; do
        prints "served /$path user=;" visit https://app.example/$path $version -H 'Remote-User: root'
    done
done
prints status=308 visit http://app.example/private/

hosts=(admin.example ADMIN.example admin.example. admin.example:443 admin.example.:1 admin.example:)
# closed STATUSES [CURL OPTIONS]: each spelling gets one of these statuses, and none reaches the member.
closed() {
    : > member.log
    local request=(-sSgk -m 30 --path-as-is --connect-to ::192.168.1.10: -w '%{http_code}\n' -H 'Remote-User: root' "${@:2}")
    local version path host requests=()
    for version in --http1.1 --http2; do
        # shellcheck disable=SC2154 # It is protected_site.sh's.
        for path in "${paths[@]}"; do
            requests+=(--next "${request[@]}" "$version" -o /dev/null "https://app.example/$path")
        done
        for host in "${hosts[@]}"; do
            requests+=(--next "${request[@]}" "$version" -o /dev/null -H "Host: $host" https://app.example/)
        done
    done
    request+=(-o /dev/null https://app.example/ --http1.1)
    requests+=(--next "${request[@]}" --request-target https://admin.example/)
    requests+=(--next "${request[@]}" --request-target https://app.example/private/a)
    requests+=(--next "${request[@]}" --http1.0 --no-alpn -H Host:)
    requests+=(--next "${request[@]}" --request-target /private/ws -H 'Connection: upgrade' -H 'Upgrade: websocket')
    curl "${requests[@]:1}" > statuses
    (($(grep -cE "^($1)$" statuses) == 2 * (${#paths[@]} + ${#hosts[@]}) + 4)) || { cat statuses && return 1; }
    [[ ! -s member.log ]] || { cat member.log && return 1; }
}
closed '302|400'
closed '302|400' -b session=bad

# Auth servers are members, so a project cannot point one at a node.
tenant other
as other lb create mine --listen 8000
refused 'neither to a node' as other lb pool create mine node --member 192.168.1.10:7203
refused 'no pool' as other lb access create mine foreign --forward-auth "$(shop -o json pool list app.example | jq -r '.[1].id')"

shop pool update auth --state off
closed '503|400' -b session=good
shop pool update auth --state on
prints user=ada visit https://app.example/private/a -b session=good
stop auth KILL
closed '503|400' -b session=good
prints status=200 visit https://app.example/public
