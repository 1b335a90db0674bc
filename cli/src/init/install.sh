#!/bin/sh
# Moves this folder's files to /etc/consigner, unless they are there, lets the user consigner read them, and starts the
# node. Run it as root once Consigner is installed; it may be repeated.
set -eu
umask 077
to=/etc/consigner
cd "$(dirname "$0")"

fail() {
    echo "install.sh: $*" >&2
    exit 1
}

[ "$(id -u)" = 0 ] || fail "run this as root"
getent group consigner >/dev/null || fail "there is no user consigner: install the package first"
for file in consigner.yaml sealing.key; do
    if [ -e "$file" ] && [ -e "$to/$file" ] && ! cmp -s "$file" "$to/$file"; then
        fail "$to/$file differs from this folder's, so nothing is changed. To replace that node, stop it and move $to away"
    fi
done

set --
for file in consigner.yaml credentials.conf install.sh sealing.key network.yaml join-token vault-token vault-ca.pem \
    tls/*.key tls/*.pem; do
    if [ -e "$file" ]; then set -- "$@" "$file"; fi
done
install -d -m 0750 -o root -g consigner "$to" "$to/tls"
if [ "$(pwd -P)" = "$(cd "$to" && pwd -P)" ]; then
    chown root:consigner "$@"
    chmod 0640 "$@"
else
    for file; do install -m 0640 -o root -g consigner "$file" "$to/$file"; done
    # No second copy of the keys stays on a node. The directory of `consigner init` keeps its own, for renewals.
    if [ ! -e ../plan.json ]; then
        rm "$@"
        rmdir --ignore-fail-on-non-empty tls "$PWD"
    fi
fi
cd "$to"
if [ -e sealing.key ]; then
    chown consigner sealing.key
    chmod 0400 sealing.key
fi

if [ -e credentials.conf ]; then
    install -d -m 0755 /etc/systemd/system/consigner.service.d
    install -m 0644 credentials.conf /etc/systemd/system/consigner.service.d/
fi
# Only systemd reads the variables in the file "environment", and the check would miss them.
[ -e environment ] || consigner config check --config "$to/consigner.yaml" --user consigner
systemctl daemon-reload
systemctl enable --now consigner
