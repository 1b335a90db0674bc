# shellcheck shell=bash disable=SC2016,SC2029
# Runs in machines.sh. The program gets the real ssh, and the hosts the real sshd and sudo. This script itself still reaches
# them as root, through the stand-in.

password='a pass\word of "ops"'
echo "$password" >sudo.pass
(umask 077 && echo 'the passphrase of this backup' >backup.pass)
ssh-keygen -q -t ed25519 -N '' -f id

# sudoers N TAG
sudoers() {
    printf '%s\n' 'Defaults secure_path="/mnt/bin:/usr/sbin:/usr/bin:/sbin:/bin", !syslog' \
        'Defaults log_input, log_output, !compress_io, iolog_dir=/var/lib/sudo-io' \
        "ops ALL=(ALL) $2: ALL" >"machines/10.0.0.$1/etc/sudoers"
}

# admit N TAG
admit() {
    local etc=machines/10.0.0.$1/etc
    mkdir "$etc/pam.d" "$etc/ssh"
    printf '%s\n' sshd:x:100:100::/run/sshd:/bin/false ops:x:1000:1000::/var/lib/ops:/bin/sh >>"$etc/passwd"
    echo "ops:$(openssl passwd -6 "$password"):20000::::::" >"$etc/shadow"
    echo "127.0.0.1 $(uname -n)" >>"$etc/hosts"
    printf '%s\n' 'auth required pam_unix.so nodelay' {account,session}' required pam_permit.so' >"$etc/pam.d/sudo"
    printf '%s\n' 'HostKey /mnt/id' 'AuthorizedKeysFile /mnt/id.pub' 'StrictModes no' >"$etc/ssh/sshd_config"
    echo '[ -z "$SSH_AUTH_SOCK" ] || touch ~/got-agent' >"$etc/ssh/sshrc"
    sudoers "$@"
    ssh "10.0.0.$1" 'mkdir /run/sshd && install -d -o ops /var/lib/ops && /usr/sbin/sshd -E /var/lib/sshd.log'
    timeout 60 sh -c "until /usr/bin/ssh -F plain 10.0.0.$1 true; do sleep 0.1; done"
}

printf '%s\n' 'User ops' 'IdentityFile /mnt/id' 'UserKnownHostsFile /mnt/known' 'StrictHostKeyChecking no' \
    'LogLevel ERROR' >plain
admit 1 PASSWD
admit 2 NOPASSWD
admit 3 PASSWD
admit 4 NOPASSWD

# The person's own login, through a jump host, carries the agent.
eval "$(ssh-agent -s -a /mnt/agent)"
printf '%s\n' 'ForwardAgent yes' 'Host 10.0.0.1' 'ProxyJump 10.0.0.2' 'Host *' | cat plain - >personal
/usr/bin/ssh -F personal 10.0.0.1 true
rm machines/10.0.0.1/lib/ops/got-agent
printf '%s\n' 'RequestTTY force' 'RemoteCommand tmux' 'StdinNull yes' 'SessionType none' 'ForkAfterAuthentication yes' \
    'PermitLocalCommand yes' 'LocalCommand touch /mnt/ran-%h' 'RemoteForward 7000 localhost:7000' 'ForwardX11 yes' \
    'GSSAPIDelegateCredentials yes' 'Tunnel yes' | cat personal <(echo 'Host 10.0.0.1 10.0.0.4') - >config

mkdir real
printf '%s\n' '#!/bin/sh' '/usr/bin/ssh -G -F /mnt/config "$@" </dev/null >>/mnt/settings' \
    'exec /usr/bin/ssh -F /mnt/config "$@"' >real/ssh
chmod +x real/ssh
consigner init --to cluster --network hoodi --host 10.0.0.1 --fee-recipient any --no-doppelganger-protection
apply=(env "PATH=/mnt/real:$PATH" consigner apply --dir cluster --yes --package consigner_*.deb)

ends 1 --sudo-password-file "${apply[@]}"
ends 1 --sudo-password-file "${apply[@]}" --sudo-password-file backup.pass

# logs_in_once N COMMAND...: and no connection outlives the command.
logs_in_once() {
    local log=machines/10.0.0.$1/lib/sshd.log before
    before=$(grep -c '^Accepted' "$log")
    "${@:2}"
    test "$(grep -c '^Accepted' "$log")" = $((before + 1))
    no_connection_remains
}
connections='ss -Htn state established dport = :22'
no_connection_remains() { timeout 60 sh -c "while $connections | grep -q .; do sleep 0.1; done"; }

logs_in_once 1 "${apply[@]}" --sudo-password-file sudo.pass

