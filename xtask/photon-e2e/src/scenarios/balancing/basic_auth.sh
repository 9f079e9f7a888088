#!/bin/bash
# Address rules, basic auth under a flood of wrong passwords, and the limit on request bodies.
# shellcheck source=/dev/null
. "$(dirname "$0")/protected_site.sh"

shop access create app.example office --path /office --allow 192.168.1.0/24 --deny 192.168.1.20
prints status=200 visit https://app.example/office
for client in far pc; do
    prints 403 at $client curl -sk -w '%{http_code}' --connect-to ::192.168.1.10: -H 'X-Forwarded-For: 192.168.1.10' \
        https://app.example/office
done

# The password is "secret". The last hash is bcrypt with cost 12.
printf '%s\r\n' '# staff' "md5:$(openssl passwd -apr1 secret)" "sha:$(openssl passwd -6 secret)" > users
cat >> users << 'END'
bcrypt:$2y$12$abcdefghijklmnopqrstuuT1Iwu6o8Wx7BoOyIMHfgVJq6JO/IJhW
END
echo ada:secret > plain
refused 'line 1' shop access create app.example staff --htpasswd plain
shop access create app.example staff --htpasswd users --user-header Remote-User
[[ $(shop -o json access list app.example) != *'$'* ]]
for version in --http1.1 --http2; do
    prints 'Basic realm="staff"' visit https://app.example/ $version -i
    for user in md5 sha bcrypt; do prints "user=$user;" visit https://app.example/ $version -u $user:secret; done
    for credentials in md5:wrong unknown:secret; do prints status=401 visit https://app.example/ $version -u $credentials; done
done

# While 50 requests of one client guess, other clients and projects log in, and the node stays mostly idle.
photon lb create other --listen 8000 --member 192.168.1.20:8080
photon lb access create other staff --htpasswd users
shop access update app.example staff --except-path /public
fiberlb_pid=$(ss -Hltnp 'sport = :8000' | grep -oP 'pid=\K\d+' | sort -u)
cpu_ticks() { awk '{ print $14 + $15 }' "/proc/$fiberlb_pid/stat"; }
ticks_before=$(cpu_ticks)
started_s=$SECONDS
at far curl -sk -Z --parallel-max 50 -m 8 --connect-to ::192.168.1.10: -u bcrypt:wrong -w 'status=%{http_code}\n' \
    'https://app.example/[1-50]' > guesses &
flood=$!
prints status=200 visit https://app.example/public
prints status=200 visit https://app.example/ -u bcrypt:secret
prints status=200 visit http://other.example:8000/ -u bcrypt:secret
fails wait $flood
prints status=401 cat guesses
(($(cpu_ticks) - ticks_before < (SECONDS - started_s) * $(getconf CLK_TCK) / 2))

shop access delete app.example staff
shop listener update app.example-443 --request-body-limit 100KiB
head -c 102400 /dev/zero > fits
head -c 102401 /dev/zero > large
for version in --http1.1 --http2; do
    for body in fits:200 large:413; do
        prints "status=${body#*:}" visit https://app.example/ $version --data-binary "@${body%:*}"
        # Without a length, from a stream.
        prints "status=${body#*:}" visit https://app.example/ $version -X POST -T - < <(cat "${body%:*}")
    done
done
