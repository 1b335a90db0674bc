# shellcheck shell=bash
# Messages, waits and assertions for the checks on real platforms.

say() { echo "${0##*/}: $SECONDS s: $*"; }

fail() {
    say "FAILED: $*" >&2
    exit 1
}

# quietly COMMAND...: shows the output only if it fails.
quietly() {
    local said
    said=$("$@" 2>&1) || fail "$*: $said"
}

# await WHAT COMMAND...: the deadline outlasts a floor of one epoch on a busy machine.
await() {
    local deadline=$((SECONDS + 480)) said
    until said=$("${@:2}" 2>&1); do
        [ $SECONDS -lt $deadline ] || fail "waited in vain until $1: $said"
        sleep 1
    done
}

# expect WHAT WANTED FOUND: WANTED is a pattern.
expect() {
    # shellcheck disable=SC2053
    [[ $3 == $2 ]] || fail "$1: expected \"$2\", found \"$3\""
}
