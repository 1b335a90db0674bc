#!/bin/sh
# Lets the nodes of `consigner init node` join, each in the place of the node that it replaces, and tells the clients.
# It says what it will do, stops at the first failure, and may be repeated. `consigner init` overwrites it.
#
#   --package FILE                   the Debian package, for a host without Consigner
#   --yes                            do not ask
# With threshold keys:
#   --from DIR --password-file FILE  all keystores; any other flag of `consigner keys repair` works too
#   --allow-too-few-holders          as for `consigner cluster replace`
#
# Exit codes: 0 done, 1 stopped, 2 usage.

# shellcheck disable=SC2154 # hosts.sh sets them.
set -eu
dir=$(dirname "$0")
# shellcheck source=cli/src/init/scripts/common.sh
. "$dir/scripts/common.sh"

replace_flag=
own_option() { [ "$1" = --allow-too-few-holders ] && replace_flag=$1; }

# Sets `leaving` to the member whose place the selected node takes, and `abandoned` to the learners of earlier attempts.
find_leaving() {
    leaving='' abandoned=''
    for former in $replaces; do
        [ -n "$(role_of "$former")" ] || continue
        if [ -z "$leaving" ] && [ "$(role_of "$former")" != learner ]; then
            leaving=$former
        else
            abandoned="$abandoned $former"
        fi
    done
}

# Only a node that is replaced may be stopped, and only if the others can do without it.
check_host_is_free() {
    check_host "To use another host, run \`consigner init node --dir $dir HOST --replaces $id\`."
    [ "$installed" != "$cluster $id" ] || return 0
    if [ "$installed" != none ] && { [ "${installed% *}" != "$cluster" ] || ! is_in "${installed#* }" "$replaces"; }; then
        fail "$host has node ${installed#* } of cluster ${installed% *}, which node $id does not replace. If that node is" \
            "no longer needed, stop it and move /etc/consigner away."
    fi

    is_running || return 0
    if say "$members" | grep -q "^$leaving .* yes$"; then
        admin cluster status >/dev/null && return
    elif ! say "$members" | grep -v "^$leaving " | grep -qv ' yes$'; then
        return
    fi
    fail "A node runs on $host, and the cluster may need it: see \`consigner cluster status --dir $dir\`. Bring back the" \
        "other nodes first, or $(how_to_cancel). Only if that node is of no use, stop it yourself."
}

how_to_cancel() { say "take this change back with \`consigner init update --dir $dir --cancel $id\`"; }

# A repair needs every listed holder, so it cannot run between two replacements.
check_holder_is_spare() {
    if ! $has_shares || [ -n "$replace_flag" ] || ! say "$members" | grep -q "^$leaving .* yes$"; then return; fi
    say "$members" | grep -v "^$id " | grep -qv ' yes$' || return 0
    fail "The shares of node $leaving may be needed while another node is not ready. Bring that one back, or" \
        "$(how_to_cancel), and replace that one first."
}

# Prints the members whose folders admit the selected node's address, while their hosts do not yet.
members_without_address() (
    entry=$allowlist_entry
    [ -n "$entry" ] || exit 0
    for member in $nodes; do
        case $(role_of "$member") in "" | silent) continue ;; esac
        grep -qwF "$entry" "$dir/node$member/consigner.yaml" || continue
        select_node "$member"
        on "$host" grep -qwF "$entry" /etc/consigner/consigner.yaml || say "$member"
    done
)

# The nodes read their allowlists only when they start.
extend_allowlists() {
    joining=$id
    for id in $(members_without_address); do
        select_node "$id"
        step "Restarting node $id, so that it admits node $joining" \
            "The restart would stop all signing for some seconds. To accept that, run
  scp -r $dir/node$id root@$host: && ssh root@$host sh node$id/install.sh --update"
        admin cluster status --wait 20s
        remedy="See \`journalctl -u consigner\` on $host."
        send "$host" "$dir/node$id" "$work/node$id"
        on "$host" sh "$work/node$id/install.sh" --update
        admin cluster status --wait 2m >/dev/null
    done
    id=$joining
    select_node "$id"
}

describe_node() {
    check_holder_is_spare
    if [ -z "$(role_of "$id")" ]; then
        check_host_is_free
        [ -z "$(members_without_address)" ] || say "* Restart the other nodes one by one, so that they admit $allowlist_entry."
        case $installed in
        none | "$cluster $id") ;;
        *) say "* Stop node ${installed#* } on $host for good, and move its files to ${old_files%/*}." ;;
        esac
    fi
    say "* Let node $id on $host join${leaving:+ in the place of node $leaving}."
}

prepare_host() {
    install_package
    make_token
    step "Clearing $host" "See the reason above, and check that /var/lib has space there."
    await_leader 20
    check_host_is_free
    [ "$installed" = "$cluster $id" ] || task set-aside
    start_node
}

parse_options "$@"

step "Asking the cluster" "Most nodes must run. If they are lost, use \`consigner init restore\`."
await_leader 20
say "$status" | grep -q "$cluster" || fail "Another cluster runs on these hosts. Use its directory, such as that of the restore."

step "This script will:" "Nothing was changed."
new_nodes=
for id in $nodes; do
    select_node "$id"
    find_leaving
    case $(role_of "$id"):$leaving in :* | learner:* | *:?*) ;; *) continue ;; esac
    describe_node
    new_nodes="$new_nodes $id"
done
if $has_shares; then
    say "* Repair the keys. Each validator that needs new shares misses about an epoch."
    say "  If you have run keys in another signer meanwhile, first stop it and wait two epochs, or delete those keys here."
fi
say "* Tell the clients of the nodes."
confirm

learners=''
for id in $new_nodes; do
    select_node "$id"
    find_leaving
    for former in $abandoned; do
        step "Removing node $former, which has not finished joining" "See the reason above."
        admin cluster remove --id "$former" ${replace_flag:+"$replace_flag"}
    done
    if [ -z "$(role_of "$id")" ]; then
        extend_allowlists
        prepare_host
    fi
    if [ -n "$leaving" ]; then
        admit replace --id "$leaving" --with "$id" ${replace_flag:+"$replace_flag"}
    else
        admit add --id "$id" --no-promote
        learners=${learners:+$learners,}$id
    fi
done
promote "$learners"
tell_clients
repair_keys ""
check_cluster

# A restore looks for the nodes whose folders lack this mark.
replaced=
for id in $nodes; do
    select_node "$id"
    for former in $replaces; do
        if [ -d "$dir/node$former" ] && [ ! -e "$dir/node$former/no-member" ]; then
            : >"$dir/node$former/no-member"
            replaced="${replaced:+$replaced,}node$former"
        fi
    done
done

say "* Discard older snapshots of all hosts."
if [ -n "$replaced" ]; then
    say "* Stop $replaced and erase its disk, or /var/lib/consigner-old on a host that is used again. If you cannot,"
    say "  revoke its access to KMS or Vault, and run \`consigner init update --dir $dir --revoke $replaced\`."
fi
