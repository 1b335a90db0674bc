#!/bin/sh
# on-host.sh DATA_DIR OLD WORK TASK [ARGUMENT...]: what restore.sh and `consigner apply` do to a node's data, as root.
# The files of a former node are moved to OLD, never erased. That folder gets a dated name once the next node runs,
# so a restore that is started again still finds them. New files arrive in WORK. Each task may be repeated.
set -eu
umask 077
data=$1 old=$2 work=$3 task=$4
shift 4
config=/etc/consigner/consigner.yaml
# In memory, so that an interrupted run leaves no passphrase on the disk.
secrets=/run/consigner-restore

cluster_of() { grep -oE '[0-9a-f]{32}' "$1" | head -n 1; }

# Prints "none", or the ids of the cluster and of the node.
installed_node() {
    if [ ! -s $config ]; then
        echo none
        return
    fi
    node=$(sed -n 's/^ *id: *["'\'']\{0,1\}\([0-9][0-9]*\).*/\1/p' $config | head -n 1)
    echo "$(cluster_of $config) $node"
}

# Prints the cluster of the data that set_aside leaves in OLD, or "unknown". Prints nothing if there is none.
cluster_of_disk() {
    disk=$data disk_config=$config
    if [ ! -s $config ]; then
        disk_config=$old/config/consigner.yaml
        if [ -e "$old/data" ]; then disk=$old/data; fi
    fi
    [ -e "$disk/initialized" ] || return 0
    if [ -s "$disk_config" ]; then cluster_of "$disk_config"; else echo unknown; fi
}

date_old_files() { [ ! -e "$old" ] || mv -T "$old" "$(mktemp -d "${old%/*}/$(date +%F).XXXXXX")"; }

# The node needs its keyholder until it has stopped. That one holds the open keys, and would refuse the next node.
stop() {
    if systemctl cat consigner >/dev/null 2>&1; then systemctl --quiet disable --now consigner; fi
    for unit in consigner-keyholder.socket consigner-keyholder; do
        if systemctl --quiet is-active $unit; then systemctl stop $unit; fi
    done
    if [ -e "$data/lock" ] && ! flock -n "$data/lock" true; then
        echo "a node that systemd has not started still uses $data: stop it" >&2
        exit 1
    fi
}

# The file "environment" has the host's credentials for KMS or Vault, which the next node needs too.
files_in() { find "$1/" -mindepth 1 -maxdepth 1 ! -name lost+found ! -name environment "$2"; }

# move_out DIR NAME: empties DIR into OLD/NAME, which appears only when it is whole. If that exists, DIR holds what an
# interrupted run has left.
move_out() {
    if [ ! -d "$1" ] || [ -z "$(files_in "$1" -print)" ]; then return; fi
    target=$old/$2
    if [ -e "$target" ]; then target=$(mktemp -d "$old/unfinished.XXXXXX")/$2; fi

    rm -rf "$target.part"
    # DIR itself stays, because it may be a mount point. Links save time and space within one file system.
    if ! cp -al "$1/." "$target.part" 2>/dev/null; then
        rm -rf "$target.part"
        cp -a "$1/." "$target.part"
    fi
    sync -f "$old"
    mv -T "$target.part" "$target"
    # Without these two, no node starts from what an interruption leaves.
    rm -f "$1/consigner.yaml" "$1/initialized"
    files_in "$1" -print0 | xargs -0 rm -rf
}

set_aside() {
    stop
    # A node was installed since an earlier run, or the operator went back, so the present files are the newer ones.
    if [ -s $config ] && [ -e "$old/data" ]; then date_old_files; fi
    mkdir -p "$old"
    move_out /etc/consigner config
    move_out "$data" data
    # Whatever a later run finds in the data directory is then not taken for the old node's.
    mkdir -p "$old/data"
    [ -d "$data" ] || install -d -m 0700 -o consigner -g consigner "$data"
}

# restore NODE FLAGS...
restore() {
    trap 'rm -rf "$secrets" "$work/sources"' EXIT
    cd "$work"
    new_config=$1/consigner.yaml
    shift
    set -- consigner cluster restore --config "$new_config" --resume-at-epoch now "$@"

    hidden_key=/etc/consigner-keyholder/sealing.key
    if [ -e $hidden_key ] && ! grep -q key-file "$new_config"; then
        set -- env CONSIGNER_KEYS_SEALER_LOCAL_KEY_FILE=$hidden_key "$@"
    fi
    # Only systemd can read this file.
    if [ -e /etc/consigner/environment ]; then
        set -- systemd-run --quiet --wait --collect --pipe --same-dir \
            --property EnvironmentFile=/etc/consigner/environment "$@"
    fi

    "$@" >report
    # The numbered steps are the script's job.
    sed -e 's/^[0-9]*\. it signs/it signs/' -e '/^[0-9]*\. /d' report
    chown -R consigner:consigner "$data/"
}

# This file knows what was signed and deleted since the backup.
keep_watermarks() {
    file=keyholder-watermarks
    if [ -e "$old/data/$file" ]; then cp -p "$old/data/$file" "$data/"; fi
}

# start NODE
start() {
    # An earlier run may have failed because of settings that have been corrected since.
    if [ -e $config ]; then
        stop
        install -m 0640 -g consigner "$work/$1/consigner.yaml" $config.new
        sync $config.new
        mv $config.new $config
    fi
    sh "$work/$1/install.sh"
    date_old_files
    rm -rf "$work"
}

# A lost connection does not cut a task in two.
trap '' HUP
case $task in
installed-node) installed_node ;;
cluster-of-disk) cluster_of_disk ;;
stop) stop ;;
set-aside) set_aside ;;
date-old-files) date_old_files ;;
forget-watermarks) move_out /var/lib/consigner-keyholder keyholder ;;
keep-watermarks) keep_watermarks ;;
restore) restore "$@" ;;
start) start "$@" ;;
*) exit 2 ;;
esac
