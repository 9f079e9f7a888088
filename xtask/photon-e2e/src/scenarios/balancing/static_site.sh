#!/bin/bash
# A private bucket is a site: index pages, ranges, conditions, compression and access rules.
# shellcheck source=/dev/null
. "$(dirname "$0")/../balancing/protected_site.sh"

storage() { photon storage --project shop "$@"; }
get() { visit "https://www.example/$1" "${@:2}"; }
# header NAME PATH [CURL OPTIONS]
header() { get "${@:2}" -o /dev/null -w "%header{$1}"; }

mkdir -p www/{docs,private,x}
echo '<link rel=stylesheet href=a.css><p id=p></p><script type=module src=a.js></script>' > www/index.html
echo 'p.textContent = "color is " + getComputedStyle(p).color' > www/a.js
{ echo 'p { color: rgb(1, 2, 3) }' && seq -f '/* %g */' 500; } > www/a.css
echo manual > www/docs/index.html
echo 'no such page' > www/404.html
echo text > 'www/docs/ä b+c.txt'
head -c 3500000 /dev/urandom > www/large.bin
seq 500000 > www/large.txt
for name in private/{a,index.html,healthy} x/index.html; do echo secret > "www/$name"; done
certificate www www.example old.example

storage bucket create www
storage object put --recursive www/. www
shop site add www.example --member bucket:www --certificate www.pem --key www.key
prints 'color is rgb(1, 2, 3)' chromium --headless --no-sandbox --user-data-dir=chromium --ignore-certificate-errors \
    --disable-background-networking --host-resolver-rules='MAP www.example 192.168.1.10, MAP * ~NOTFOUND' --dump-dom https://www.example/
prints bucket:www shop show www.example

for version in --http1.1 --http2; do
    prints manual get docs/ $version
    prints manual get 'docs?a=b' $version --location
    prints text get docs/%C3%A4%20b+c.txt $version
    prints $'no such page\n status=404' get missing $version
    prints 'anu status=206' get docs/ $version --range 1-3
    prints status=416 get docs/ $version --range 100-
    prints status=304 get docs/ $version -H "If-None-Match: $(header etag docs/)"
    prints status=304 get docs/ $version -H "If-Modified-Since: $(header last-modified docs/)"
    prints 'content-length: 7' eval "get docs/ $version --head | tr A-Z a-z"
    get large.bin $version -o fetched
    cmp fetched www/large.bin
    get large.bin $version -o fetched --range 5-
    cmp fetched <(tail -c +6 www/large.bin)
    for coding in gzip zstd; do
        [[ $(header content-encoding a.css $version -H "Accept-Encoding: $coding") == "$coding" ]]
        get large.txt $version --compressed -H "Accept-Encoding: $coding" -o fetched
        cmp fetched www/large.txt
    done
    weak=$(header etag a.css $version --compressed)
    [[ $weak == "W/$(header etag a.css)" && $(header vary a.css $version) == Accept-Encoding ]]
    prints status=304 get a.css $version --compressed -H "If-None-Match: $weak"
    [[ -z $(header content-encoding a.css $version --compressed --range 0-999) ]]
    [[ -z $(header content-encoding large.bin $version --compressed) ]]
done

# S3 sees no write, query or header of the client.
for method in PUT DELETE POST; do prints status=405 get docs/index.html -X $method -d new; done
for query in list-type=2 acl versions uploads versionId=none response-content-type=a/b; do
    prints '<link' get "?$query" -H 'x-amz-copy-source: /www/private/a' -H 'x-amz-expected-bucket-owner: 1'
done
[[ $(header content-type '?response-content-type=a/b') == text/html* ]]

echo changed > page
storage object put page www/docs/index.html
sleep 1
prints changed get docs/

# No spelling passes a rule, or reaches another bucket.
storage bucket create other
storage object put www/private/a other/a
shop access create www.example office --path /private --path /x/index.html --except-path /private/health --allow 192.0.2.0/24
prints status=403 get private/a
prints status=403 get x/
requests=()
for version in --http1.1 --http2; do
    # shellcheck disable=SC2154 # It is protected_site.sh's.
    for path in "${paths[@]}" x x/ x// x/. x/./ x%2f %78/ /x/ docs/../x/ {..,%2e%2e,docs/../..}{/,%2f,%5c}other/a /other/a; do
        requests+=(--next -sSgkL -m 30 --path-as-is --connect-to ::192.168.1.10: -w '%{http_code}\n' "$version" "https://www.example/$path")
    done
done
curl "${requests[@]:1}" > responses
fails grep -E '^(secret|200)$' responses

shop site add old.example --redirect https://www.example --certificate www.example
[[ $(visit 'https://old.example/docs/?a=b' -o /dev/null -w '%{http_code} %{redirect_url}') == '308 https://www.example/docs/?a=b' ]]

# While S3 is down, other sites work.
s3=$(process n1 '^[^ ]*lightningstor serve' | head -1)
kill -STOP "$s3"
get unread.txt > while-down &
prints status=200 visit https://app.example/
wait $!
kill -CONT "$s3"
prints status=50 cat while-down
eventually prints status=200 get ''

# The bucket's name passes to another project.
refused www photon lb site add taken.example --member bucket:www --certificate www.pem --key www.key
storage bucket delete www --recursive --yes
photon storage bucket create www
photon storage object put www/private/a www/index.html
eventually prints status=502 get ''
prints 'bucket www' eval 'shop show www.example 2>&1'
