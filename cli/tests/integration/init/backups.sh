# shellcheck shell=bash
# Runs in machines.sh, where /etc and systemd are not the real machine's.

apply() { consigner apply --dir=cluster --yes --package consigner_*.deb "$@"; }
newest() { find /var/lib/consigner-backup -type f | sort | tail -n 1; }
# A backup is named after its second.
next_second() { sleep 1; }
init() {
    consigner init --network hoodi --no-doppelganger-protection \
        --fee-recipient 0x71C7656EC7ab88b098defB751B7401B5f6d8976F "$@"
}

# The default.
init --to cluster --host 10.0.0.1
ends 0 "start the daily timer" apply
systemctl is-active consigner-backup.timer
consigner keys import --dir cluster --from validator_keys --password-file password.txt
next_second
systemctl start consigner-backup
ends 0 "opens them" consigner cluster backup verify "$(newest)" --passphrase-file cluster/backup.pass --key-file cluster/sealing.key
ends 1 403 consigner cluster join-token --profile /etc/consigner-backup/profile.yaml --id 2
ends 0 "Nothing to do" apply
if grep -rF -e "$(cat cluster/backup.pass)" ssh-commands machines/10.*; then exit 1; fi

# A passphrase is never replaced, and a timer that fails is no success.
cp cluster/backup.pass first.pass
echo 'another passphrase for the test' >cluster/backup.pass
ends 3 "differs from" apply
cmp first.pass /etc/consigner-backup/backup.pass
cp first.pass cluster/backup.pass
consigner policy apply --dir cluster --withdraw daily-backup
next_second
ends 1 403 systemctl start consigner-backup
ends 3 "--grant daily-backup=backup" apply

# The timer gets another certificate, and keeps its passphrase.
consigner init update --dir cluster --retire daily-backup
ends 0 "--grant daily-backup-2=backup" consigner init update --dir cluster --daily-backups
consigner policy apply --dir cluster --grant daily-backup-2=backup
ends 0 "start the daily timer" apply
cmp cluster/admins/daily-backup-2/cert.pem /etc/consigner-backup/cert.pem
cmp first.pass /etc/consigner-backup/backup.pass
cmp cluster/node1/retired.json machines/10.0.0.1/etc/consigner/retired.json

# A second cluster leaves the timer to the first.
init --to second --host 10.0.0.2
ends 3 "belongs to another cluster" apply --dir second
ends 0 "Nothing to do" apply --dir second --skip localhost
cmp cluster/admins/daily-backup-2/cert.pem /etc/consigner-backup/cert.pem

# The restored cluster has the timer, and not the retired certificate of an older backup.
cp "$(find /var/lib/consigner-backup -type f | sort | sed -n 2p)" backup.consigner
ssh 10.0.0.1 'systemctl disable --now consigner && rm -r /var/lib/consigner/*'
consigner init restore --dir cluster --to restored
consigner restore --dir restored --backup backup.consigner --passphrase-file restored/backup.pass
ends 1 403 consigner cluster backup --profile cluster/admins/daily-backup/profile.yaml --to stolen \
    --passphrase-file first.pass
consigner policy apply --dir restored --grant daily-backup-2=backup
systemctl start consigner-backup

# Declined.
rm -r /etc/consigner-backup
init --to third --host 10.0.0.3 --no-backups
apply --dir third
test ! -e /etc/consigner-backup
