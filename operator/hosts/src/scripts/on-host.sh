#!/bin/sh
# on-host.sh DATA_DIR OLD_FILES TASK [ARGUMENT...]: what `consigner apply` and `restore` do to a node's data, as root.
# The files of a former node are moved to OLD_FILES/latest, never erased. That folder gets a dated name once the next
# node runs. Each task may be repeated.
set -eu
umask 077
# The tarball's program is there, and the sudo of RHEL and its kin leaves that folder out.
PATH=$PATH:/usr/local/bin
data=$1 old_files=$2 old=$2/latest task=$3
shift 3
config=/etc/consigner/consigner.yaml
batch_keys=/var/lib/consigner-batch-keys
own_unit_file=/var/lib/consigner-keyholder/watermarks

# text NAME: reports its input.
text() {
    encoded=$(base64 -w 0)
    printf 'fact text %s %s\n' "$encoded" "$1"
}

survey() {
    echo
    # Containers share the first of these.
    { cat /proc/sys/kernel/random/boot_id && stat -c '%d %i' /run/consigner-setup.lock; } | text machine
    if [ -d "$old_files" ]; then ls -t "$old_files"; fi | text folders
    for file in "$data/initialized" "$data/past" "$old_files"/*/data/initialized "$old_files"/*/data/past \
        "$old_files"/*/config/consigner.yaml "$old_files"/*/successor "$old_files"/*/was-disabled; do
        # shellcheck disable=SC2094
        if [ -f "$file" ]; then text "$file" <"$file"; fi
    done
    echo fact end
}

# send_disk DIR: the keyholder's files stay behind, because no host may have another's shares.
send_disk() {
    cd "$1"
    printf '\nfiles follow\n'
    for file in initialized network restored superseded snapshots/* log/*; do
        [ -f "$file" ] || continue
        size=$(stat -L -c %s "$file")
        echo "$size $file"
        head -c "$size" "$file"
    done
    echo end
}

# receive DIR [EMPTY_FOLDER]: reads a line "SIZE NAME" and the content of each file, and then the line "end".
receive() {
    rm -rf "$1"
    mkdir -p "$1/${2:-}"
    while IFS= read -r line || exit; [ "$line" != end ]; do
        head -c "${line%% *}" | install -D -m 0600 /dev/stdin "$1/${line#* }"
    done
}

date_old_files() { [ ! -e "$old" ] || mv -T "$old" "$(mktemp -d "$old_files/$(date +%F).XXXXXX")"; }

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

# The file "environment" has the host's credentials for KMS or Vault, which the next node needs too. And "no-tpm"
# is about the host.
files_in() { find "$1/" -mindepth 1 -maxdepth 1 ! -name lost+found ! -name environment ! -name no-tpm "$2"; }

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

# move_back DIR NAME: the reverse. What DIR holds is kept, like the remains of an interrupted run.
move_back() {
    if [ ! -d "$old/$2" ] || [ -z "$(files_in "$old/$2" -print)" ]; then return; fi
    move_out "$1" "$2"
    [ ! -e "$1/environment" ] || rm -f "$old/$2/environment"
    rm -f "$old/$2/no-tpm"
    cp -al "$old/$2/." "$1/" 2>/dev/null || cp -a --remove-destination "$old/$2/." "$1/"
    sync -f "$1"
    rm -rf "$old/$2.part"
    mv -T "$old/$2" "$old/$2.part"
    rm -rf "$old/$2.part"
}

# put_back FOLDER
put_back() {
    old=$1
    stop
    move_back "$data" data
    move_back /var/lib/consigner-keyholder keyholder
    move_back /etc/consigner config
}

# What decides whether a node that was set aside before must make room.
survey_places() {
    echo
    if [ -s $config ]; then text configuration </dev/null; fi
    if [ -e "$old/data" ]; then text old-data </dev/null; fi
    echo fact end
}

# set_aside SUCCESSOR [--make-room]
set_aside() {
    if [ $# = 2 ]; then date_old_files; fi
    mkdir -p "$old"
    if [ -n "$1" ]; then
        if [ -s $config ] && [ ! -e "$old/successor" ] && ! systemctl --quiet is-enabled consigner 2>/dev/null &&
            ! systemctl --quiet is-active consigner; then
            : >"$old/was-disabled"
        fi
        echo "$1" >"$old/successor.new"
        sync "$old/successor.new"
        mv "$old/successor.new" "$old/successor"
    fi
    stop
    move_out /etc/consigner config
    move_out "$data" data
    # Whatever a later run finds in the data directory is then not taken for the old node's.
    mkdir -p "$old/data"
    [ -d "$data" ] || install -d -m 0700 -o consigner -g consigner "$data"
}

# with_master_key CONFIG COMMAND...: runs the command with this host's access to the master key.
with_master_key() {
    settings=$1
    shift
    hidden_key=/etc/consigner-keyholder/sealing.key
    if [ -e $hidden_key ] && ! grep -q key-file "$settings"; then
        set -- env CONSIGNER_KEYS_SEALER_LOCAL_KEY_FILE=$hidden_key "$@"
    fi
    # Only systemd can read this file.
    if [ -e /etc/consigner/environment ]; then
        set -- systemd-run --quiet --wait --collect --pipe --same-dir \
            --property EnvironmentFile=/etc/consigner/environment "$@"
    fi
    "$@"
}

# restore WORK SECRETS CONFIG: reads the further flags, one on each line. The master keys are in SECRETS.
restore() {
    work=$1 secrets=$2 new_config=$3
    trap 'rm -rf "$secrets" "$work"' EXIT
    cd "$work"
    set -f
    IFS='
'
    # shellcheck disable=SC2046
    with_master_key "$new_config" \
        env CREDENTIALS_DIRECTORY="$secrets" consigner cluster restore --config "$new_config" $(cat)
    chown -R consigner:consigner "$data/"
}

# send_shares [FOLDER]: reads the key to which they are encrypted. FOLDER has a node that was set aside.
send_shares() {
    read -r recipient
    if [ $# = 1 ]; then config=$1/config/consigner.yaml data=$1/data; fi
    with_master_key "$config" consigner keys send-shares --config "$config" --to "$recipient" \
        "$data/keyholder-watermarks" $own_unit_file
}

# send_stops [FOLDER]
send_stops() {
    if [ $# = 1 ]; then data=$1/data; fi
    consigner keys send-stops "$data/keyholder-watermarks" $own_unit_file
}

# This file knows what was signed and deleted since the backup.
keep_watermarks() {
    file=keyholder-watermarks
    if [ -e "$old/data/$file" ]; then cp -p "$old/data/$file" "$data/"; fi
    sync -f "$data"
}

# A lost connection does not cut a task in two.
trap '' HUP
case $task in
survey) survey ;;
survey-places) survey_places ;;
send-disk) send_disk "$@" ;;
receive) receive "$@" ;;
stop) stop ;;
set-aside) set_aside "$@" ;;
date-old-files) date_old_files ;;
forget-watermarks) move_out /var/lib/consigner-keyholder keyholder ;;
keep-watermarks) keep_watermarks ;;
restore) restore "$@" ;;
send-shares) send_shares "$@" ;;
send-stops) send_stops "$@" ;;
keep-batch-key) { echo && cat; } >>$batch_keys && sync $batch_keys /var/lib ;;
send-batch-keys) echo && cat $batch_keys ;;
erase-batch-keys) if [ -e $batch_keys ]; then shred -n 1 -u $batch_keys; fi ;;
put-back) put_back "$@" ;;
unmark) rm -f "$1/successor" "$1/was-disabled" ;;
*) exit 2 ;;
esac
