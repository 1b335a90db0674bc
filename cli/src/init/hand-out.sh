#!/bin/sh
# Gives the nodes and HAProxy their certificates, CAs and revocation lists. No node is restarted.
# With --restart it gives each node its whole folder instead, and restarts it once all members are ready.
# It stops at the first command that fails, and may be repeated. `consigner init` keeps it current, unless you edit it.
set -eu
cd "$(dirname "$0")"

case $* in
"")
    set -x
    COPY_CERTIFICATES
    rm -f PENDING
    ;;
--restart)
    set -x
    RESTART_NODES
    ;;
*)
    echo "hand-out.sh: the only option is --restart" >&2
    exit 2
    ;;
esac
