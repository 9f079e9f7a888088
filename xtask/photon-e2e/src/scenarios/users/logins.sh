#!/bin/bash
# A user logs in with a password, works in two projects, and loses access. An operator is a user too.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"

ada=ada@example.org
guess() { from far https://192.168.1.10:7280/login/LogIn --json "{\"user\": \"$ada\", \"password\": \"wrong\"}"; }

up
create_user olga
photon role grant operator --user olga
log_in olga olga < olga.password
for project in shop blog vault; do by olga project create $project; done
by olga user create Ada@Example.org > ada.password
by olga role grant editor --user $ada --project shop
by olga role grant viewer --user $ada --project blog
refused "operator's token" by olga user create Admin
refused 'already exists' photon token create admin --role viewer
refused 'expected 12 to 256' by olga user create bob --ask-password <<< short
prints 'photon up --join' by olga token create --join

# A file from Windows has another line end.
sed 's/$/\r/' ada.password | prints 'works in project shop' log_in ada $ada --project shop
by ada net create front
refused 'may not write' by ada net create front --project blog
refused 'no role in the selected project' by ada net list --project vault
prints '[]' by ada -o json net list --project blog
for command in 'user list' 'token list --join' 'role grant operator --user ada@example.org' 'session list --user olga'; do
    read -ra words <<< "$command"
    refused 'may ' by ada "${words[@]}"
done
refused 'no such session' by ada session end "$(by olga -o json session list --user olga | jq -r '.[0].id')"

# A token expires, and shows its use.
by olga token create brief --project shop --role viewer --expires-in 4s > brief.token
list_networks() {
    from pc https://192.168.1.10:7204/photon.prismnet.v1.Networks/ListNetworks --oauth2-bearer "$(cat brief.token)" --json {}
}
eventually prints front list_networks

log_in laptop $ada < ada.password
refused 'password is wrong' by ada user change-password <<< $'not the password\nthe new password'
by ada user change-password <<< "$(cat ada.password)"$'\nthe new password'
has_ended laptop
refused 'name or password is wrong' log_in laptop $ada < ada.password

# Guesses through the console count against the browser's address, like those of the CLI.
for _ in 1 2 3 4 5; do prints 'name or password is wrong' guess; done
AT=far refused 'too many failed logins' by laptop login --user $ada <<< 'the new password'
prints 'logged in' by laptop login --user $ada <<< 'the new password'

# Disabling ends an open stream, temporary S3 credentials, and a console link that was not used yet.
from pc https://192.168.1.10:7202/photon.lightningstor.v1.Sessions/CreateSession --oauth2-bearer "$(session_of ada)" --json {} > s3.json
list_buckets() {
    from pc "$(jq -r .endpoint s3.json)" --aws-sigv4 aws:amz:us-east-1:s3 --user "$(jq -r '.access_key + ":" + .secret_key' s3.json)" \
        -H "x-amz-security-token: $(jq -r .session_token s3.json)" -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD'
}
prints ListAllMyBucketsResult list_buckets
link=$(by ada console)
printf '\0\0\0\0\0' | from pc --no-buffer --dump-header stream.head --output stream --data-binary @- \
    --oauth2-bearer "$(session_of ada)" -H content-type:application/grpc https://192.168.1.10:7204/grpc.health.v1.Health/Watch &
eventually test -s stream
by olga user disable $ada
eventually grep 'grpc-status: 16' stream.head
has_ended ada
eventually prints InvalidToken list_buckets
prints unauthenticated from pc https://192.168.1.10:7280/session --json "{\"code\": \"${link#*=}\"}"
refused 'name or password is wrong' log_in ada $ada <<< 'the new password'
by olga user enable $ada
has_ended laptop

by olga project delete blog --yes
prints "['shop']" field "[role['project_name'] for role in it if role['user'] == '$ada']" role list
eventually prints unauthenticated list_networks
prints 'token has expired' list_networks
eventually prints True field 'it[0]["created_unix_ms"] <= it[0]["last_used_unix_ms"] < it[0]["expires_unix_ms"]' token list
prints expired by olga token list
logins="{(row['outcome'], row['address']) for row in it if row['action'] == 'LogIn'}"
eventually prints True field "$logins >= {('ok', '192.168.1.20'), ('denied', '198.51.100.7')}" audit --all --user $ada
by olga logout
has_ended olga
