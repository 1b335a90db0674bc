#!/bin/bash
# machines.sh PROGRAM UNITS: runs ./script on a machine beside the hosts 10.0.0.1 to 10.0.0.5. Each has its own network,
# /etc, /run and /var/lib. Start it in new network, mount and process namespaces, which end everything with it.
# Under the names ssh, scp, sudo, apt-get and systemctl it stands in for those programs.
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
    ip link set lo up
}

on() {
    local host=${1#root@}
    shift
    nsenter --net --mount --target "$(cat "$site/machines/$host.pid")" env -C "$site/machines/$host/home" sh -c "$*"
}

start_node() {
    local line name
    if [ -e /run/consigner.pid ]; then return; fi
    export CREDENTIALS_DIRECTORY=/run/credentials/consigner.service
    install -d -m 0500 -o consigner $CREDENTIALS_DIRECTORY
    while IFS='=' read -r name line; do
        [ "$name" != LoadCredential ] || install -m 0400 -o consigner "${line#*:}" "$CREDENTIALS_DIRECTORY/${line%%:*}"
    done < <(grep -rh = /etc/systemd/system/consigner.service.d)
    line=$(sed -n 's/^ExecStart=//p' $site/units/consigner.service)
    setpriv --reuid consigner --regid consigner --clear-groups sh -c "exec $line" &>>/var/lib/consigner.log &
    echo $! >/run/consigner.pid
}

take_backup() {
    local line
    install -d -m 0700 -o consigner-backup /var/lib/consigner-backup
    line=$(sed -n 's/^ExecStart=//p' $site/units/consigner-backup.service)
    setpriv --reuid consigner-backup --regid consigner-backup --clear-groups sh -c "exec $line"
}

stop_node() {
    local pid
    pid=$(cat /run/consigner.pid)
    kill "$pid"
    # Nobody may be waiting for it, so it can remain as a zombie.
    while grep -qs '^State:\s[^Z]' "/proc/$pid/status"; do sleep 0.1; done
    rm /run/consigner.pid
}

case ${0##*/} in
sudo) exec "$@" ;;
ssh) on "$@" ;;
scp)
    target=${*: -1}
    sources=()
    for source in "${@:1:$#-1}"; do
        if [ "$source" != -r ]; then sources+=("$PWD/$source"); fi
    done
    path=${target#*:}
    on "${target%%:*}" cp -r "${sources[@]}" "${path:-.}"
    ;;
apt-get)
    test -e "$3"
    if grep -q consigner /etc/passwd; then exit; fi
    echo consigner:x:990:990::/var/lib/consigner:/bin/false >>/etc/passwd
    echo consigner:x:990: >>/etc/group
    echo consigner-backup:x:989:989::/var/lib/consigner-backup:/bin/false >>/etc/passwd
    echo consigner-backup:x:989: >>/etc/group
    if [ "${4:-}" = haproxy ]; then
        echo haproxy:x:991:991::/var/lib/haproxy:/bin/false >>/etc/passwd
        echo haproxy:x:991: >>/etc/group
    fi
    install -d -m 0750 -g consigner /etc/consigner
    install -d -m 0700 -o consigner -g consigner /var/lib/consigner
    ;;
systemctl)
    case $* in
    daemon-reload | "stop consigner-keyholder.socket consigner-keyholder") ;;
    "enable --now consigner") start_node ;;
    "disable --now consigner") stop_node ;;
    "restart consigner") stop_node && start_node ;;
    "enable --now consigner-backup.timer") ;;
    "start consigner-backup") take_backup ;;
    "restart haproxy" | "reload haproxy")
        touch /run/haproxy.pid
        mapfile -t running </run/haproxy.pid
        haproxy -D -p /run/haproxy.pid -f /etc/haproxy/haproxy.cfg -sf "${running[@]}" >/dev/null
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
    for name in sudo ssh scp apt-get systemctl; do ln -s host bin/$name; done
    touch bin/consigner
    mount --bind "$1" bin/consigner
    mount --rbind . $site
    cd $site
    export PATH=$site/bin:$PATH:/usr/sbin
    ip link add lan up type bridge
    ip address add 10.0.0.9/24 dev lan
    mkfifo machines/booted
    for n in 1 2 3 4 5; do
        unshare --net --mount host 10.0.0.$n &
        timeout 60 cat machines/booted >machines/10.0.0.$n.pid
        ip link add host$n up master lan type veth peer name eth0 netns "$(cat machines/10.0.0.$n.pid)"
        on 10.0.0.$n "ip address add 10.0.0.$n/24 dev eth0 && ip link set eth0 up"
    done
    boot own
    bash -eu -o pipefail script || { tail -n 20 machines/*/lib/consigner.log; exit 1; }
    ;;
esac
