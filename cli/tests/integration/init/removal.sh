# shellcheck shell=bash
# Runs in machines.sh, and secrets.rs sets the function sign.

apply() { consigner apply --dir=cluster --yes --package consigner_*.deb "$@"; }

# secrets FOLDER
secrets() {
    grep -rlF -e 'PRIVATE KEY' -e "$(cat cluster/sealing.key)" -e "a token" "$@"
    find "$@" -type f \( -name 'keyholder-*' -o -name '*.wal' -o -path '*/snapshots/*' \)
}
has_secrets() { [ -n "$(secrets "$@")" ]; }

consigner init --to cluster --network hoodi --threshold --host 10.0.0.1,10.0.0.2,10.0.0.3,10.0.0.4,10.0.0.5 \
    --client validator=10.0.0.8 --fee-recipient any --no-doppelganger-protection
apply
consigner keys import --dir cluster --from validator_keys --password-file password.txt
mv validator_keys safe

# A host gets a new node. The former one's secrets go, and the host's own stay.
test -s machines/10.0.0.2/lib/consigner/keyholder-watermarks
consigner init node --dir cluster 10.0.0.2 --replaces 2
apply
test -d machines/10.0.0.2/lib/consigner-old
if has_secrets machines/10.0.0.2/lib/consigner-old; then exit 1; fi
has_secrets machines/10.0.0.2/etc

# A host that does not answer is named, and is erased once it does.
host=machines/10.0.0.5
echo "VAULT_TOKEN=a token" >$host/etc/consigner/environment
echo "the only copy" >$host/etc/consigner/sealing.key.old
consigner init update --dir cluster --remove 5
mv $host.pid unreachable
ends 0 "may still have its secrets on 10.0.0.5" apply
mv unreachable $host.pid
has_secrets $host
rm cluster/node5/no-member
ends 0 "sealing.key.old" apply
if has_secrets $host; then exit 1; fi
grep -q "the only copy" $host/lib/consigner-old/*/config/sealing.key.old
test -n "$(ls $host/lib/consigner-old/*/data/audit)"
ssh 10.0.0.5 '! systemctl is-active consigner'
sign >signed.json

# A holder refuses all orders, so the repair for a new host fails. The next run must not pass without it.
ssh 10.0.0.1 CONSIGNER_KEYS_THRESHOLD_ADMINS=nobody systemctl restart consigner
consigner cluster status --dir cluster --wait 2min
consigner init node --dir cluster 10.0.0.5
ends 1 "keys repair" apply
ends 3 "not all holders have confirmed their shares" apply
ssh 10.0.0.1 systemctl restart consigner
ends 0 "shares" apply
sign >signed.json
