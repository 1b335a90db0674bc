# shellcheck shell=bash
# Runs a platform in namespaces and cgroups of its own. Its network has no way out, it cannot change the kernel's global
# settings, and its processes and files end with the check. Sourced in the root of the checkout.
# shellcheck source=deploy/tests/common.sh
. deploy/tests/common.sh

PATH=$PATH:$HOME/.cargo/bin:/usr/sbin:/sbin
umask 022
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
# Downloads, which are kept for the next run.
cache=$target/platforms
binary=$(realpath -m "${CONSIGNER_BIN:-$target/debug/consigner}")

cannot_run() {
    say "CANNOT RUN: $*" >&2
    exit 2
}

[ -x "$binary" ] || cannot_run "$binary is not there: build it, or name another in CONSIGNER_BIN"

need_root() {
    [ "$(id -u)" = 0 ] || cannot_run "it needs root"
    unshare --mount --net --cgroup true || cannot_run "it needs the right to make namespaces"
    mkdir -p "$cache"
}

# install_packages PACKAGE...: these, and what the sandbox and deploy/package need.
install_packages() {
    local package missing=() apt=(env DEBIAN_FRONTEND=noninteractive apt-get -q -y -o DPkg::Lock::Timeout=600)
    command -v apt-get >/dev/null || cannot_run "it needs Debian's package manager"
    for package in iproute2 dpkg-dev python3 ca-certificates "$@"; do
        [ "$(dpkg-query -W -f '${db:Status-Status}' "$package" 2>/dev/null)" = installed ] || missing+=("$package")
    done
    [ ${#missing[@]} != 0 ] || return 0
    "${apt[@]}" update || say "apt-get update failed: going on with the lists that are there"
    "${apt[@]}" install --no-install-recommends "${missing[@]}" || cannot_run "not installed: ${missing[*]}"
}

# Prints where the cgroups of this process are mounted, one line for each hierarchy.
own_cgroups() {
    local controllers path
    while IFS=: read -r _ controllers path; do
        if [ -e /sys/fs/cgroup/cgroup.procs ]; then
            [ -n "$controllers" ] || echo "/sys/fs/cgroup$path"
        else
            controllers=${controllers#name=}
            echo "/sys/fs/cgroup/${controllers:-unified}$path"
        fi
    done </proc/self/cgroup
}

# enter_cgroup NAME: moves this shell into a child of each of its cgroups.
enter_cgroup() {
    local parent
    for parent in $(own_cgroups); do
        mkdir -p "$parent/$1"
        # In version 1, a new cpuset has no processor.
        if [ -e "$parent/cpuset.cpu_exclusive" ]; then
            cat "$parent/cpuset.cpus" >"$parent/$1/cpuset.cpus"
            cat "$parent/cpuset.mems" >"$parent/$1/cpuset.mems"
        fi
        echo $BASHPID >"$parent/$1/cgroup.procs"
    done
}

remove_cgroup() { [ ! -d "$1" ] || find "$1" -depth -type d -delete; }

tear_down() {
    local parent
    # Nothing may interrupt this.
    trap "" HUP INT TERM
    # unshare ignores other signals.
    [ -z "$sandbox" ] || kill -KILL "$sandbox" || true
    for parent in $(own_cgroups); do
        await "the sandbox's processes have ended" remove_cgroup "$parent/${disk##*/}"
    done
    rm -rf --one-file-system "$disk"
}

# run_in_sandbox SCRIPT: runs `SCRIPT --sandboxed DISK`, which must begin with set_up_sandbox.
run_in_sandbox() {
    local code=0
    # deploy/package lists the crates, and cannot fetch them from there.
    cargo fetch --quiet --locked --target "$(rustc --print host-tuple)" || cannot_run "cargo cannot fetch the crates"
    # For the few files that must not be in memory. The cgroups get the same name.
    disk=$(mktemp -d "$cache/consigner-check.XXXXXX")
    sandbox=
    trap tear_down EXIT
    trap 'trap "" HUP INT TERM && exit 1' HUP INT TERM
    (
        enter_cgroup "${disk##*/}"
        exec unshare --mount --net --uts --ipc --cgroup --pid --fork --kill-child --mount-proc "$1" --sandboxed "$disk"
    ) &
    sandbox=$!
    wait "$sandbox" || code=$?
    sandbox=
    [ $code = 0 ] || exit $code
    say passed
}

# set_up_sandbox ADDRESS: the bridge br0 gets the address. The caller mounts the cgroups that it needs.
set_up_sandbox() {
    local tree
    [ $$ = 1 ] || cannot_run "--sandboxed is for this script's own use"
    unset {http,https,all}_proxy {HTTP,HTTPS,ALL}_PROXY

    # Hides the sockets of the machine's systemd and container engines, and holds the files of the check.
    mount -t tmpfs -o mode=755 run /run
    scratch=/run/scratch
    mkdir $scratch
    export TMPDIR=$scratch
    mount -t sysfs -o ro sysfs /sys
    for tree in kernel vm fs; do
        mount --bind -o ro /proc/sys/$tree /proc/sys/$tree
    done

    ip link set lo up
    ip link add br0 type bridge
    ip address add "$1/24" dev br0
    ip link set br0 up
}
