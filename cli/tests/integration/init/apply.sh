# shellcheck shell=bash
# Runs in machines.sh, and apply.rs sets the function sign. The planner has tests of its own; these are for the machines.

apply() { consigner apply --dir=cluster --yes "$@"; }
hand_out() { consigner apply --dir "$1" --yes --only files; }
pids() { for n in 1 2 3 8; do ssh 10.0.0.$n 'cat /run/consigner*.pid'; done; }
files() { find cluster machines/10.*/etc -type f -exec sha256sum {} + | sort; }
has_certificate() { cmp "cluster/node$1/tls/node$1-api.pem" "machines/10.0.0.$1/etc/consigner/tls/node$1-api.pem"; }
set_settings() { echo "$1" >cluster/shared.yaml && consigner init update --dir cluster; }

consigner init --to cluster --network hoodi --host 10.0.0.1,10.0.0.2,10.0.0.3 --client validator=10.0.0.8 \
    --fee-recipient any --no-doppelganger-protection
cp -a cluster early
ends 1 "add --package" apply
ends 2 "--package script" apply --package script
files >before
apply --package consigner_*.deb --dry-run --json >planned.json
ends 2 "give --yes" consigner apply --dir=cluster --package consigner_*.deb
files | cmp - before
apply --package consigner_*.deb
consigner keys import --dir cluster --from validator_keys --password-file password.txt
pids >first-pids
apply --package consigner_*.deb --json >idle.json

# One host misses a renewal.
consigner init renew --dir cluster
mv machines/10.0.0.1.pid unreachable
ends 3 "node 1 on 10.0.0.1 is left as it is" apply
has_certificate 3
ends 3 "10.0.0.1" hand_out cluster
mv unreachable machines/10.0.0.1.pid
files >before
ends 1 "of another copy" consigner apply --dir early --yes --only settings --restart
ends 1 "outdated" ssh 10.0.0.2 sh "$PWD/early/node2/install.sh" --update
ends 1 "outdated" ssh 10.0.0.8 sh "$PWD/early/clients/validator/install.sh" --update
files | cmp - before

# Hosts of 0.4.0 have no revisions, so only the dates show that a copy is outdated.
rm cluster/{revisions,formation,formed} machines/*/etc/consigner*/revisions
ends 1 "has a newer tls/node2-api.pem" consigner apply --dir early --yes
apply
has_certificate 1
pids | cmp - first-pids

# The node refuses the first setting, and the others shut out the administrator or the sidecar.
echo 'log.format: json' >cluster/shared.yaml
ends 2 "init update" apply
set_settings 'api.tls.crl: [/missing.pem]'
ends 1 "was not restarted" apply
pids | cmp - first-pids
set_settings 'api.ip-allowlist: [10.0.0.8]'
ends 1 "former settings" apply --wait 10s
[ "$(pids | grep -cFxf first-pids)" = 3 ]
set_settings 'api.ip-allowlist: [10.0.0.9]'
ends 1 "no longer serves the sidecar" apply
for n in 1 2 3; do cmp early/node$n/consigner.yaml machines/10.0.0.$n/etc/consigner/consigner.yaml; done

# A second administrator comes while the first restarts the nodes.
set_settings 'log.format: json'
cp -a cluster second
: >progress
consigner apply --dir=cluster --yes >shown 2>progress &
until grep -q '\[1/' progress; do kill -0 $!; sleep 0.1; done
kill -STOP $!
ends 1 "is at work on 10.0.0.1" consigner apply --dir second --yes
kill -CONT $!
wait $!
grep -qF 'log.format: (not set) -> json' shown

# Neither a damaged key nor a restore that has not begun reaches the sidecar.
files >before
consigner init restore --dir cluster --to restored --host 10.0.0.4
ends 3 "is not on 10.0.0.4" hand_out restored
cp -a cluster damaged
cp damaged/admin/key.pem damaged/clients/validator/
ends 1 "is not the certificate of" hand_out damaged
files | cmp - before

# The newest copy is lost, and is found again.
consigner init renew --dir second
hand_out second
ends 1 "--overwrite" apply
apply --overwrite
has_certificate 2
ends 1 "is outdated" hand_out second

ends 0 "may stop now" consigner cluster status --dir cluster --may-stop 10.0.0.2 --wait 2min
ssh 10.0.0.1 systemctl disable --now consigner
ends 3 "must not stop" consigner cluster status --dir cluster --may-stop 10.0.0.2
ends 0 "may stop now" consigner cluster status --dir cluster --may-stop 10.0.0.1 --wait 2min
ends 2 "node 1 on 10.0.0.1" consigner cluster status --dir cluster --may-stop 10.0.0.7
ends 3 "is stopped" apply --restart

# What a power cut has left of the files that 0.4.0 installed.
find machines/10.0.0.1/etc/consigner -type f -exec truncate -s 0 {} +
ssh 10.0.0.1 'systemctl enable --now consigner; while systemctl is-active consigner; do sleep 0.1; done'
apply
sign >signed.json
if grep -F -e 'PRIVATE KEY' -e "$(cat cluster/sealing.key)" ssh-commands; then exit 1; fi

for n in 1 2 3; do ssh 10.0.0.$n 'systemctl disable --now consigner && rm -r /etc/consigner /var/lib/consigner/*'; done
ends 1 "init restore" apply --form
ends 1 "--form" consigner apply --dir early --yes --skip 10.0.0.8,localhost
