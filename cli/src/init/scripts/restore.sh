#!/bin/sh
# Stops the old cluster for good, and starts this directory's cluster from a backup and the old nodes' disks.
# It says what it will do, stops at the first failure, and may be repeated. `consigner init` overwrites it.
#
#   --backup FILE --passphrase-file FILE  your newest backup; without it, only the old disks are read
#   --deleted PUBKEY,..                   keys that may sign elsewhere by now
#   --policy FILE                         replaces the restored policy
#   --interchange FILE|DIR                what was signed elsewhere meanwhile
#   --archive                             also read the Postgres archive
#   --allow-future                        as for `consigner cluster restore`
#   --ignore-disk HOST                    read nothing from this host, if it is damaged or was broken into
#   --switched-off HOST                   confirms that the node on this former host never runs again
#   --package FILE                        the Debian package, for a host without Consigner
#   --user USER                           log in as this user, whose sudo needs no password, instead of root
#   --yes                                 do not ask; confirms that no other signer has the keys
# With threshold keys:
#   --from DIR --password-file FILE       all keystores; any other flag of `consigner keys repair` works too
#
# Exit codes: 0 done, 1 stopped, 2 usage.

# shellcheck disable=SC2154 # hosts.sh sets them.
set -eu
dir=$(dirname "$0")
# shellcheck source=cli/src/init/scripts/common.sh
. "$dir/scripts/common.sh"

first=${nodes%% *}
# The options with which the first node was restored, and the mark of a run that came to its end.
restored_with=$dir/restored-with
finished=$dir/restore-finished
start_again="To start again, run \`consigner init restore --dir $dir --to NEW\`."
if_restored_before="If that comes from an earlier restore, run \`consigner init restore\` on that restore's directory."
backup='' passphrase='' files='' flags='' ignored='' switched_off=''

node_hosts=$(for id in $nodes; do select_node "$id" && printf '%s ' "$host"; done)

# need_host HOSTS OPTION VALUE
need_host() { is_in "${3:-?}" "$1" || usage_error "$2 takes one of these hosts: ${1:-none}"; }

own_option() {
    taken=2
    case $1 in
    --backup) need_file "$@" && backup=$2 files=$files$(quote "$1" "$2") ;;
    --passphrase-file) need_file "$@" && passphrase=$2 files=$files$(quote "$1" "$2") ;;
    --policy | --interchange) need_file "$@" && files=$files$(quote "$1" "$2") ;;
    --deleted) need_value "$@" && flags=$flags$(quote "$1" "$2") ;;
    --ignore-disk) need_host "$node_hosts$former_hosts" "$@" && ignored="$ignored $2" ;;
    --switched-off) need_host "$former_hosts" "$@" && switched_off="$switched_off $2" ;;
    --archive) flags=$flags$(quote "$1" "node$first/consigner.yaml") taken=1 ;;
    --allow-future) flags=$flags$(quote "$1") taken=1 ;;
    # The script passes this on anyway.
    --old-holders-stopped) taken=1 ;;
    *) taken=1 && return 1 ;;
    esac
}

# for_each_host FUNCTION: calls it with each node selected, and then with each former host as node 0.
for_each_host() {
    for id in $nodes; do
        select_node "$id"
        "$1"
    done
    id=0
    for host in $former_hosts; do
        is_in "$host" "$switched_off" || "$1"
    done
}

# A node in a container, or one that was started by hand, is not found.
find_former_node() {
    installed=$(task installed-node) || return
    if [ "$installed" = none ]; then
        on "$host" grep -qsE "$(say "$former_clusters" | tr ' ' '|')" "$old_files/config/consigner.yaml"
    else
        is_in "${installed% *}" "$former_clusters"
    fi
}

survey_host() {
    if [ "$id" = 0 ]; then
        find_former_node || fail "This script cannot reach or find the old node on $host. Make sure that it never runs" \
            "again, also in a container. Revoke its access to KMS or Vault, and add --switched-off $host."
    else
        check_host "If it is lost, run \`consigner init restore --dir $dir --to NEW --host HOST,..\`, and the script in NEW."
    fi

    case $installed in
    "$cluster $id") started="$started $host" && return ;;
    "$cluster "*) fail "$host has another node of the new cluster. To replace that one, run $dir/join.sh." ;;
    esac
    if [ "$installed" != none ] && ! is_in "${installed% *}" "$former_clusters" && is_running; then
        fail "$host runs a node of cluster ${installed% *}. $if_restored_before Otherwise stop it."
    fi
    to_stop="$to_stop $host"

    if is_in "$host" "$ignored"; then return; fi
    owner=$(task cluster-of-disk)
    [ -z "$owner" ] || is_in "$owner" "unknown $former_clusters" ||
        fail "$host has data of cluster $owner. $if_restored_before Otherwise add --ignore-disk $host."
    all_disks="$all_disks${owner:+ $owner=$host}"
}

# Sets `disks` to those of the newest cluster that has any, which is `owner`. It has what it was restored from.
choose_disks() {
    for owner in $former_clusters; do
        case $all_disks in *" $owner="*) break ;; esac
    done
    for disk in $all_disks; do
        if is_in "${disk%=*}" "unknown $owner"; then disks="$disks ${disk#*=}"; fi
    done
}

