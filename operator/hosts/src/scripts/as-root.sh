#!/bin/sh
# as-root.sh SUDO_MAY_ASK COMMAND...: runs the command as root. The first line of input is the password for sudo.
# Two marks on standard error report how far it has come, because the words of ssh and sudo differ between machines.
set -u
may_ask=$1
shift
echo "consigner-mark: logged in" >&2
unset password
IFS= read -r password

if [ "$(id -u)" = 0 ]; then
    echo "consigner-mark: root" >&2
    exec "$@"
fi

# sudo may record all input and output that passes through it, and these hold keys. So root opens this process's two
# pipes by itself. If it cannot, the command does not run.
through_sudo() {
    read -r pid _ </proc/self/stat
    # shellcheck disable=SC2016
    set -- sh -c 'exec <"$0/0" >"$0/1"; echo "consigner-mark: root" >&2; exec "$@"' "/proc/$pid/fd" "$@"
    (
        exec </dev/null >/dev/null 3<&- 4>&- 5>&-
        # A sudo that needs no password would take it for input, and might record it.
        if [ -n "$password" ] && ! sudo -k -n sh -c : 2>/dev/null; then
            printf '%s\n' "$password" | sudo -k -S -p "" "$@"
        elif [ "$may_ask" = true ]; then
            sudo "$@"
        else
            sudo -n "$@"
        fi
    )
    echo $? >&5
}

# A login may have sockets, which cannot be opened again, so cat makes the pipes. Nothing waits for the input to end.
exec 3<&0 4>&1
code=$({ { cat <&3 2>/dev/null 4>&- 5>&- & } | through_sudo "$@" | cat >&4; } 5>&1)
exit "${code:-1}"
