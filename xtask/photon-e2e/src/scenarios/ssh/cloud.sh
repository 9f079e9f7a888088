# shellcheck shell=bash
# Starts a cloud with a project file, a snapshot and a project's database, and checks it after an upgrade.
# shellcheck source=/dev/null
. "$(dirname "$0")/hosts.sh"

# install_by_hand HOST PACKAGE OPTIONS: as the Debian package, or with TARBALL=yes as the files of the tarball.
install_by_hand() {
    if [[ -v TARBALL ]]; then
        as_root "$1" "dpkg-deb --fsys-tarfile /mnt/$2 | tar -x -C /usr/local --strip-components=2 ./usr"
    else
        as_root "$1" "dpkg -i /mnt/$2"
    fi
    as_root "$1" "photon up --install $3"
}
token() { as_root h1 "photon token create --join $*" | grep -o 'pcj_.*'; }

cat > site.toml << 'END'
name = "site"

[instance.web]
image = "small"
memory = "128M"
recovers = true

[security-group.default]
allow = "tcp:80 from hosts"

[zone."example.org"]

[bucket.load]
END

fill() {
    WITHIN=180 eventually disks_are_settled "$1"
    photon image import guest/disk.qcow2 --name small
    photon apply site.toml --yes
    eventually boot_id web
    WITHIN=180 eventually of web '.reason == ""'
    photon vm snapshot create web before
    photon lb create site --listen 8080 --member instance:web:80
    photon project limit default --db-space 128M
    photon db create carts --size 64M
    photon db record put carts ada/book 3
    head -c 20000 /dev/urandom > object
    boot_before=$(boot_id web)
}

# start_load HOST...: visits the site on each, and uploads objects, of which `uploaded` lists the acknowledged ones.
start_load() {
    local host urls=()
    for host; do
        urls+=("http://$(address_of "$host"):8080/cgi-bin/who")
        eventually at pc curl -fsS -m5 "${urls[-1]}"
    done
    visit "${urls[@]}"
    for ((serial = 0; ; serial++)); do
        [[ ! -e enough ]] || break
        if photon storage object put object "load/$serial" &>> uploads.log; then echo $serial; fi
        sleep 1
    done > uploaded &
    uploader=$!
}

verify() {
    end_visits
    wait "$uploader"
    [[ $(boot_id web) == "$boot_before" && -s uploaded ]]
    while read -r serial; do has "load/$serial" object; done < uploaded
    prints before photon vm snapshot list web
    prints 3 photon db record get carts ada/book
    photon -o json diff site.toml | jq -e '.steps == []'
}
