#!/bin/bash
# machines.sh PROGRAM UNITS: runs ./script on a machine beside the hosts 10.0.0.1 to 10.0.0.5 and 10.0.0.8. Each has its own
# network, /etc, /run, /var/lib and /var/cache. Start it in new network, mount and process namespaces, which end
# everything with it. Under the names ssh, scp, sudo, apt-get, dpkg-query, systemctl and journalctl it stands in for those.
# A host has a software TPM while its folder has a folder tpm, and under the name systemd-creds it reaches only that.
set -eu -o pipefail
site=/mnt

boot() {
    local root=$site/machines/$1
    mkdir -p "$root"/{etc,lib,home}
    cp -a /etc/alternatives /etc/ld.so.cache "$root/etc/"
    echo root:x:0:0::/:/bin/sh >"$root/etc/passwd"
    echo root:x:0: >"$root/etc/group"
    echo 127.0.0.1 localhost >"$root/etc/hosts"
    mount --bind "$root/etc" /etc
    mount --bind "$root/lib" /var/lib
    mount -t tmpfs -o mode=755 run /run
    mount -t tmpfs -o mode=755 cache /var/cache
    ln -s "$root/tpm" /run/tpm
    [ ! -e /dev/tpmrm0 ] || mount --bind "$root/etc/hosts" /dev/tpmrm0
    ip link set lo up
}

on() {
    local host=${1#*@}
    shift
    nsenter --net --mount --target "$(cat "$site/machines/$host.pid")" env -C "$site/machines/$host/home" sh -c "$*"
}

# Nobody may be waiting for a process, so it can remain as a zombie.
is_active() { [ -e "/run/$1.pid" ] && grep -qs '^State:\s[^Z]' "/proc/$(cat "/run/$1.pid")/status"; }

# start UNIT: its user has the same name.
start() {
    local line name
    if is_active "$1"; then return; fi
    export CREDENTIALS_DIRECTORY=/run/credentials/$1.service
    rm -rf "$CREDENTIALS_DIRECTORY"
    install -d -m 0500 -o "$1" "$CREDENTIALS_DIRECTORY"
    # The unit has failed, unless it gets its credentials.
    echo 0 >"/run/$1.pid"
    while IFS='=' read -r name line; do
        [ "$name" != LoadCredential ] || install -m 0400 -o "$1" "${line#*:}" "$CREDENTIALS_DIRECTORY/${line%%:*}"
        [ "$name" = LoadCredentialEncrypted ] || continue
        [ ! -e /run/tpm/not-for-units ]
        systemd-creds decrypt --name="${line%%:*}" "${line#*:}" - |
            install -m 0400 -o "$1" /dev/stdin "$CREDENTIALS_DIRECTORY/${line%%:*}"
    done < <(grep -rhs = "/etc/systemd/system/$1.service.d")
    line=$(sed -n 's/^ExecStart=//p' "$site/units/$1.service")
    setsid setpriv --reuid "$1" --regid "$1" --clear-groups sh -c "cd / && exec $line" &>>/var/lib/consigner.log &
    echo $! >"/run/$1.pid"
}

# tell_tpm HEX
tell_tpm() {
    exec 7<>/dev/tcp/127.0.0.1/2321
    tr a-f A-F <<<"$1" | basenc -d --base16 >&7
    head -c 10 <&7 >/dev/null
    exec 7>&-
}

# with_tpm COMMAND...: the TPM starts for each command, as after a boot. So it needs no resource manager either.
with_tpm() {
    local code=0 digest
    exec 8</run/tpm/
    flock 8
    swtpm socket --tpm2 --tpmstate dir=/run/tpm/ --server type=tcp,port=2321 --ctrl type=tcp,port=2322 \
        --flags not-need-init,startup-clear </dev/null >&2 &
    until { : <>/dev/tcp/127.0.0.1/2321; } 2>/dev/null; do kill -0 $!; sleep 0.01; done

    # TPM2_PCR_Extend measures the firmware into PCR 7.
    digest=$(sha256sum </run/tpm/firmware | cut -c -64)
    tell_tpm "80020000004100000182000000070000000940000009000000000000000001000b$digest"

    SYSTEMD_TPM2_DEVICE=swtpm:host=127.0.0.1,port=2321 "$@" || code=$?
    # TPM2_Shutdown. Without it, each start counts as a failed guess, and three of those lock this TPM.
    tell_tpm 80010000000c000001450000
    kill $!
    wait $! || true
    return $code
}

take_backup() {
    local line
    install -d -m 0700 -o consigner-backup /var/lib/consigner-backup
    line=$(sed -n 's/^ExecStart=//p' $site/units/consigner-backup.service)
    setpriv --reuid consigner-backup --regid consigner-backup --clear-groups sh -c "exec $line" && rm -f /run/consigner-backup.pid && return
    # A unit whose process is gone counts as failed.
    echo 0 >/run/consigner-backup.pid
    return 1
}

stop() {
    if is_active "$1"; then kill "$(cat "/run/$1.pid")"; fi
    while is_active "$1"; do sleep 0.1; done
    rm -f "/run/$1.pid"
}

# ends CODE TEXT COMMAND...: for the script.
ends() {
    local code=0
    "${@:3}" </dev/null >said 2>&1 || code=$?
    if [ $code != "$1" ] || ! grep -qF -- "$2" said; then
        echo "${*:3}: expected $1 and \"$2\", found $code and: $(cat said)"
        exit 1
    fi
}

add_user() {
    echo "$1:x:$2:$2::/var/lib/$1:/bin/false" >>/etc/passwd
    echo "$1:x:$2:" >>/etc/group
}

case ${0##*/} in
sudo)
    [ "$1" != -n ] || shift
    exec "$@"
    ;;
ssh)
    echo "$*" >>$site/ssh-commands
    while [[ $1 == -* ]]; do
        [ "$1" != -o ] || shift
        shift
    done
    [ -e "$site/machines/${1#*@}.pid" ] || { echo "ssh: no route to $1" >&2; exit 255; }
    # A wrong clock stays on the caller's machine.
    unset LD_PRELOAD FAKETIME
    on "$@"
    ;;
