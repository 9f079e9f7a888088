# shellcheck shell=bash
# Objects and a zone, and their backup in the directory `repository`.
export PHOTON_PASSPHRASE_FILE=$PWD/passphrase
echo 'correct horse battery' > passphrase

# back_up DATA_DIR LARGE_OBJECT_BYTES
back_up() {
    head -c "$2" /dev/urandom > large
    echo 'kept with the metadata' > small
    photon storage bucket create files
    photon storage object put large files/large
    photon storage object put small files/small
    photon dns zone create example.test
    photon dns record create example.test www A 192.0.2.7
    mkdir repository
    photon backup target add local "$PWD/repository" --data "$1"
    photon backup create local --data "$1"
}

# is_restored ADDRESS
is_restored() {
    has files/large large
    has files/small small
    eventually prints 192.0.2.7 dig "@$1" -p 5300 +short www.example.test
    photon storage object put large files/newer
}
