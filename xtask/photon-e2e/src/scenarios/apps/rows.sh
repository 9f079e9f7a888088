#!/bin/bash
# A client commits rows to an application with PostgreSQL, through deployments, a power cut, an undo and a restore.
# shellcheck source=/dev/null disable=SC2016 # The guest expands its own scripts.
. "$(dirname "$0")/common.sh"

site() { at pc curl -fsS -m 30 --cacert cert.pem --resolve shop.example.org:443:192.168.1.10 "https://shop.example.org$1" "${@:2}"; }
# shellcheck disable=SC2120 # `refused` passes options.
apply() { photon apply shop.toml --yes "$@" 2>&1 | tee -a printed.log; }
release() { push web:1 python "{\"Env\": [\"PATH=/usr/bin\", \"RELEASE=$1\"]}"; }
migrations() { inside shop 'paste -sd, /srv/photon/app/migrations.log' | sed 's/.*/[&]/'; }
pulls() { grep -c 'GET /v2/.*/manifests/' registry.log; }
is_protected() { of shop '.state == "RUNNING" and .reason == ""'; }

# Appends each acknowledged row to the file `acknowledged`. A row's number is its time.
start_client() {
    local row
    while sleep 1; do
        row=${EPOCHREALTIME/./}
        if site "/$row" -X POST &> /dev/null; then echo "$row" >> acknowledged; fi
    done &
}
commits_since() { (($(tail -1 acknowledged) > $1)); }

# Every acknowledged row is there, and PostgreSQL is sound.
is_intact() {
    eventually commits_since "${EPOCHREALTIME/./}"
    grep -vxFf announced acknowledged | sort > wanted
    site /rows | sort | comm -23 wanted - | fails grep .
    photon app compose shop exec -T db pg_amcheck --install-missing --heapallindexed --schema public postgres
}

release 1
cp "$(dirname "$0")"/{compose.yaml,web.py} app
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=shop.example.org -addext subjectAltName=DNS:shop.example.org -keyout key.pem -out cert.pem
PASSWORD=$(printf '%s$HOME "#' "$(openssl rand -hex 8)")
export PASSWORD
cat > shop.toml << 'END'
name = "shop"
certificate.shop = { certificate = "cert.pem", key = "key.pem" }
instance.shop.node = "n2"

[app.shop]
compose = "app/compose.yaml"
secret.PASSWORD.env = "PASSWORD"
insecure-registry = "registry.example.org:5000"
size = "3G"
recovers = true

[site."shop.example.org"]
certificate = "shop"
member = "app:shop:8080"
check = "http:/"
check-timeout = "5s"
END
echo none > announced
up
join 2 --voter
join 3 --voter
serve_as_debian docker
apply
prints 'release 1' site /
start_client
is_intact

echo '== Docker' >&2
mtu=$(inside shop 'cat /sys/class/net/e*/mtu')
prints "$mtu" photon app compose shop exec -T web cat /sys/class/net/eth0/mtu
prints 198.19. photon app compose shop exec -T web hostname -i
prints local inside shop "docker inspect -f '{{.HostConfig.LogConfig.Type}}' app-web-1"
inside shop 'mountpoint /var/lib/docker; mountpoint /var/lib/containerd'

echo '== Mistakes' >&2
started=$(inside shop "docker inspect -f '{{.State.StartedAt}}' app-web-1")
cp app/compose.yaml good.yaml
for mistake in 's/ports:/prots:/|prots' 's/web:1/web:none/|manifest unknown' 's/"8080:8080"/"80:8080"/|no service publishes'; do
    sed "${mistake%|*}" good.yaml > app/compose.yaml
    refused "${mistake#*|}" apply
done
cp good.yaml app/compose.yaml
echo mine > app/migrations.log
refused 'changed both in the guest and in your directory: migrations.log' apply
rm app/migrations.log
photon diff shop.toml
PASSWORD=other differs 'secret = ' shop.toml
prints "$started" inside shop "docker inspect -f '{{.State.StartedAt}}' app-web-1"

echo '== A reboot before the switch' >&2
release 2
photon project limit default --snapshots 0
refused 'quota snapshots' apply --pull
photon project limit default --snapshots 10
pull_count=$(pulls)
photon vm restart shop
is_intact
prints 'release 1' site /
prints '[1]' migrations
(($(pulls) == pull_count))

echo '== A second version under the same tag, saved on Windows' >&2
{ printf '\xef\xbb\xbf' && sed 's/$/\r/' good.yaml; } > app/compose.yaml
apply
prints 'release 2' site /
prints '[1,2]' migrations
is_intact
prints 2 inside shop 'docker images -q | sort -u | wc -l'
prints 1 snapshots shop

echo '== A version that drops its table, twice' >&2
sed 's/MIGRATION: .*/MIGRATION: drop table if exists orders/' good.yaml > app/compose.yaml
for _ in 1 2; do
    refused 'photon app undo shop' apply --health-timeout 2m
    prints '"orders" does not exist' cat refusal.log
    prints 2 snapshots shop
done
prints 'photon app list' sh -c "'$PHOTON' why https://shop.example.org --address 192.168.1.10 || true"
prints 'its last deployment has failed' photon app list

echo '== A power cut, and an undo' >&2
eventually is_protected
pull_count=$(pulls)
end_all n2
eventually of shop '.node != "n2" and .state == "RUNNING"'
eventually prints 'web (running)' photon app list
(($(pulls) == pull_count))
up_at n2
photon app undo shop --yes
prints 'release 2' site /
is_intact
differs 'deploy app.shop' shop.toml
{ printf '\xef\xbb\xbf' && sed 's/$/\r/' good.yaml; } > app/compose.yaml
photon diff shop.toml

echo '== A restore' >&2
mkdir nas
echo 'correct horse battery' > passphrase
photon backup target add nas "$PWD/nas" --passphrase-file passphrase --data n1
copied=${EPOCHREALTIME/./}
photon backup create nas --only instance:default/shop --data n1
photon vm delete shop --yes
photon vm volume delete shop --yes
awk -v copied="$copied" '$1 > copied' acknowledged >> announced
photon restore nas --instance shop --data n1 --yes
is_intact
photon diff shop.toml
refused 'ends the chance to undo' photon app undo shop --yes

echo '== Secrets' >&2
photon audit --all > audit.log
inside shop 'cat /var/lib/cloud/instance/user-data.txt /var/log/cloud-init*; journalctl --no-pager' > guest.log
photon vm logs shop >> guest.log
prints 'with (secret)' cat printed.log
fails grep -rlF "${PASSWORD:0:16}" printed.log plan.log audit.log guest.log n?.log n?/logs
echo "$(wc -l < acknowledged) rows were acknowledged" > notes