systemd-creds) with_tpm /usr/bin/systemd-creds "$@" ;;
journalctl) cat /var/lib/consigner.log ;;
dpkg-query)
    [ "$1" = -W ] || exec cat /var/lib/package/md5sums
    sed -n 's/^Version:/installed/p' /var/lib/package/control
    ;;
scp)
    while [ "$1" = -o ]; do shift 2; done
    target=${*: -1}
    sources=()
    for source in "${@:1:$#-1}"; do
        if [ "$source" != -r ]; then sources+=("$PWD/$source"); fi
    done
    path=${target#*:}
    on "${target%%:*}" cp -r "${sources[@]}" "${path:-.}"
    ;;
apt-get)
    if [ "$3" = haproxy ]; then
        add_user haproxy 991
        exit
    fi
    dpkg-deb --control "$3" /var/lib/package
    if grep -q ^consigner: /etc/passwd; then exit; fi
    add_user consigner 990
    add_user consigner-connect 988
    install -d -m 0750 -g consigner /etc/consigner
    install -d -m 0700 -o consigner -g consigner /var/lib/consigner
    ;;
systemctl)
    [ "$1" != --quiet ] || shift
    case $* in
    daemon-reload | "cat consigner" | "enable consigner" | "enable consigner-connect") ;;
    "is-active "*) is_active "$2" || { [ ! -e "/run/$2.pid" ] || echo failed; exit 3; } ;;
    "is-enabled "*) test -e "/run/$2.pid" ;;
    "show --value --property MainPID "*) cat "/run/$5.pid" ;;
    "enable --now consigner") start consigner ;;
    "disable --now consigner") stop consigner ;;
    "restart consigner" | "restart consigner-connect") stop "$2" && start "$2" ;;
    "reload consigner" | "reload consigner-connect") kill -HUP "$(cat "/run/$2.pid")" ;;
    "enable --now consigner-backup.timer") echo 1 >/run/consigner-backup.timer.pid ;;
    "start consigner-backup" | "restart consigner-backup") take_backup ;;
    "restart haproxy" | "reload haproxy" | "try-reload-or-restart haproxy")
        touch /run/haproxy.pid
        mapfile -t running </run/haproxy.pid
        haproxy -D -p /run/haproxy.pid -f /etc/haproxy/haproxy.cfg -sf "${running[@]}" &>>/var/lib/consigner.log
        ;;
    *) exit 2 ;;
    esac
    ;;
host)
    boot "$1"
    echo $$ >"$site/machines/booted"
    exec sleep infinity
    ;;
*)
    [ $$ = 1 ] || { echo "machines.sh: start it in namespaces of its own" >&2; exit 2; }
    umask 022
    # The user consigner must reach the program, wherever it was built.
    chmod 755 .
    mkdir bin machines
    cp "$0" bin/host
    cp -r "$2" units
    cp "$2/../tests/interrupt" bin/
    for name in sudo ssh scp apt-get dpkg-query systemctl journalctl systemd-creds; do ln -s host bin/$name; done
    touch bin/consigner
    mount --bind "$1" bin/consigner
    mount --rbind . $site
    cd $site
    export PATH=$site/bin:$PATH:/usr/sbin
    ip link add lan up type bridge
    ip address add 10.0.0.9/24 dev lan
    mkfifo machines/booted
    for n in 1 2 3 4 5 8; do
        unshare --net --mount host 10.0.0.$n &
        timeout 60 cat machines/booted >machines/10.0.0.$n.pid
        ip link add host$n up master lan type veth peer name eth0 netns "$(cat machines/10.0.0.$n.pid)"
        on 10.0.0.$n "ip address add 10.0.0.$n/24 dev eth0 && ip link set eth0 up"
    done
    boot own
    # The administrator's machine has the package, and so the timer's user.
    add_user consigner-backup 989
    export -f ends
    echo "trap 'echo \"failed: \$BASH_COMMAND\" >&2' ERR" | cat - script >traced
    bash -eu -o pipefail traced || { tail -n 20 machines/*/lib/consigner.log; exit 1; }
    ;;
esac
