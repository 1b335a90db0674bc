#!/bin/sh
# Lets the nodes of `consigner init node` join, as root. It takes the flags of `consigner apply`, which does this too.
# Exit codes: 0 done, 1 stopped, 2 usage. `consigner init` overwrites this file.
consigner apply --dir "$(dirname "$0")" --user root --only joins "$@"
code=$?
exit $((code > 2 ? 1 : code))
