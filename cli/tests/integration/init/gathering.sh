# shellcheck shell=bash
# Runs in machines.sh, and secrets.rs sets the function sign.

apply() { consigner apply --dir=cluster --yes --package consigner_*.deb "$@"; }
leaves_no_batch() { test -z "$(find "$1" machines -name repair-batch -o -name consigner-batch-keys)"; }

consigner init --to cluster --network hoodi --threshold --host 10.0.0.1,10.0.0.2,10.0.0.3,10.0.0.4 \
    --client validator=10.0.0.8 --fee-recipient any --no-doppelganger-protection
apply
consigner keys import --dir cluster --from validator_keys --password-file password.txt

# A wrong password stops a job before its first step.
echo 'another password' >wrong.txt
mv validator_keys keystores
ends 1 "Correct --from or --password-file" apply --fresh-shares --from keystores --password-file wrong.txt
grep -F 'Nothing was changed' said
consigner init restore --dir cluster --to mistyped
ends 1 "Correct --from or --password-file" consigner restore --dir mistyped --yes --replace-running-cluster \
    --from keystores --password-file wrong.txt
grep -F 'Nothing was changed' said
rm -r keystores mistyped

# The repair is killed between its stop and the new shares, so only its batch has the key. A kill that comes too late is
# tried again.
logs=(machines/10.0.0.{1..4}/lib/consigner.log)
until_all_log() { until [ "$(grep -l "$1" "${logs[@]}" | wc -l)" = 4 ]; do sleep 0.01; done; }
for _ in {1..9}; do
    truncate --size 0 "${logs[@]}"
    consigner apply --dir=cluster --yes --fresh-shares &
    until_all_log share_stop
    kill -KILL $!
    until_all_log 'share_stop.*done'
    grep -q share_accept "${logs[@]}" || break
done
if grep share_accept "${logs[@]}"; then exit 1; fi
cp cluster/repair-batch .
apply
leaves_no_batch cluster

# An earlier copy of the directory still has the file, whose key is gone.
cp repair-batch cluster/
ends 0 "1 imported" apply
leaves_no_batch cluster
sign >repeated.json

# A host is lost. While a second one sends no share, nothing changes.
ssh 10.0.0.4 systemctl disable --now consigner
rm machines/10.0.0.4.pid
consigner init node --dir cluster 10.0.0.5 --replaces 4
file=machines/10.0.0.3/lib/consigner/keyholder-watermarks
mv $file $file.hidden
ends 1 "too few shares" apply
test ! -e machines/10.0.0.5/etc/consigner
mv $file.hidden $file
ends 0 "1 imported" apply
if grep '^imported' said; then exit 1; fi
leaves_no_batch cluster
sign >replaced.json

# A sound node is replaced on its own host, and has the share that another host withholds.
consigner init node --dir cluster 10.0.0.2 --replaces 2
mv $file $file.hidden
apply
mv $file.hidden $file
leaves_no_batch cluster

# The cluster is lost with one more host.
for n in 1 2 3 5; do ssh 10.0.0.$n systemctl disable --now consigner; done
rm -r machines/10.0.0.2/lib/consigner/*
cp repair-batch cluster/
consigner init restore --dir cluster --to restored
ends 0 "the hosts' shares: signs from epoch" consigner restore --dir restored --yes
leaves_no_batch restored
leaves_no_batch cluster
sign >restored.json

# Only the holders know that the key was deleted after the backup.
consigner cluster backup --dir restored --to backup --passphrase-file password.txt
consigner keys delete --dir restored --slashing-protection-out history.json "$PUBKEY"
for n in 1 2 3 5; do ssh 10.0.0.$n systemctl disable --now consigner; done
consigner init restore --dir restored --to again
ends 1 "$PUBKEY: 10.0.0.1, 10.0.0.2" consigner restore --dir again --yes --backup backup --passphrase-file password.txt \
    --ignore-disk 10.0.0.1,10.0.0.2,10.0.0.3,10.0.0.5

# The disks know it too. An old batch does not outlast the restore for the sake of a deleted key.
rm -r again
mv repair-batch restored/
consigner init restore --dir restored --to again
ends 1 "Delete the file" consigner restore --dir again --yes
rm again/repair-batch
consigner restore --dir again --yes
leaves_no_batch restored
