#!/bin/sh
# Moves this folder's files to /etc/consigner-connect, and starts the sidecar. Run it as root on the validator client's
# machine, once Consigner is installed; it may be repeated. A sidecar that runs takes the new files without a restart,
# unless the cluster was restored. With --update, a sidecar that you have stopped stays so.
set -eu
umask 077
unit=consigner-connect
to=/etc/$unit
cd "$(dirname "$0")"

fail() {
    echo "install.sh: $*" >&2
    exit 1
}

case $* in
"") is_update=false ;;
--update) is_update=true ;;
*) fail "the only option is --update" ;;
esac
[ "$(id -u)" = 0 ] || fail "run this as root"
getent group $unit >/dev/null || fail "there is no user $unit: install or upgrade the package first"
[ -e cert.pem ] || fail "this folder has no certificate yet: run \`consigner init collect\`, and copy it again"

# The first line of the profile names the client and its cluster. A restore keeps the key, and a renewal that line.
identity=$(head -n 1 profile.yaml)
if [ -e $to/profile.yaml ] && [ "$(head -n 1 $to/profile.yaml)" != "$identity" ] && ! cmp -s key.pem $to/key.pem; then
    fail "$to belongs to another client or cluster, so nothing is changed. To replace that sidecar, move $to away"
fi

if grep -qs "^${identity##* } " $to/revisions && ! grep -qsF "$(tail -n 1 $to/revisions)" revisions; then
    fail "this folder is outdated, so nothing is changed. Use the newest copy; if that is lost, delete $to/revisions"
fi

install -d -m 0750 -o root -g $unit $to
for file in revisions ca.pem key.pem cert.pem metrics.yaml profile.yaml; do
    case $file in revisions | metrics.yaml) [ -e $file ] || continue ;; esac
    install -m 0640 -o root -g $unit $file $to/$file.new
    sync $to/$file.new
    mv $to/$file.new $to/$file
done
sync -f $to

start() {
    systemctl enable $unit
    systemctl restart $unit
    # systemd calls it started before it has bound its port.
    pid=$(systemctl show --value --property MainPID $unit)
    sleep 2
    if [ "$pid" = 0 ] || [ ! -d "/proc/$pid" ]; then
        fail "the sidecar does not stay up: see \`journalctl -u $unit\`. If its port is taken, stop the other program, or" \
            "put OPTIONS=--listen 127.0.0.1:PORT into $to/environment. Then repeat this"
    fi
    echo "$identity" >$to/started-for
}

if systemctl --quiet is-active $unit; then
    # A sidecar keeps to its first cluster for as long as it runs.
    if grep -qsxF "$identity" $to/started-for; then systemctl reload $unit; else start; fi
elif $is_update && [ -e $to/started-for ]; then
    echo "install.sh: warning: the sidecar has its files, but does not run. \`systemctl start $unit\` starts it" >&2
else
    start
fi

# No second copy of the key stays here. The directory of `consigner init` keeps its own, for renewals.
if [ ! -e ../../plan.json ] && [ "$(pwd -P)" != "$(cd $to && pwd -P)" ]; then
    rm -f revisions ca.pem key.pem cert.pem metrics.yaml profile.yaml identity.p12 identity.password install.sh
    rmdir --ignore-fail-on-non-empty "$PWD"
fi
