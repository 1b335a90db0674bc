//! The manual's ways from a stand-in to an ordinary cluster, on machines.

use super::machines::Machines;
use consigner_testkit::capacity::wait_for_room;
use consigner_testkit::manual::block;

/// A stand-in with one key on the administrator's machine, and a `docker` that reaches it.
const STAND_IN: &str = r#"
variables="CONSIGNER_STAND_IN=true CONSIGNER_STAND_IN_DIR=$PWD/volume CONSIGNER_STAND_IN_HOST=10.0.0.9"
variables+=" CONSIGNER_CLUSTER_DOPPELGANGER_PROTECTION=false"
inside() { env -C volume $variables "$@"; }
docker() {
    case $2 in
    cp) cp -a "volume/${3#*:/var/lib/consigner/}" "$4" ;;
    exec) inside "${@:4}" ;;
    esac
}
remove_container() { kill $container; wait $container; rm -r volume; }

env $variables consigner eth2 --network=hoodi 2>stand-in.log &
container=$!
until inside consigner health &>/dev/null; do kill -0 $container; sleep 0.2; done
inside consigner keys import --from ../validator_keys --password-file ../password.txt
"#;

/// The stand-in refuses to grow, so its node does that as an ordinary one.
const GROW: &str = r#"
kill $container; wait $container
mv volume/cluster/source-keys.json .
consigner run --config volume/cluster/node1/consigner.yaml 2>>stand-in.log &
container=$!
inside consigner cluster status --wait 2m
for host in 10.0.0.2 10.0.0.3; do
    ssh $host apt-get install -y $PWD/consigner_*.deb
    inside consigner init node --dir cluster $host >steps
    inside sh -ec "$(grep -E "^  (consigner cluster|scp .* cluster/node|ssh .* root@$host)" steps)"
done
mv source-keys.json volume/cluster
"#;

#[test]
#[ignore = "needs root"]
fn a_grown_stand_in_becomes_a_cluster_that_needs_no_volume() {
    wait_for_room();
    let steps = [
        STAND_IN,
        GROW,
        block("stand-in: copy"),
        "remove_container",
        block("stand-in: replace"),
        "ends 0 node4 consigner cluster status --dir cluster --wait 2m",
        "ends 0 $PUBKEY consigner keys list --dir cluster",
    ];
    Machines::new().run(&steps.join("\n"));
}

#[test]
#[ignore = "needs root"]
fn the_backup_of_a_stand_in_is_restored_on_a_host() {
    wait_for_room();
    let steps = [
        STAND_IN,
        block("stand-in: backup"),
        "remove_container",
        "consigner init restore --dir cluster --to restored --host 10.0.0.1 --no-doppelganger-protection",
        "restore() { consigner restore --yes --dir restored --backup $BACKUP --switched-off 10.0.0.9 \
         --passphrase-file cluster/sealing.key --package consigner_*.deb; }",
        // Without the protection, the operator vouches for the lost container.
        "ends 1 'cluster resume' restore",
        "consigner cluster resume --dir restored --at-epoch now",
        "restore",
        "ends 0 $PUBKEY consigner keys list --dir restored",
    ];
    Machines::new().run(&steps.join("\n"));
}
