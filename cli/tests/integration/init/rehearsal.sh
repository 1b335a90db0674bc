# shellcheck shell=bash
# Runs in machines.sh, after the installation. The functions open_keys and plan are blocks of the runbook.

production() {
    for n in 1 2 3 8; do ssh 10.0.0.$n 'cat /run/consigner*.pid; find /etc/consigner* -type f -exec sha256sum {} +'; done
    find cluster -type f -exec sha256sum {} +
}

mkdir safe
consigner cluster backup --dir cluster --to safe/backup.consigner --passphrase-file cluster/backup.pass
cp -a cluster safe/
production >before

# Opening the keys needs no network, and no step changes a file.
find safe -type f -exec sha256sum {} + >safe.before
offline=(env -C safe unshare --net bash -ec open_keys)
ends 0 "opens them" "${offline[@]}"
grep -q "1 sealed" said
ends 0 "the disk of node 3" env -C safe bash -ec plan
find safe -type f -exec sha256sum {} + | cmp - safe.before

consigner init --to other --network hoodi --host 10.0.0.5 --fee-recipient any --no-doppelganger-protection
cp other/sealing.key safe/cluster/node1/
ends 1 "cannot be decrypted with this master key" "${offline[@]}"

# The restore's two commands, with a spare host. The nodes' API is out of sight.
consigner init restore --dir cluster --to rehearsal --host 10.0.0.4
restore=(consigner restore --dir rehearsal --package consigner_*.deb --backup safe/backup.consigner
    --passphrase-file cluster/backup.pass)
for n in 1 2 3; do ip route add unreachable 10.0.0.$n; done
ends 0 --replace-running-cluster "${restore[@]}" --dry-run
ends 1 --replace-running-cluster "${restore[@]}" --yes
ends 1 --replace-running-cluster "${restore[@]}" --yes --ignore-disk 10.0.0.1,10.0.0.2,10.0.0.3
production | cmp - before
