# shellcheck shell=sh disable=SC2086
# The steps of restore.rs, each below its name: a development cluster is lost, and restored by hand.

## start
consigner dev --dir old --nodes 3 --base-port "$BASE_PORT" > dev.log 2>&1 & echo $! > dev.pid
timeout 120 sh -c 'until grep -q "^ready" dev.log; do sleep 0.2; done'

## back-up
umask 077
head -c 32 /dev/urandom | od -An -tx1 | tr -d ' \n' > backup.pass
consigner cluster backup --dir old --to backup.consigner --passphrase-file backup.pass
consigner cluster backup verify backup.consigner --passphrase-file backup.pass

## lose
kill -9 "$(cat dev.pid)"
for node in 1 2 3; do
  timeout 60 sh -c "until flock -n old/node$node/data/lock true; do sleep 0.2; done"
done
rm -rf old/node1/data old/node2/data

## configure
mkdir -p new/node1
cp -r old/certs old/sealing.key new/
id=$(head -c 16 /dev/urandom | od -An -tx1 | tr -d ' \n')
sed "s/^  id: \"0x.*/  id: \"0x$id\"/" old/node1/config.yaml > new/node1/config.yaml

## restore
consigner cluster restore --config new/node1/config.yaml \
  --backup backup.consigner --passphrase-file backup.pass --survivor old/node3/data --yes

## run
consigner run --config new/node1/config.yaml > new/node1/log 2>&1 &
timeout 120 sh -c "until consigner cluster status --endpoint https://127.0.0.1:$BASE_PORT \
  --ca new/certs/ca.pem --cert new/certs/admin.pem --key new/certs/admin-key.pem | grep leader; do sleep 0.2; done"

## resume
consigner cluster resume --endpoint "https://127.0.0.1:$BASE_PORT" \
  --ca new/certs/ca.pem --cert new/certs/admin.pem --key new/certs/admin-key.pem --at-epoch now

## grow
admin="--endpoint https://127.0.0.1:$BASE_PORT --ca new/certs/ca.pem --cert new/certs/admin.pem --key new/certs/admin-key.pem"
id=$(sed -n 's/^  id: "0x\(.*\)"/\1/p' new/node1/config.yaml)
for node in 2 3; do
  mkdir -p new/node$node
  sed "s/^  id: \"0x.*/  id: \"0x$id\"\n  join-token-file: join-token/" old/node$node/config.yaml > new/node$node/config.yaml
  consigner cluster join-token $admin --id $node --to new/node$node/join-token
  consigner run --config new/node$node/config.yaml > new/node$node/log 2>&1 &
  timeout 120 sh -c "until test -s new/node$node/pid; do sleep 0.2; done"
  port=$((BASE_PORT + 10 * (node - 1)))
  consigner cluster add $admin --id $node --peer-addr "127.0.0.1:$((port + 1))" --api-url "https://127.0.0.1:$port"
done