# Fails before anything is stopped, as far as that can be known.
check_sources() {
    [ -z "$started" ] || fail "The new cluster has nodes on$started, but its first one is gone. $start_again"
    ! $joins || fail "The first node has been replaced in this directory. $start_again"
    [ -n "$backup$disks" ] || fail "No host has an old node's data: add --backup FILE --passphrase-file FILE."
    remedy="Nothing was changed. Check the options, the backup and its passphrase."
    eval "consigner cluster restore $flags --help" >/dev/null
    [ -n "$backup" ] || return 0
    summary=$(consigner cluster backup verify "$backup" --passphrase-file "$passphrase")
    [ -z "$disks" ] || say "$summary" | grep -q "$owner" || fail "The backup is not of cluster $owner, whose disks are" \
        "on$disks. If that cluster was restored from this very backup, leave out the backup and its passphrase." \
        "Otherwise each may lack the other's deletions. Then name every deleted key with --deleted, and leave out either" \
        "the backup or, with --ignore-disk, the disks."
}

# A key that is added to --deleted too late must not look as if it were left out.
check_same_options() {
    [ -e "$restored_with" ] || fail "Another copy of this directory has restored the cluster, so use that one. $start_again"
    [ "$(cat "$restored_with")" = "$options" ] || fail "The first node is already restored, and these options cannot change:
  $(cat "$restored_with")
Run \`consigner keys delete\` now for each key that may sign elsewhere. $start_again"
}

describe() {
    step "This script will:" "Nothing was changed."
    [ -z "$to_stop" ] || say "* Stop the old nodes on$to_stop for good, and move their files to /var/lib/consigner-old."
    if ! $is_restored; then
        say "* Restore node $first on $first_host. Backup: ${backup:-none}. Old disks:${disks:- none}."
        say "  The newest source's policy comes back, with everybody that it admits, unless you give --policy."
    fi
    say "* Let the other nodes join, and restart the sidecars."
    if $has_shares; then say "* Give all hosts new shares."; fi
    say
    say "Two signers with the same keys get them slashed. Go on only if"
    say "* no other host can ever run a node of the old cluster, or of an earlier restore;"
    if $is_restored; then
        say "* every other signer with these keys has been stopped for two epochs, or you have run \`consigner keys delete\` for them."
    else
        say "* every other signer with these keys is stopped, or --deleted names them."
    fi
}

stop_old_node() {
    is_in "$host" "$to_stop" || return 0
    [ "$id" = 0 ] || install_package
    step "Stopping the old node on $host" "See the reason above, and check that /var/lib has space there."
    task set-aside
    if is_in "$host" "$ignored"; then task forget-watermarks; fi
}

# The keyholder's files stay behind: no host may have two hosts' shares.
send_disk() {
    is_in "$host" "$disks" || return 0
    unpack "$first_host" "$work/sources/disk-of-$host" \
        on "$host" tar -cf - -C "$old_files/data" --exclude './keyholder*' --exclude ./archive --exclude ./audit .
    sources=$sources$(quote --survivor "sources/disk-of-$host")
}

# send_files OPTION FILE...
send_files() {
    while [ $# != 0 ]; do
        folder=$work/sources
        if [ "$1" = --passphrase-file ]; then folder=/run/consigner-restore; fi
        copy=$folder/$#-$(basename "$2")
        send "$first_host" "$2" "$copy"
        sources=$sources$(quote "$1" "$copy")
        shift 2
    done
}

keep_watermarks() { if $has_shares && ! is_in "$host" "$ignored"; then task keep-watermarks; fi; }

# Until the node is installed, each run restores afresh: the old cluster may have signed since the last one's floor.
restore_first_node() {
    step "Restoring node $first on $first_host" \
        "Nothing signs yet. Do what the message above says. To leave out a disk, add --ignore-disk HOST."
    sources=
    for_each_host send_disk
    eval "send_files $files"
    id=$first
    select_node "$id"
    send "$host" "$dir/node$id" "$work/node$id"
    eval "task restore node$id $sources $flags $yes" <&3
    keep_watermarks
    say "$options" >"$restored_with"
}

parse_options "$@"
[ "${backup:+1}" = "${passphrase:+1}" ] || usage_error "--backup and --passphrase-file go together"
options=$files$flags${ignored:+--ignore-disk$ignored}
if [ -e "$finished" ]; then
    check_same_options
    say "This restore has finished before, so nothing is changed. $start_again"
    admin cluster status || exit 1
    exit
fi

step "Looking at the hosts" "Nothing was changed."
started='' to_stop='' all_disks='' disks=''
for_each_host survey_host
choose_disks
select_node "$first"
first_host=$host
if is_in "$first_host" "$started"; then
    is_restored=true
    check_same_options
else
    is_restored=false
    check_sources
fi
describe
confirm

for_each_host stop_old_node
$is_restored || restore_first_node
id=$first
select_node "$id"
is_running || start_node

step "Waiting for node $first" \
    "See \`journalctl -u consigner\` on $first_host. If the restored policy shuts you out, restore with --policy. $start_again"
await_leader 120

learners=
for id in $nodes; do
    select_node "$id"
    case $(role_of "$id") in
    "")
        make_token
        is_in "$host" "$started" || keep_watermarks
        start_node
        ;;
    learner) ;;
    *) continue ;;
    esac
    admit add --id "$id" --no-promote
    learners=${learners:+$learners,}$id
done
promote "$learners"
tell_clients
repair_keys --old-holders-stopped
check_cluster
: >"$finished"

say "* Compare \`consigner keys list\` with your own list. Keys that came after the backup may be missing."
say "* Restart every sidecar that is not named above."
say "* Take a new backup. If the archive is in Postgres, let it adopt the new cluster (docs/runbooks/postgres.md)."
say "* Delete the old cluster's directory. Once the validators attest, erase /var/lib/consigner-old on each host."
