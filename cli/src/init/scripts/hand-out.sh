#!/bin/sh
# Hands out what needs no restart, as root and without asking. With --restart it also gives each node its settings, and
# restarts it. `consigner apply` does both where they are needed. `consigner init` keeps this current, unless you edit it.
case $* in
"") consigner apply --dir "$(dirname "$0")" --user root --yes --only files || exit 1 ;;
--restart) exec consigner apply --dir "$(dirname "$0")" --user root --yes --only settings --restart ;;
*) echo "hand-out.sh: the only option is --restart" >&2 && exit 2 ;;
esac
