#!/bin/sh
# service.sh UNIT TASK [ARGUMENT...]: what `consigner apply` does on a machine, as root. Each task may be repeated.
set -eu
umask 077
# The tarball's program is there, and the sudo of RHEL and its kin leaves that folder out.
PATH=$PATH:/usr/local/bin
unit=$1 task=$2
shift 2
to=/etc/$unit
keyholder=/etc/consigner-keyholder
# With this word before it, a node's task is for the files of a keyholder that has its own unit.
if [ "$task" = keyholder ]; then
    to=$keyholder task=$1
    shift
fi
# The files that a change has replaced. The folder exists until the service is known to run with the new ones.
former=$to/.former
restarted_at=/run/$unit.restarted-at
not_reloaded=/run/$unit.not-reloaded
drop_in=/etc/systemd/system/consigner.service.d/credentials.conf
keyholder_drop_in=/etc/systemd/system/consigner-keyholder.service.d/sealed-key.conf
old_files=/var/lib/consigner-old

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
    fact architecture "$(dpkg --print-architecture 2>/dev/null)"
    if state=$(systemctl is-active "$unit"); then
        state=active
        fact runs "$(readlink "/proc/$(main_pid)/exe")"
    fi
    fact state "$state"
    if systemctl --quiet is-enabled "$unit" 2>/dev/null; then fact enabled; fi
    if [ "$unit" = consigner-backup ] && systemctl --quiet is-active "$unit.timer"; then fact timer; fi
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
    if [ "$unit" = consigner ]; then
        survey_secrets "$1"
        # The state 0A is that of a listening socket.
        sed -n 's/^ *[0-9]*: \([^ ]*\) [^ ]* 0A .*/fact listens \1/p' /proc/net/tcp /proc/net/tcp6 2>/dev/null || true
    fi
    fact clock "$(date +%s)"
    fact end
}

# call URL SECONDS RETRIES: as the sidecar would.
call() {
    curl -fsS --noproxy '*' --max-time "$2" --retry "$3" --cacert "$to/ca.pem" --cert "$to/cert.pem" --key "$to/key.pem" \
        "$1" >/dev/null
}

# survey_paths URL...
survey_paths() {
    echo
    command -v curl >/dev/null || return 0
    for url; do
        if error=$(call "$url/upcheck" 5 1 2>&1); then
            fact reaches "$url"
        else
            fact misses "$url" "$(printf '%s\n' "$error" | grep '^curl: ' | tail -n 1)"
        fi &
    done
    wait
}

