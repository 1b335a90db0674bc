#!/bin/sh
# Restores this directory's cluster, as root. It takes the flags of `consigner restore`, which does the work.
# Exit codes: 0 done, 1 stopped, 2 usage. `consigner init` overwrites this file.
consigner restore --dir "$(dirname "$0")" --user root "$@"
code=$?
exit $((code > 2 ? 1 : code))
