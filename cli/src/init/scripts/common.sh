# shellcheck shell=sh disable=SC2034,SC2154
# The helpers of restore.sh. That sets `dir`, and hosts.sh describes the cluster.
# shellcheck source=/dev/null
. "$dir/scripts/hosts.sh"

work=/var/lib/consigner-setup
old_files=/var/lib/consigner-old/latest
user=root yes='' package='' repair_flags='' remedy=''
# Only the commands that ask the operator get the standard input, because ssh would swallow the answers.
exec 3<&0 </dev/null

say() { printf '%s\n' "$*"; }

usage_error() {
    say "${0##*/}: $*" >&2
    exit 2
}

# step WHAT REMEDY
step() {
    printf '\n==> %s\n' "$1"
    remedy=$2
}

fail() {
    remedy=$*
    exit 1
}

conclude() {
    if [ $? = 0 ] || [ -z "$remedy" ]; then return; fi
    printf '\n%s stopped. %s\nYou can repeat the script; it goes on from there.\n' "${0##*/}" "$remedy" >&2
    exit 1
}
trap conclude EXIT
trap 'fail "It was interrupted."' HUP INT TERM

# Prints its arguments so that a shell reads them back unchanged.
quote() { for word; do printf "'%s' " "$(say "$word" | sed "s/'/'\\\\''/g")"; done; }

# is_in WORD LIST
is_in() { case " $2 " in *" $1 "*) true ;; *) false ;; esac }

need_value() { [ $# -gt 1 ] || usage_error "$1 needs a value"; }
need_file() { need_value "$@" && { [ -r "$2" ] || usage_error "$1 $2: no such file, or it cannot be read"; }; }

# Offers each option to the script's `own_option`, which sets `taken` to the number of words that it has used.
parse_options() {
    while [ $# != 0 ]; do
        case $1 in --*=*) option=$1 && shift && set -- "${option%%=*}" "${option#*=}" "$@" ;; esac
        taken=1
        case $1 in
        -h | --help) sed -n '2,/^$/s/^# \{0,1\}//p' "$0" && exit ;;
        --yes) yes=--yes ;;
        --user) need_value "$@" && user=$2 taken=2 ;;
        --package) need_file "$@" && package=$2 taken=2 ;;
        --from | --password-file | --passwords) need_file "$@" && repair_flags=$repair_flags$(quote "$1") ;;
        *) own_option "$@" || repair_flags=$repair_flags$(quote "$1") ;;
        esac
        shift $taken
    done

    if ! $has_shares; then
        [ -z "$repair_flags" ] || usage_error "not an option for a cluster with whole keys: $repair_flags(see --help)"
    elif [ -z "$repair_flags" ]; then
        usage_error "new holders get their shares from your keystores: add --from DIR --password-file FILE"
    else
        eval "admin keys repair $repair_flags --help" >/dev/null
    fi
}

confirm() {
    [ -z "$yes" ] || return 0
    remedy=
    printf '%s' 'Type "yes" to go on: '
    read -r answer <&3 || usage_error "cannot ask for confirmation, so nothing was changed: give --yes"
    [ "$answer" = yes ] || fail "Nothing was changed."
}

admin() { consigner "$@" --profile "$dir/$profile"; }

# on HOST COMMAND...: runs it as root.
# shellcheck disable=SC2029
on() (
    machine=$1
    shift
    if [ "$machine" = localhost ]; then exec sudo "$@"; fi
    [ "$user" = root ] || set -- sudo -n "$@"
    if [ -t 0 ]; then exec ssh -t "$user@$machine" "$(quote "$@")"; fi
    exec ssh "$user@$machine" "$(quote "$@")"
)

# task NAME [ARGUMENT...]: runs a task of on-host.sh on the selected node's host. The lock waits for that of a killed run.
task() {
    on "$host" flock --close --timeout 600 /run/consigner-setup.lock \
        sh -c "$(cat "$dir/scripts/on-host.sh")" on-host.sh "$data_dir" "$old_files" "$work" "$@"
}

# unpack HOST TARGET COMMAND...: makes a new folder from the tar archive that the command prints.
# shellcheck disable=SC2016
unpack() (
    machine=$1 target=$2
    shift 2
    # A pipe hides the failure of its first command, so that is reported through descriptor 4.
    failure=$({ { "$@" || echo failed >&4; } |
        on "$machine" sh -c 'umask 077 && rm -rf "$0" && mkdir -p "$0" && tar -xof - -C "$0"' "$target" >&2; } 4>&1) &&
        [ -z "$failure" ]
)

# send HOST FILE|FOLDER TARGET
# shellcheck disable=SC2016
send() {
    if [ -d "$2" ]; then
        unpack "$1" "$3" env COPYFILE_DISABLE=1 tar -chf - -C "$2" .
    else
        on "$1" sh -c 'umask 077 && mkdir -p "${0%/*}" && cat >"$0"' "$3" <"$2"
    fi
}

