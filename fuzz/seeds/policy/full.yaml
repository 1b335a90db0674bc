version: 1
hosts: [signer.example, "[::1]"]
addresses: {sign: [10.0.0.0/8], keymanager: ["fd00::/8"], admin: [127.0.0.1], metrics: ["::1"]}
future-slots: 64
tags: {pool: ["0x010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101"], later: []}
roles:
  validator:
    keys: {tags: [pool, later]}
    operations: [duties, VALIDATOR_REGISTRATION]
    fee-recipients: ["0xabababababababababababababababababababab"]
  exiter: {keys: all, operations: [VOLUNTARY_EXIT]}
  operator: {operations: ["admin.*", "keymanager.*", list-keys], keys: all}
clients:
  - {name: vc-1, certificate: {common-name: vc-1, dns: vc.example}, roles: [validator], rate: {per-second: 5, burst: 20}}
  - name: vc-2
    certificate: {uri: "spiffe://trust/vc", fingerprint: "abababababababababababababababababababababababababababababababab"}
    roles: [validator, exiter]
  - {name: ops, jwt: {issuer: "https://idp", subject: me, claims: {groups: [a, b], team: c}}, roles: [operator]}
