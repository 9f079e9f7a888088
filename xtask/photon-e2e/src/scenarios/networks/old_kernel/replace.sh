# shellcheck shell=sh
# Starts a process, and waits until the one before it, if there is any, has ended.
old=$(pidof prismnet || true)
# shellcheck disable=SC2154 # The caller sets it.
(prismnet serve --config "$config" 2>&1 | cat > /dev/console) < /dev/null > /dev/null 2>&1 &
while [ -n "$old" ] && kill -0 "$old" 2> /dev/null; do usleep 100000; done