has_program() { on "$host" sh -c 'command -v consigner && getent passwd consigner' >/dev/null; }
is_running() { on "$host" systemctl --quiet is-active consigner; }

# check_host ADVICE: sets `installed` to what the selected node's host has.
check_host() {
    [ -e "$dir/node$id/tls/node$id-peer.pem" ] || fail "node$id has no certificates yet: run \`consigner init collect\`."
    installed=$(task installed-node) ||
        fail "Make \`ssh $user@$host\` work, or give --user. If the host was installed afresh, run \`ssh-keygen -R $host\`. $1"
    [ -n "$package" ] || has_program || fail "Consigner is not installed on $host: add --package FILE."
}

install_package() {
    if has_program; then return; fi
    step "Installing the package on $host" "Check that $package suits that host, or install Consigner there yourself."
    send "$host" "$package" /var/cache/consigner.deb
    on "$host" sh -c 'cd /var/cache && chmod 644 consigner.deb && apt-get install -y ./consigner.deb && rm consigner.deb'
}

start_node() {
    step "Starting node $id on $host" \
        "See \`journalctl -u consigner\` there. Correct settings in $dir/shared.yaml, and run \`consigner init update\`."
    send "$host" "$dir/node$id" "$work/node$id"
    task start "node$id"
}

# Sets `members` to the first table of the status, as lines of id, role and readiness. Fails unless a member leads.
read_members() {
    status=$(admin cluster status 2>&1) || true
    members=$(say "$status" | awk '$1 == "NODE" && $3 == "ROLE" { is_row = 1; next } is_row && !NF { exit }
        is_row { print $1, ($3 == "answer" ? "silent" : $3), $NF }')
    say "$members" | grep -q ' leader '
}

# await_leader SECONDS
await_leader() {
    deadline=$(($(date +%s) + $1))
    until read_members; do
        [ "$(date +%s)" -lt $deadline ] || { say "$status" >&2 && exit 1; }
        sleep 1
    done
}

# Prints nothing for a node that is no member.
role_of() { say "$members" | awk -v id="$1" '$1 == id { print $2 }'; }

make_token() {
    step "Making a join token for node $id" \
        "If that id is used up, check that $dir is your newest copy, and run \`consigner init node --dir $dir $address --replaces $id\`."
    rm -f "$dir/node$id/join-token"
    admin cluster join-token --id "$id" --to "$dir/node$id/join-token"
}

# admit SUBCOMMAND FLAGS...
admit() {
    step "Letting node $id join" \
        "See the reason above, and \`journalctl -u consigner\` on $host. The other nodes must reach $peer."
    admin cluster "$@" --peer-addr "$peer" --wait 2m
}

# Makes voters of these nodes in one step, because two voters survive no failure.
promote() {
    [ -n "$1" ] || return 0
    step "Making voters of the new nodes" "See \`consigner cluster status --dir $dir\`, and start the nodes that are down."
    admin cluster promote --id "$1"
}

# repair_keys [FLAG]
repair_keys() {
    $has_shares || return 0
    step "Giving all hosts their shares" \
        "Some keys lack shares. Correct what the lines above name; the script passes flags on to the repair."
    eval "admin keys repair $repair_flags $yes $1" <&3
}

# Sets `untold` to the machines that failed, which must not keep the others from signing.
# shellcheck disable=SC2016
tell_clients() {
    step "Telling the clients of the nodes" "See the reason above."
    untold=
    for sidecar in $sidecars; do
        machine=${sidecar#*=}
        say "the sidecar on $machine"
        if ! send "$machine" "$dir/clients/${sidecar%%=*}" $work-client ||
            ! on "$machine" sh $work-client/install.sh --update; then
            untold="$untold $machine"
        fi
    done
    if [ "$balancer" != localhost ] || [ -d /etc/haproxy/consigner ]; then
        say "HAProxy on $balancer"
        if ! send "$balancer" "$dir/haproxy" $work-haproxy || ! on "$balancer" sh -c \
            'cp -r "$0"/* /etc/haproxy/ && rm -r "$0" && systemctl try-reload-or-restart haproxy' $work-haproxy; then
            untold="$untold $balancer"
        fi
    fi
}

check_cluster() {
    step "Waiting until every node is ready" "Do what the status above says."
    admin cluster status --wait 2m
    [ -z "$untold" ] || fail "The cluster is ready, but these machines have not taken their new files:$untold. If a client's" \
        "machine is gone, run \`consigner init update --dir $dir --client NAME=\`."

    step "Done. What is left for you:" ""
    [ -z "$other_clients" ] ||
        say "* The machines of these clients are unknown: $other_clients. Install their folders, or $dir/haproxy, there again."
    say "* Run \`consigner apply --dir $dir\` for the backup timer. Replace each other copy of an administrator's folder, and"
    say "  the copy of $dir in your safe."
}