# survey_secrets DATA_DIR
survey_secrets() {
    if [ -c /dev/tpmrm0 ]; then fact tpm-device; fi
    if help=$(consigner run --help 2>/dev/null); then
        case $help in *--beacon-url*) ;; *) fact cannot-hold-keys ;; esac
    fi
    if consigner config seal-key --help >/dev/null 2>&1; then
        fact program-unseals
        if echo test | timeout 20 consigner config seal-key >/dev/null 2>&1; then fact tpm-works; fi
    fi

    # The node's user chooses some of these names, and a line break would begin another fact.
    find -H "$to" $keyholder "$1" /var/lib/consigner-keyholder $old_files /var/lib/consigner-setup \
        \( -name '*[[:cntrl:]]*' -o -type d \( -name audit -o -name archive \) \) -prune -o -type f \
        \( -size -65k -exec sha256sum {} + -o -exec printf -- '- %s\n' {} + \) 2>/dev/null | sed 's/^/fact stored /'
    for file in "$old_files"/*/config/consigner.yaml; do
        if [ -f "$file" ]; then fact text "$(base64 -w 0 "$file")" "$file"; fi
    done
    for file in "$to"/*.tpm "$to"/shared/*.tpm "$keyholder"/*.tpm; do
        [ -f "$file" ] || continue
        fact sealed "$(timeout 10 systemd-creds decrypt --name= "$file" - 2>/dev/null | checksum)" "${file%.tpm}"
    done
}

# Reads a line "OWNER GROUP MODE SIZE NAME" and the content of each file, and then the line "end". With the mode
# "sealed", the content reaches the disk only as the TPM has sealed it.
receive() {
    new=$to/.new
    trap 'rm -rf "$new"' EXIT
    [ -d "$to" ] || install -d -m 0750 -g "$unit" "$to"
    rm -rf "$new"
    mkdir "$new"
    : >"$new/.names"
    while read -r owner group mode size name || exit; [ "$owner" != end ]; do
        if [ "$mode" = sealed ]; then
            mkdir -p "$(dirname "$new/$name")"
            head -c "$size" | consigner config seal-key >"$new/$name"
        else
            head -c "$size" | install -D -o "$owner" -g "$group" -m "$mode" /dev/stdin "$new/$name"
        fi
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

# erase FILE [REPLACEMENT]: the name goes first, so that an interruption leaves no damaged key.
erase() {
    exec 3<>"$1"
    if [ $# = 2 ]; then mv -T "$2" "$1"; else rm "$1"; fi
    sync "$(dirname "$1")"
    # Under another name, the file may still be in use.
    if [ "$(stat -c %h - <&3)" = 0 ]; then shred -n 1 - >&3; fi
    exec 3>&-
}

# seal FILE
seal() {
    consigner config seal-key <"$1" >"$1.tpm.new"
    sync "$1.tpm.new"
    mv -T "$1.tpm.new" "$1.tpm"
    sync "$(dirname "$1")"
    cp -p --attributes-only "$1" "$1.empty"
    erase "$1" "$1.empty"
}

is_sealed() { [ -f "$1.tpm" ] && [ ! -s "$1" ]; }

# write_drop_in FILE TEXT
write_drop_in() {
    if [ "$2" = "$(cat "$1" 2>/dev/null)" ]; then return; fi
    if printf '%s\n' "$2" | grep -q '^[^#].*='; then
        printf '%s\n' "$2" | install -D -m 0644 /dev/stdin "$1.new"
        sync "$1.new"
        mv -T "$1.new" "$1"
    else
        rm -f "$1"
    fi
    sync -f /etc
    systemctl daemon-reload
}

# Older versions of systemd keep a unit with private devices from the TPM.
allow_tpm='DeviceAllow=/dev/tpmrm0 rw'

# systemd starts no service whose credential is missing, so the drop-ins follow the files. The operator's lines stay.
pass_keys() {
    [ "$unit" = consigner ] || return 0
    node=/etc/consigner first='# The sealed master keys, as consigner apply finds them.' last='# End of the sealed keys.'
    keys=$(for file in "$node"/*.tpm "$node"/shared/*.tpm; do
        key=${file%.tpm}
        if is_sealed "$key" && grep -qsF "${key##*/}" $node/consigner.yaml $node/environment; then
            echo "LoadCredentialEncrypted=$(echo "${key#"$node"/}" | tr / _):$file"
        fi
    done)
    write_drop_in $drop_in "$(
        gone=
        [ -s $node/sealing.key ] || gone="\\|^LoadCredential=.*:$node/sealing.key\$|d"
        # grep ends the last line, if an editor has not.
        grep -s '' $drop_in | sed -e "/^$first/,/^$last/d" -e "$gone"
        [ -z "$keys" ] || printf '%s\n' "$first" '[Service]' "$allow_tpm" "$keys" "$last"
    )"

    # This one is read after the operator's, and replaces the credential of the same name.
    write_drop_in $keyholder_drop_in "$(
        is_sealed $keyholder/sealing.key || exit 0
        printf '%s\n' '[Service]' "$allow_tpm" "LoadCredentialEncrypted=sealing.key:$keyholder/sealing.key.tpm"
    )"
}

# A lost connection does not cut a task in two.
trap '' HUP
case $task in
survey) survey "$@" ;;
put)
    receive
    each_received put_in_place
    pass_keys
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
    pass_keys
    ;;
revert)
    move_former "" none
    pass_keys
    ;;
dispose)
    while read -r how file; do
        case $how in
        seal) seal "$file" ;;
        erase) if [ -f "$file" ]; then erase "$file"; fi ;;
        esac
    done
    pass_keys
    ;;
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
    pass_keys
    systemctl enable "$unit"
    sync -f /etc
    ;;
restart)
    if [ "$unit" = consigner ]; then
        pass_keys
        systemctl daemon-reload
    fi
    # A further unit comes second, because a node needs its keyholder until it has stopped.
    [ $# = 0 ] || systemctl --quiet is-active "$1" || shift
    date +@%s >"$restarted_at"
    systemctl restart "$unit" "$@"
    ;;
start-timer)
    systemctl enable --now "$unit.timer"
    sync -f /etc
    ;;
reload) systemctl try-reload-or-restart "$unit" ;;
survey-paths) survey_paths "$@" ;;
call) call "$1/api/v1/eth2/publicKeys" 10 "$2" ;;
last-error)
    echo
    # An error from before the last restart may have been mended since.
    since=$(cat "$restarted_at" 2>/dev/null) || since=-10min
    timeout 10 journalctl --unit "$unit" --since "$since" --lines 500 --output cat --quiet 2>/dev/null |
        sed -nE '/^consigner: |\b(WARN|ERROR)\b/s/^/fact said /p' | tail -n 1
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
    # systemd needs these libraries for the TPM. A host without a mirror goes on without, and the next survey names it.
    if [ "$unit" = consigner ] && [ -c /dev/tpmrm0 ]; then
        libraries=$(dpkg-query -W -f '${Suggests}' consigner)
        DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1 apt-get satisfy -y --no-install-recommends --no-remove \
            -o Acquire::Retries=0 -o Acquire::http::Timeout=10 "$libraries" >"$folder/log" 2>&1 || true
    fi
    sync -f /etc
    ;;
*) exit 2 ;;
esac
