#!/bin/bash
# Debian behind a site has a password, and a volume that its user data formats. Restored, cloned or copied, it boots
# with both, and runs no user data again.
# shellcheck source=/dev/null disable=SC2016 # Guests expand their own scripts.
. "$(dirname "$0")/../scripts/lan.sh"

export WITHIN=600
up
cat > user-data << 'END'
#cloud-config
password: example
chpasswd: {expire: false}
ssh_genkeytypes: [ed25519]
fs_setup: [{device: DEVICE, partition: none, filesystem: ext4, overwrite: true}]
mounts: [[DEVICE, /srv]]
write_files:
  - path: /etc/systemd/system/site.service
    content: |
      [Unit]
      RequiresMountsFor=/srv
      [Service]
      ExecStart=python3 -m http.server -d /srv 8080
      [Install]
      WantedBy=multi-user.target
runcmd:
  - echo run >> /runs
  - systemctl enable --now --no-block site
END
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=wiki.example \
    -addext subjectAltName=DNS:wiki.example -out wiki.crt -keyout wiki.key
cat > wiki.toml << 'END'
name = "wiki"
image.debian.file = "debian.qcow2"
volume.data.size = "64M"
security-group.web.allow = "tcp:8080 from hosts"
network.back.subnet = "10.1.0.0/24"
certificate.wiki = { certificate = "wiki.crt", key = "wiki.key" }
site."wiki.example" = { certificate = "wiki", member = "instance:web:8080" }
END
sed '$d' wiki.toml > volume.toml
photon apply volume.toml --yes
device=$(photon vm volume show data | grep -o '/dev/disk/by-id/[^ ]*')
sed -i "s|DEVICE|$device|" user-data
echo 'instance.web = { image = "debian", network = "back,group=web", volume = "data", user-data = "user-data" }' >> wiki.toml
photon apply wiki.toml --yes

visit() { at pc curl -sf --cacert wiki.crt --resolve wiki.example:443:192.168.1.10 https://wiki.example/page; }
has_booted() { eventually inside "$1" 'test -e /run/cloud-init/result.json'; }
state() { inside "$1" 'grep ^debian: /etc/shadow; cat /runs /srv/page'; }
host_key() { inside "$1" 'cat /etc/ssh/ssh_host_ed25519_key.pub'; }
# is_working_copy INSTANCE
is_working_copy() {
    has_booted "$1"
    state "$1" | diff state.txt -
    prints "$1" inside "$1" hostname
    host_key "$1" | fails grep -Ff host_key.txt
    prints "$(of "$1" '.interfaces[0].addresses[0]')" inside "$1" 'ip address'
}

has_booted web
inside web 'echo kept > /srv/page; sync'
state web > state.txt
grep '^debian:\$' state.txt
host_key web > host_key.txt
eventually prints kept visit
photon vm clone web clone --off
mkdir nas
echo 'correct horse battery' > passphrase
photon backup target add nas "$PWD/nas" --passphrase-file passphrase --data n1
photon backup create nas --data n1
photon vm stop web --now
photon vm delete web --yes
photon vm volume delete data --yes

photon restore nas --instance web --data n1 --yes
photon vm start clone
eventually prints kept visit
has_booted web
state web | diff state.txt -
host_key web | diff host_key.txt -
photon diff wiki.toml --prune
photon vm stop web --now
photon restore nas --instance web --as copy --data n1 --yes
is_working_copy clone
photon vm stop clone --now
is_working_copy copy
