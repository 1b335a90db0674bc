#!/bin/sh
# Moves this folder's files to /etc/consigner, unless they are there, lets the user consigner read them, and starts the
# node. Run it as root once Consigner is installed; it may be repeated.
# With --update it replaces the files of the same node, and restarts it.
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

# An empty file is what a power cut has left.
differs() { [ -e "$1" ] && [ -s "$to/$1" ] && ! cmp -s "$1" "$to/$1"; }

# The name of the peer certificate tells the node, and the first long number of a configuration is the cluster's id.
is_same_node() {
    cluster=$(grep -oE '[0-9a-f]{32}' consigner.yaml | head -n 1)
    [ -e "$to/$(echo tls/*-peer.key)" ] && { [ ! -s "$to/consigner.yaml" ] || grep -q "$cluster" "$to/consigner.yaml"; }
}

# put FILE TARGET: a power cut leaves the old file or the new one.
put() {
    install -m 0640 -o root -g consigner "$1" "$2.new"
    sync "$2.new"
    mv -T "$2.new" "$2"
}

case $* in
"") is_update=false ;;
--update) is_update=true ;;
*) fail "the only option is --update" ;;
esac

replace="To replace that node, stop it and move $to away"
if differs sealing.key; then
    fail "$to/sealing.key differs from this folder's, so nothing is changed. $replace"
fi
if is_same_node && [ -s $to/revisions ] && ! grep -qsF "$(tail -n 1 $to/revisions)" revisions; then
    fail "this folder is outdated, so nothing is changed. Use the newest copy; if that is lost, delete $to/revisions"
fi
if $is_update; then
    is_same_node || fail "$to does not hold this node of this cluster, so nothing is changed"
    cp -p "$to/consigner.yaml" "$to/consigner.yaml.old"
    diff "$to/consigner.yaml" consigner.yaml || echo "install.sh: the former settings stay in $to/consigner.yaml.old"
elif differs consigner.yaml; then
    fail "$to/consigner.yaml differs from this folder's, so nothing is changed. For new settings, add --update. $replace"
fi

set --
for file in revisions consigner.yaml credentials.conf install.sh sealing.key network.yaml join-token vault-token \
    vault-ca.pem tls/*.key tls/*.pem shared/*; do
    if [ -e "$file" ]; then set -- "$@" "$file"; fi
done
install -d -m 0750 -o root -g consigner "$to" "$to/tls" "$to/shared"
if [ "$(pwd -P)" = "$(cd "$to" && pwd -P)" ]; then
    chown root:consigner "$@"
    chmod 0640 "$@"
else
    for file; do
        # `consigner apply` has sealed this master key with the TPM.
        if $is_update && [ -e "$to/$file.tpm" ] && [ ! -s "$to/$file" ]; then continue; fi
        case $is_update:$file in
        # `init` never changes these, but the operator may have renewed the token or bound the sealing key to the machine.
        true:sealing.key | true:credentials.conf | true:vault-* | true:network.yaml)
            if [ -s "$to/$file" ] || [ ! -e "$to/$file" ]; then continue; fi
            ;;
        # It may be the last copy of a master key.
        true:shared/*) if differs "$file"; then cp -p --backup=numbered "$to/$file" "$to/$file.old"; fi ;;
        esac
        put "$file" "$to/$file"
    done
    sync -f "$to"
    # No second copy of the keys stays on a node. The directory of `consigner init` keeps its own, for renewals.
    if [ ! -e ../plan.json ]; then
        rm "$@"
        [ ! -d shared ] || rmdir --ignore-fail-on-non-empty shared
        rmdir --ignore-fail-on-non-empty tls "$PWD"
    fi
fi
cd "$to"
if [ -e sealing.key ]; then
    chown consigner sealing.key
    chmod 0400 sealing.key
fi

drop_in=/etc/systemd/system/consigner.service.d/credentials.conf
if [ -e credentials.conf ] && ! $is_update; then
    install -D -m 0644 credentials.conf $drop_in
elif [ ! -e sealing.key ] && grep -qs "^LoadCredential=.*:$to/sealing.key" $drop_in; then
    # It is left from an earlier master key, and systemd starts no service whose credential is missing.
    rm $drop_in
elif ! $is_update && grep -qs "^LoadCredentialEncrypted=.*:$to/.*\.tpm\$" $drop_in; then
    # It is left from a former node.
    rm $drop_in
fi

# Only systemd reads the variables in the file "environment", and the check would miss them.
if [ ! -e environment ] && ! consigner config check --config "$to/consigner.yaml" --user consigner; then
    $is_update || exit 2
    put consigner.yaml.old consigner.yaml
    fail "the node keeps its former settings, and was not restarted"
fi

systemctl daemon-reload
if $is_update; then
    systemctl restart consigner
else
    systemctl enable --now consigner
fi
sync -f /etc
