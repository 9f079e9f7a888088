#!/bin/bash
# Builds the layers of container images from Debian 13's packages, since tests reach no registry. postgres.tar and
# miniflux.tar stand in for the public images of the example. python.tar has a driver for PostgreSQL.
set -euo pipefail

# unpack NAME PACKAGES
unpack() {
    local applet
    mmdebstrap --quiet --variant=extract "--include=base-files,busybox,$2" trixie "$1"
    rm -rf "${1:?}"/{dev/*,var/{cache,lib}/apt,usr/share/{doc,man,locale,i18n,perl}}
    rm -rf "$1"/usr/lib/{*/{libLLVM*,libz3*,perl,gconv},postgresql/*/lib/{bitcode,llvmjit*}}
    for applet in $(chroot "$1" /usr/bin/busybox --list); do
        [[ -e $1/usr/bin/$applet ]] || ln -sf busybox "$1/usr/bin/$applet"
    done
    printf '%s\n' root:x:0:0::/:/bin/sh postgres:x:999:999::/:/bin/sh > "$1/etc/passwd"
    printf '%s\n' root:x:0: postgres:x:999: > "$1/etc/group"
}

unpack postgres postgresql-17
install -d -o 999 -g 999 -m 700 postgres/var/lib/postgresql/data
install -d -o 999 -g 999 postgres/var/run/postgresql
install /dev/stdin postgres/usr/bin/start << 'END'
#!/bin/sh -e
if [ ! -s "$PGDATA/PG_VERSION" ]; then
    { [ -n "$POSTGRES_PASSWORD" ] && echo "$POSTGRES_PASSWORD" || cat "$POSTGRES_PASSWORD_FILE"; } > /tmp/password
    initdb --data-checksums --locale=C --encoding=UTF8 --auth-host=scram-sha-256 --auth-local=trust --pwfile=/tmp/password
    echo 'host all all all scram-sha-256' >> "$PGDATA/pg_hba.conf"
    sync
fi
exec postgres -c listen_addresses='*' -c jit=off
END
unpack miniflux miniflux
unpack python python3-psycopg2
# An emulated CPU is slow to compile these modules.
chroot python /usr/bin/python3 -c 'import encodings.idna, http.server, psycopg2'

for name in postgres miniflux python; do
    tar -C $name --numeric-owner -cf $name.tar .
    rm -r $name
done
