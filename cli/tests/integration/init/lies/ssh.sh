#!/bin/bash
# Stands before the ssh of machines.sh, and hands each task for the first host to ssh.rs.
set -eu
# On a busy machine, an election would fail a command that has met no lie.
export CONSIGNER_RAFT_LEASE=5s
if [[ ${*: -2:1} != 10.0.0.1 || ${*: -1} != *consigner-setup.lock* ]]; then exec /mnt/bin/ssh "$@"; fi

call=$(mktemp -d /mnt/call.XXXXXX)
printf %s "${*: -1}" >"$call/line"
cat >"$call/input"
mkfifo "$call/code"
echo "$call" >/mnt/calls
code=$(cat "$call/code")
cat "$call/output"
cat "$call/errors" >&2
rm -r "$call"
exit "$code"
