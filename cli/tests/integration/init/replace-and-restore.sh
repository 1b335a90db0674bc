# shellcheck shell=bash disable=SC2154
# Runs in machines.sh, after the installation. scripts.rs sets has_shares, runner and the function sign.

new_node() { consigner init node --dir cluster "$@" | sed -n 's/^Wrote cluster.node\([0-9]*\).*/\1/p'; }

join=(consigner apply --dir=cluster --user root --only joins)
flags=(--package consigner_*.deb)
if $has_shares; then
    flags+=(--from validator_keys --password-file=password.txt)
fi

# The backup has a key that is deleted later, as only the old disks know. That another moves, only the operator knows.
consigner keys generate --count 2 --kdf pbkdf2 --network hoodi --out leaving --password-file password.txt \
    --mnemonic-out words
read -r leaving moving < <(consigner keys import --dir cluster --from leaving --password-file password.txt |
    grep -oE '0x[0-9a-f]{96}' | sort -u | xargs)
for file in leaving/keystore*; do cp "$file" "validator_keys/keystore-leaving-${file##*/}"; done
backup="it's a \$backup"
consigner cluster backup --dir cluster --to "$backup" --passphrase-file password.txt
consigner keys delete --dir cluster "$leaving" --slashing-protection-out history.json

# The operator names a node that runs, instead of the lost one.
ssh root@10.0.0.1 systemctl disable --now consigner
new=$(new_node 10.0.0.2 --replaces 2)
ends 1 "--cancel $new" "${join[@]}" --yes "${flags[@]}"
consigner init update --dir cluster --cancel "$new"

# The first choice of a host fails, so the second replaces a node that has never joined.
new=$(new_node 10.0.0.7 --replaces 1)
ends 1 "--replaces $new" "${join[@]}" --yes "${flags[@]}"
consigner init node --dir cluster 10.0.0.1 --replaces "$new"
ends 2 "give --yes" "${join[@]}" "${flags[@]}"
ends 2 "--typo" "${join[@]}" --yes "${flags[@]}" --typo
$runner "${join[@]}" --yes "${flags[@]}"
sign >replaced.json

# Node 3 is still a member, because its successor never joins.
new_node 10.0.0.5 --replaces 3
consigner init restore --dir cluster --to restored
restore=(consigner restore --dir restored "${flags[@]}" --backup "$backup" --passphrase-file)
ends 1 "Nothing was changed" "${restore[@]}" words --yes
ends 1 "--replace-running-cluster" "${restore[@]}" password.txt --yes
ends 2 "give --yes" "${restore[@]}" password.txt --replace-running-cluster
mv machines/10.0.0.3.pid unreachable
ends 1 "--switched-off 10.0.0.3" "${restore[@]}" password.txt --yes
mv unreachable machines/10.0.0.3.pid
mv machines/10.0.0.3/etc/consigner/consigner.yaml elsewhere
ends 0 "the disk of node 3 on 10.0.0.3" "${restore[@]}" password.txt --dry-run
mv elsewhere machines/10.0.0.3/etc/consigner/consigner.yaml
consigner cluster status --dir cluster --wait 2min

ends 1 "Nothing was changed" "${restore[@]}" password.txt --yes --interchange script
ends 1 "is not switched off" "${restore[@]}" password.txt --yes --switched-off 10.0.0.3
ends 0 "still has a quorum" "${restore[@]}" password.txt --dry-run

# All nodes join, but no beacon node answers. That restore is taken back.
ends 1 "cluster resume" "${restore[@]}" password.txt --yes --replace-running-cluster --beacon-url http://127.0.0.1:1
$runner consigner restore --dir restored --user root --yes --go-back
consigner cluster status --dir cluster --wait 2min
ssh root@10.0.0.5 '! systemctl is-active consigner'

# The next one stops when the old disks have been moved. A second administrator finds that.
ends 1 "configures no database" "${restore[@]}" password.txt --yes --replace-running-cluster --archive \
    --deleted "$moving"
ends 1 "which you have deleted" consigner restore --dir restored --user root --yes --go-back
consigner init restore --dir cluster --to rival --host 10.0.0.3,10.0.0.4,10.0.0.5
ends 1 "--former-cluster" consigner restore --dir rival --user root --yes "${flags[@]}"

# A restore that is started again still finds the old disks, and knows what it was told.
mv restored abandoned
consigner init restore --dir abandoned --to restored
ends 0 "the archive" "${restore[@]}" password.txt --dry-run

rm ssh-commands
$runner "${restore[@]}" password.txt --yes --user ops --forget archive
if grep -e '-- root@' ssh-commands; then exit 1; fi
ssh root@10.0.0.3 '! systemctl is-active consigner'
ssh root@10.0.0.2 test ! -e /run/consigner-restore -a ! -e /var/lib/consigner-setup
ends 1 "consigner keys delete" "${restore[@]}" password.txt --yes --deleted "$PUBKEY"
ends 1 "has been resumed" consigner restore --dir restored --user root --yes --go-back
ends 1 "Another cluster runs" "${join[@]}" --yes "${flags[@]}"
sign >restored.json
ssh root@10.0.0.8 curl -fsS http://127.0.0.1:9900/api/v1/eth2/publicKeys >keys.json