# At a terminal, it asks for the password, and does not show it.
echo 'log: {format: json}' >cluster/shared.yaml
consigner init update --dir cluster
mkfifo typed
touch screen
{ timeout 60 sh -c 'until grep -q "password for sudo" screen; do sleep 0.1; done' && sleep 1 && cat sudo.pass && sleep 600; } >typed &
logs_in_once 1 script -qefc "${apply[*]@Q} --allow-pause" screen <typed
grep -q json machines/10.0.0.1/etc/consigner/consigner.yaml
if grep -F "$password" screen; then exit 1; fi

# A run that is killed at its question leaves no connection either.
mkfifo asked
asking='consigner apply --dir=cluster --restart --allow-pause --sudo-password-file sudo.pass'
PATH=/mnt/real:$PATH script -qefc "echo \$\$ >pid; exec $asking" screen <>asked &
timeout 60 sh -c 'until grep -q "to go on" screen; do sleep 0.1; done'
$connections | grep -q .
kill -KILL "$(cat pid)"
no_connection_remains

consigner keys import --dir cluster --from validator_keys --password-file password.txt
consigner cluster backup --dir cluster --to backup.consigner --passphrase-file backup.pass

# A host whose sudo refuses is not switched off, whatever its words are.
ssh 10.0.0.1 systemctl disable --now consigner
consigner init restore --dir cluster --to restored --host 10.0.0.4
restore=(env "PATH=/mnt/real:$PATH" consigner restore --dir restored --yes --package consigner_*.deb
    --backup backup.consigner --passphrase-file backup.pass)
printf '%s\n' '#!/bin/sh' 'echo Ein Kennwort ist notwendig >&2; exit 1' | install /dev/stdin refusing
ssh 10.0.0.1 mount --bind /mnt/refusing /usr/bin/sudo
ends 1 "10.0.0.1 is not switched off" "${restore[@]}" --switched-off 10.0.0.1
ends 1 "notwendig. The user has not become root" "${restore[@]}"
ssh 10.0.0.1 umount /usr/bin/sudo

# Nor is one that refuses the login. One that cannot be reached is, although its jump host answers.
ssh 10.0.0.1 mount --bind /dev/null /mnt/id.pub
ends 1 "10.0.0.1 is not switched off" "${restore[@]}" --switched-off 10.0.0.1
ends 0 "because of --dry-run" "${restore[@]}" --switched-off 10.0.0.1 --ignore-disk 10.0.0.1 --dry-run
ssh 10.0.0.1 umount /mnt/id.pub
ssh 10.0.0.2 ip route add unreachable 10.0.0.1
ends 0 "because of --dry-run" "${restore[@]}" --switched-off 10.0.0.1 --dry-run
ssh 10.0.0.2 ip route delete unreachable 10.0.0.1

# The new host's sudo needs no password, and the old one sends its disk.
logs_in_once 4 "${restore[@]}" --sudo-password-file sudo.pass
ends 0 "$PUBKEY" consigner keys list --dir restored

# The same holds without SSH.
/usr/bin/ssh -F plain 10.0.0.3 'umask 077 && cat >sudo.pass &&
    /mnt/bin/consigner init --to cluster --network hoodi --host localhost --fee-recipient any \
        --no-doppelganger-protection --no-backups &&
    /mnt/bin/consigner apply --dir cluster --yes --package /mnt/consigner_*.deb --sudo-password-file sudo.pass' <sudo.pass

# The commands that init prints forward nothing either. With these three settings, not even scp would work.
sed -i -E '/^(StdinNull|SessionType|ForkAfterAuthentication) /d' config
/usr/bin/ssh -F config -G 10.0.0.4 | grep -x 'gssapidelegatecredentials yes'
read -ra printed <<<"$PRINTED_SSH"
"real/${printed[0]}" "${printed[@]:1}" 10.0.0.4 true
read -ra printed <<<"$PRINTED_SCP"
"/usr/bin/${printed[0]}" -O -S real/ssh "${printed[@]:1}" plain 10.0.0.4:

# sudo has recorded the commands, but nothing that they have read or written.
for n in 1 3 4; do
    record=machines/10.0.0.$n/lib/sudo-io
    grep -rq service.sh "$record"
    test -z "$(find "$record" -type f \( -name stdin -o -name stdout -o -name 'tty*' \) ! -empty)"
    if grep -rF -e "$password" -e 'PRIVATE KEY' -e "$(tail -n 1 cluster/sealing.key)" -f backup.pass "$record"; then
        exit 1
    fi
done
echo control | /usr/bin/ssh -F plain 10.0.0.4 sudo cat
grep -rqx control --include stdin machines/10.0.0.4/lib/sudo-io

test -z "$(find machines/*/lib/ops/ -name got-agent)$(find . -maxdepth 1 -name 'ran-*')"
grep -q '^proxyjump .*10.0.0.2' settings
if grep -E '^((forwardagent|forwardx11|gssapidelegatecredentials) yes|tunnel [^f]|remoteforward )' settings; then exit 1; fi
