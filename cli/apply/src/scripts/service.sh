#!/bin/sh
# service.sh UNIT TASK [ARGUMENT...]: what `consigner apply` does on a machine, as root. Each task may be repeated.
set -eu
umask 077
unit=$1 task=$2
shift 2
to=/etc/$unit
# The files that a change has replaced. The folder exists until the service is known to run with the new ones.
former=$to/.former
not_reloaded=/run/$unit.not-reloaded
drop_in=/etc/systemd/system/consigner.service.d/credentials.conf

fact() { printf 'fact %s\n' "$*"; }
checksum() { sha256sum | cut -c -64; }
main_pid() { systemctl show --value --property MainPID "$unit"; }

# survey DATA_DIR
survey() {
    echo
    if getent passwd "$unit" >/dev/null; then fact program "$(command -v "${unit%%-*}")"; fi
    fact version "$(consigner --version 2>/dev/null)"
    fact package "$(dpkg-query -W -f '${db:Status-Status} ${Version}' consigner 2>/dev/null)" \
        "$(dpkg-query --control-show consigner md5sums 2>/dev/null | checksum)"
    if state=$(systemctl is-active "$unit"); then
        state=active
        fact runs "$(readlink "/proc/$(main_pid)/exe")"
    fi
    fact state "$state"
    if systemctl --quiet is-enabled "$unit" 2>/dev/null; then fact enabled; fi
    if [ -e "$1/initialized" ]; then fact data; fi
    if [ -d "$former" ]; then fact unconfirmed; fi
    if [ -e "$not_reloaded" ]; then fact not-reloaded; fi

    for file in "$to"/* "$to"/tls/* "$to"/shared/* "$to"/consigner/*; do
        [ -f "$file" ] || continue
        name=${file#"$to"/} sum=$(sha256sum <"$file")
        fact file "${sum%% *}" "$name"
        case $name in
        consigner.yaml | profile.yaml | started-for | revisions | consigner/revisions | cert.pem | consigner/cert.pem | \
            tls/node*-api.pem | tls/*-ca.pem | tls/*-crl.pem)
            text=$(base64 -w 0 "$file")
            fact text "$text" "$name"
            ;;
        esac
    done
    fact end
}

# Reads a line "OWNER GROUP MODE SIZE NAME" and the content of each file, and then the line "end".
receive() {
    new=$to/.new
    trap 'rm -rf "$new"' EXIT
    [ -d "$to" ] || install -d -m 0750 -g "$unit" "$to"
    rm -rf "$new"
    mkdir "$new"
    : >"$new/.names"
    while read -r owner group mode size name || exit; [ "$owner" != end ]; do
        head -c "$size" | install -D -o "$owner" -g "$group" -m "$mode" /dev/stdin "$new/$name"
        sync "$new/$name"
        printf '%s\n' "$name" >>"$new/.names"
    done
}

each_received() { while read -r name; do "$1"; done <"$new/.names"; }

put_in_place() {
    folder=$(dirname "$to/$name")
    [ -d "$folder" ] || install -d -m 0750 -g "$unit" "$folder"
    mv -T "$new/$name" "$to/$name"
    sync "$folder" "$to" /etc
}

# After an interrupted change, the file that was kept first is the one that is known to work.
keep_former() {
    if [ -s "$to/$name" ] && [ ! -e "$former/$name" ]; then ln "$to/$name" "$former/$name"; fi
}

# move_former SUFFIX BACKUP
move_former() {
    for file in "$former"/* "$former"/*/*; do
        [ -f "$file" ] || continue
        target=$to/${file#"$former"/}$1
        if cmp -s "$file" "$target"; then rm "$file"; else mv -T --backup="$2" "$file" "$target"; fi
    done
    sync -f "$to"
}

# A drop-in may be left from an earlier master key, and systemd starts no service whose credential is missing.
drop_unused_credential() {
    if [ ! -e "$to/sealing.key" ] && grep -qs "^LoadCredential=.*:$to/sealing.key" $drop_in; then rm $drop_in; fi
}

# A lost connection does not cut a task in two.
trap '' HUP
case $task in
survey) survey "$@" ;;
put)
    receive
    each_received put_in_place
    ;;
put-and-reload)
    receive
    : >"$not_reloaded"
    each_received put_in_place
    systemctl reload "$unit"
    rm "$not_reloaded"
    ;;
try)
    receive
    mkdir -p "$former/shared"
    each_received keep_former
    sync "$former/shared" "$former" "$to"
    each_received put_in_place
    ;;
revert) move_former "" none ;;
confirm)
    # One of them may be the last copy of a master key.
    move_former .old numbered
    rm -rf "$former"
    ;;
check-node)
    # Only systemd reads the variables in this file, and the check would miss them.
    [ -e "$to/environment" ] || consigner config check --config "$to/consigner.yaml" --user consigner
    ;;
check-balancer) haproxy -c -f "$to/haproxy.cfg" >&2 ;;
enable)
    if [ -e "$to/credentials.conf" ]; then install -D -m 0644 "$to/credentials.conf" $drop_in; fi
    systemctl enable "$unit"
    sync -f /etc
    ;;
restart)
    if [ "$unit" = consigner ]; then
        drop_unused_credential
        systemctl daemon-reload
    fi
    # A further unit comes second, because a node needs its keyholder until it has stopped.
    [ $# = 0 ] || systemctl --quiet is-active "$1" || shift
    systemctl restart "$unit" "$@"
    ;;
reload) systemctl try-reload-or-restart "$unit" ;;
call)
    curl -fsS --noproxy '*' --max-time 10 --retry "$2" --cacert "$to/ca.pem" --cert "$to/cert.pem" --key "$to/key.pem" \
        "$1/api/v1/eth2/publicKeys" >/dev/null
    ;;
stays-up)
    # systemd calls a service started before it has bound its port.
    pid=$(main_pid)
    sleep 2
    [ -e "/proc/$pid/exe" ]
    ;;
package)
    folder=$(mktemp -d /var/cache/consigner.XXXXXX)
    trap 'rm -rf "$folder"' EXIT
    cat >"$folder/consigner.deb"
    echo "$1  $folder/consigner.deb" | sha256sum --check --quiet >&2
    shift
    chmod -R a+rX "$folder"
    umask 022
    # Its output goes to a file, because a broken pipe would end dpkg halfway.
    DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1 apt-get install -y "$folder/consigner.deb" --reinstall \
        -o DPkg::Lock::Timeout=300 "$@" >"$folder/log" 2>&1 || { cat "$folder/log" >&2 && exit 1; }
    sync -f /etc
    ;;
*) exit 2 ;;
esac
