# shellcheck shell=bash disable=SC2029,SC2119,SC2120
# Runs in machines.sh, and secrets.rs sets the function sign.

apply() { consigner apply --dir=cluster --yes --package consigner_*.deb "$@"; }
is_idle() { ends 0 '"changed": false' apply --json; }
add_tpm() { mkdir "machines/10.0.0.$1/tpm" && echo "first firmware" >"machines/10.0.0.$1/tpm/firmware"; }
clear_tpm() { rm "machines/10.0.0.$1"/tpm/tpm2-*; }
reboot() { ssh "10.0.0.$1" systemctl restart consigner; }
all_serve() { consigner cluster status --dir "${1:-cluster}" --wait 2min; }
check() { ssh "10.0.0.$1" consigner config check --config /etc/consigner/consigner.yaml; }

plain_keys() { grep -rlFf <(grep -hs . cluster/sealing.key cluster/shared/master-*.key) "machines/10.0.0.$1"; }
are_sealed() { for n; do if plain_keys "$n"; then exit 1; fi; done; }

# Host 3 has no TPM at first, and so has the files that 0.5.0 installs.
add_tpm 1
add_tpm 2
consigner init --to cluster --network hoodi --host 10.0.0.1,10.0.0.2,10.0.0.3 --client validator=10.0.0.8 \
    --fee-recipient any --no-doppelganger-protection
apply
consigner keys import --dir cluster --from validator_keys --password-file password.txt
consigner cluster backup --dir cluster --to backup --passphrase-file password.txt
are_sealed 1 2
plain_keys 3
is_idle

# Every copy goes, but a key that the directory lacks stays.
add_tpm 3
etc=machines/10.0.0.3/etc
install -D cluster/sealing.key $etc/consigner/sealing.key.old
install -D cluster/sealing.key $etc/consigner-keyholder/sealing.key
install -D cluster/sealing.key machines/10.0.0.3/lib/consigner-old/former/config/sealing.key
sed 's/^  id: 3 /  id: 9 /' cluster/node3/consigner.yaml >machines/10.0.0.3/lib/consigner-old/former/config/consigner.yaml
install -D /dev/stdin $etc/consigner/shared/master-9.key <<<"another key"
echo Environment=MINE=1 >>$etc/systemd/system/consigner.service.d/credentials.conf

# The unit cannot open what root can, so the plain key stays.
touch machines/10.0.0.3/tpm/not-for-units
ends 1 "former settings again" apply
cmp cluster/sealing.key $etc/consigner/sealing.key
cmp cluster/sealing.key $etc/consigner-keyholder/sealing.key
rm machines/10.0.0.3/tpm/not-for-units
ends 0 "master-9.key on 10.0.0.3 may be a master key" apply
are_sealed 3
grep -q MINE $etc/systemd/system/consigner.service.d/credentials.conf
grep -q LoadCredentialEncrypted $etc/systemd/system/consigner-keyholder.service.d/sealed-key.conf
rm $etc/consigner/shared/master-9.key

# Root's commands open the key, with or without the node. On another machine, the same files open nothing.
verify="consigner cluster backup verify $PWD/backup --passphrase-file $PWD/password.txt --config /etc/consigner/consigner.yaml"
ssh 10.0.0.1 "systemctl disable --now consigner && $verify"
check 1
ssh 10.0.0.1 'consigner doctor --config /etc/consigner/consigner.yaml --json || true' >doctor.json
grep -q "sealed with this host's TPM" doctor.json
add_tpm 5
cp -aL machines/10.0.0.1/etc/{consigner,passwd,group} machines/10.0.0.5/etc/
cp -aL machines/10.0.0.1/lib machines/10.0.0.5/
ends 1 "sealed with a TPM" ssh 10.0.0.5 "$verify || exit 1"

# New firmware locks out a key with systemd's default, but not the node.
ssh 10.0.0.1 'echo key | systemd-creds encrypt --with-key=tpm2 - default && systemd-creds decrypt default'
echo "second firmware" >machines/10.0.0.1/tpm/firmware
if ssh 10.0.0.1 systemd-creds decrypt default; then exit 1; fi
reboot 1
all_serve
is_idle

# A changed master key.
consigner init update --dir cluster --new-master-key
apply
consigner keys rewrap --dir cluster
consigner init update --dir cluster --drop-old-master-keys
apply
ssh 10.0.0.2 sh "$PWD/cluster/node2/install.sh" --update
are_sealed 1 2 3
all_serve

# All TPMs are cleared, and two nodes have failed to start since.
for n in 1 2 3; do clear_tpm $n; done
if reboot 1 || reboot 2; then exit 1; fi
apply
are_sealed 1 2 3
check 3
is_idle

# A TPM that fails gets no plain key until the operator asks for it.
mv machines/10.0.0.2/tpm broken
ends 3 "no-tpm" apply --restart
are_sealed 2
touch machines/10.0.0.2/etc/consigner/no-tpm
apply
reboot 2
all_serve
mv broken machines/10.0.0.2/tpm
rm machines/10.0.0.2/etc/consigner/no-tpm

# An upgrade.
sed -i s/0.1.0/0.2.0/ package/DEBIAN/control
dpkg-deb --build package consigner_*.deb
apply
are_sealed 1 2 3
sign >upgraded.json

# A new host joins, and the old one keeps no key, sealed or not.
add_tpm 4
consigner init node --dir cluster 10.0.0.4 --replaces 3
apply
are_sealed 3 4
test -z "$(find machines/10.0.0.3/{etc,lib} -name '*.tpm')"

# A restore, of which the first is taken back. One TPM was cleared before.
consigner cluster backup --dir cluster --to newer --passphrase-file password.txt
consigner init restore --dir cluster --to restored
restore=(consigner restore --dir restored --yes --replace-running-cluster --backup newer --passphrase-file password.txt)
ends 1 "cluster resume" "${restore[@]}" --beacon-url http://127.0.0.1:1
are_sealed 1 2 4
consigner restore --dir restored --yes --go-back
all_serve
clear_tpm 1
"${restore[@]}"
reboot 1
all_serve restored
are_sealed 1 2 4
sign >restored.json
