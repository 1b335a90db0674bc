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
    set +x
    # The nodes look for new files twice a second, and the next step relies on them.
    sleep 2
    rm -f PENDING
    if [ -d /etc/consigner-backup ]; then
        echo "hand-out.sh: the backup timer has its own copy of its folder, in /etc/consigner-backup: install that again" >&2
    fi
    if [ -e NOT_RESTARTED ]; then
        echo "hand-out.sh: warning: new settings, such as the first revocation, take effect only with --restart" >&2
    fi
    ;;
--restart)
    set -x
    RESTART_NODES
    rm -f NOT_RESTARTED
    ;;
*)
    echo "hand-out.sh: the only option is --restart" >&2
    exit 2
    ;;
esac
