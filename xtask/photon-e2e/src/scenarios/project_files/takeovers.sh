#!/bin/bash
# Files adopt and rename resources, and say what they leave alone. Their access keys are recognizable.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"

says() { prints "$1" cat out err; }
is_reported() { { photon doctor 2>&1 || true; } | grep -F "$1"; }
ids() {
    shop -o json vm list | jq -r '.[].id'
    shop -o json vm volume show "$1" | jq -r .id
    shop -o json storage key list | jq -r '.[].access_key'
}

echo '== An export is edited' >&2
shop net group create open --allow tcp:443 --allow tcp:22
shop storage bucket create pages
shop storage policy public pages
shop db create sessions --size 1M
shop lb create front --listen 8181 --member 192.168.1.20:80 --no-wait
shop export --name manual > manual.toml
sed -i 's/"tcp:22", //; /^public = /d' manual.toml
exits 0 shop diff manual.toml --prune
says 'security-group.open keeps what this file did not add'
says 'this file did not create bucket.pages, so it keeps public'
shop export --name manual > whole.toml
exits 2 shop diff whole.toml --adopt
says 'adopt bucket.pages'
shop apply whole.toml --adopt --yes
converge shop manual.toml
omits tcp:22 shop net group show open
omits public shop export
shop net group allow open tcp:23
exits 0 shop diff manual.toml
says tcp:23

echo '== A resource moves to another file' >&2
printf 'name = "second"\n[namespace.sessions]\nsize = "2M"\n[bucket.pages]\n' > second.toml
refused 'take it over with --adopt' shop apply second.toml --yes
shop apply second.toml --adopt --yes
echo 'name = "manual"' > manual.toml
converge shop manual.toml
prints pages shop storage bucket list
prints sessions shop db list
omits front shop lb list

echo '== A file and its resources are renamed' >&2
converge shop app.toml
before=$(ids data)
sed -i 's/^name = "app"/name = "store"/' app.toml
refused 'renamed-from = "app"' shop apply app.toml --var size=2M --yes
sed -i 's/^name = "store"/&\nrenamed-from = "app"/' app.toml
sed -i 's/^\[volume.data\]/[volume.posts]\nrenamed-from = "data"/; s/^volume = "data"/volume = "posts"/' app.toml
sed -i 's/^\[instance.web\]/[instance.front]\nrenamed-from = "web"/; s/^port = "web"/port = "front"/' app.toml
sed -i 's/^\[network.back\]/[network.inner]\nrenamed-from = "back"/; s/= "back,/= "inner,/; s/^subnet = "back"/subnet = "inner"/' app.toml
exits 2 shop diff app.toml --prune
says 'rename instance.web to instance.front'
omits LOSES cat out
converge shop app.toml
prints "$before" ids posts
sed -i '/^renamed-from/d' app.toml
exits 0 shop diff app.toml --prune

echo '== Only one resource' >&2
shop apply app.toml --var size=2M --only namespace.carts --yes
exits 2 shop diff app.toml --var size=2M
says volume.posts
omits namespace.carts cat out
converge shop app.toml

echo '== Access keys' >&2
sed -i 's/^\[access-key.app\]/&\ncomment = "uploads"/' app.toml
converge shop app.toml
prints "$before" ids posts
shop -o json storage key list | jq -e 'map([.file, .name, .instance, .comment]) == [["store", "app", "front", "uploads"]]'
photon user create ada > password
photon role grant editor --user ada --project shop
read -ra command <<< "$(photon login --print | sed 's/--token .*//')"
by ada "${command[@]:1}" --user ada < password
eventually by ada export --project shop
by ada apply app.toml --project shop --var release=2 --yes --allow-destroy instance.front
exits 0 photon user disable ada
says 'instance front'
eventually is_reported 'access key app of instance front'
exits 0 shop diff app.toml --var release=2
says 'access-key.app/front is suspended'
stop n1 TERM
