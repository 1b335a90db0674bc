# shellcheck shell=bash
# Runs in machines.sh. Each mistake here is one that only a look at the machines can find.

apply() { consigner apply --dir=cluster --yes "$@"; }
status() { consigner cluster status --dir cluster "$@"; }

# repack FIELD VALUE: writes other.deb.
repack() {
    cp -r package other && sed -i "s/^$1: .*/$1: $2/" other/DEBIAN/control
    dpkg-deb --build other other.deb && rm -r other
}

# soon COMMAND...
soon() { for _ in {1..60}; do if "$@"; then return; fi; sleep 1; done; false; }
status_says() { { status || true; } | tr -s ' \n' ' ' | grep -F "$1"; }

consigner init --to cluster --network hoodi --host 10.0.0.1,10.0.0.2,10.0.0.3 --client validator=10.0.0.8 \
    --allow 10.0.0.8 --fee-recipient any --no-doppelganger-protection --no-backups

# Another program has the port.
printf 'listen other\n bind :9000\n' >other.cfg
ssh 10.0.0.3 haproxy -D -p /run/other.pid -f "$PWD/other.cfg"
ends 1 "needs port 9000 on 10.0.0.3" apply --package consigner_*.deb
[ ! -e machines/10.0.0.1/etc/consigner ]
ssh 10.0.0.3 'kill "$(cat /run/other.pid)"'
repack Architecture hppa
ends 1 "the package is for hppa" apply --package other.deb

# The list shuts the administrator out, and is corrected.
ends 1 "address not allowed" apply --package consigner_*.deb --wait 10s
grep -F '   1. 10.0.0.1: install the package: 0.1.0' said
echo 'api.ip-allowlist: [10.0.0.0/24]' >cluster/shared.yaml
consigner init update --dir cluster
apply --package consigner_*.deb
soon sh -c 'consigner cluster status --dir cluster --json | grep -F "validator at 10.0.0.8"'

repack Version 0.0.9
ends 1 "0.1.0 -> 0.0.9" apply --package other.deb --dry-run
repack Version 0.10.0
ends 0 "install the package: 0.1.0 -> 0.10.0" apply --package other.deb --dry-run

# The sidecar reaches only the first host.
for n in 2 3; do ssh 10.0.0.8 ip route add prohibit 10.0.0.$n; done
ends 3 "does not reach node 3 on 10.0.0.3" apply
soon status_says "reaches only one node"
ends 3 "reaches node 1, and none" status --may-stop 10.0.0.1
ends 0 "may stop now" status --may-stop 10.0.0.2 --wait 1min
cp -a cluster smaller
consigner init update --dir smaller --remove 1
ends 1 "a validator client cannot do without node 1" consigner apply --dir smaller --yes
ends 3 "keeps its old list of nodes" consigner apply --dir smaller --only files --dry-run
ssh 10.0.0.8 ip route del prohibit 10.0.0.2
ends 0 "may stop now" status --may-stop 10.0.0.1 --wait 1min

# Only SSH reaches the hosts.
for n in 1 2 3; do ip route add prohibit 10.0.0.$n; done
ends 3 "the state of the cluster is unknown" apply --restart --dry-run
if grep -F -e --allow-pause -e 'init restore' said; then exit 1; fi
for n in 1 2 3; do ip route del prohibit 10.0.0.$n; done

# This machine's clock is ahead.
faketime -f +2d consigner init renew --dir cluster
ends 1 "is valid only from" faketime -f +2d consigner apply --dir cluster --yes --only files
