#!/bin/bash
# Logins with the claims of common OIDC providers, invitations and links. The provider is a directory of responses.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"

origin=http://127.0.0.1:9400
mkdir provider
cat > respond.sh << 'END'
read -r _ path _
length=0
while read -r name value && [[ -n $value ]]; do [[ ${name,,} != content-length: ]] || length=${value%$'\r'}; done
head -c "$length" > /dev/null
printf 'HTTP/1.1 200 OK\r\ncontent-type: application/json\r\nconnection: close\r\n\r\n'
cat "provider/${path##*/}"
END
socat TCP4-LISTEN:9400,bind=127.0.0.1,fork,reuseaddr 'EXEC:bash respond.sh' &
base64url() { basenc --base64url -w0 | tr -d =; }
openssl genrsa -out provider.key 2048
modulus=$(openssl rsa -in provider.key -noout -modulus | cut -d= -f2 | basenc -d --base16 | base64url)
jq -n --arg n "$modulus" '{keys: [{kty: "RSA", $n, e: "AQAB"}]}' > provider/keys

# set_provider PATH [OPTIONS]
set_provider() {
    issuer=$origin/$1
    jq -n --arg issuer "$issuer" '{
        $issuer, authorization_endpoint: $issuer, token_endpoint: "\($issuer)/token", jwks_uri: "\($issuer)/keys",
        response_types_supported: ["code"], subject_types_supported: ["public"], id_token_signing_alg_values_supported: ["RS256"]
    }' > provider/openid-configuration
    photon oidc set --issuer "$issuer" --client-id photon "${@:2}"
}
# sign_in CLAIMS: prints the user's name, or the refusal.
sign_in() {
    local redirect claims signed request
    redirect=$(from pc https://192.168.1.10:7280/login/GetOidcRedirect --json '{"redirect_uri": "http://127.0.0.1:7281/"}')
    claims=$(jq -c --arg iss "$issuer" --argjson iat "$EPOCHSECONDS" \
        '(.url | capture("nonce=(?<nonce>[^&]+)")) + {$iss, $iat, exp: ($iat + 300), aud: "photon"} + '"{$1}" <<< "$redirect")
    signed=$(base64url <<< '{"alg": "RS256"}').$(base64url <<< "$claims")
    jq -n --arg id_token "$signed.$(printf %s "$signed" | openssl dgst -sha256 -sign provider.key | base64url)" \
        '{$id_token, access_token: "a", token_type: "Bearer"}' > provider/token
    request=$(jq '(.url | capture("state=(?<state>[^&]+)")) + {ticket, code: "a"}' <<< "$redirect")
    from pc https://192.168.1.10:7280/login/LogInWithOidc --json "$request" > session.json
    if jq -r '.message // empty' session.json | grep .; then return 1; fi
    from pc https://192.168.1.10:7206/photon.cloud.v1.UserSessions/GetCurrentUser --oauth2-bearer "$(jq -r .token session.json)" --json {} |
        jq -er .name
}
is_user() { [[ $(sign_in "$2") == "$1" ]] || { cat session.json >&2 && return 1; }; }

up
photon role grant editor --group dev
set_provider first
is_user zitadel 'sub: "zitadel", groups: ["dev"], aud: ["photon", "2640"], azp: "photon"'
refused 'invalid ID token' sign_in 'sub: "other", groups: ["dev"], aud: ["photon", "2640"], azp: "2640"'
is_user auth0 'sub: "auth0", groups: ["dev"], updated_at: "2026-01-02T03:04:05.678Z"'
is_user jo@example.org 'sub: "jumpcloud", groups: ["dev"], email: "jo@example.org", email_verified: "true"'
refused 'lists ["sales"]' sign_in 'sub: "seller", groups: ["sales"]'
keycloak='sub: "keycloak", realm_access: {roles: ["dev"]}'
refused '"realm_access"' sign_in "$keycloak"
set_provider first --groups-claim realm_access.roles
is_user keycloak "$keycloak"

# Google sends no groups.
set_provider first --groups-claim email
photon role grant editor --group lead@example.org
refused 'not call it verified' sign_in 'sub: "liar", email: "lead@example.org", email_verified: false'
photon user invite Grace@example.org
photon role grant viewer --user grace@example.org
prints invited photon user list
refused 'not call it verified' sign_in 'sub: "liar", email: "grace@example.org"'
grace='sub: "grace", email: "grace@example.org", email_verified: true'
is_user grace@example.org "$grace"

# The issuer changes, and a user moves from a password to the provider.
photon user disable jo@example.org
set_provider second
refused 'is disabled' sign_in 'sub: "jo", groups: ["dev"], email: "JO@example.org", email_verified: true'
photon user link grace@example.org
is_user grace@example.org "$grace"
photon user link auth0 --subject 'auth0|7'
is_user auth0 'sub: "auth0|7", groups: ["dev"]'
create_user ada
duplicate=$(sign_in 'sub: "ada", groups: ["dev"]')
photon user link ada --duplicate "$duplicate" --yes
is_user ada 'sub: "ada", groups: ["dev"]'
refused 'name or password is wrong' log_in ada ada < ada.password
photon user unlink ada
refused 'name or password is wrong' log_in ada ada < ada.password
photon user reset-password ada | log_in ada ada
