# The policy that `consigner cluster init` starts the cluster with. Later changes do not reach this file, so do not apply
# it again: start from the output of `consigner policy show`, or use `consigner policy apply --grant` and `--withdraw`.
version: 1
roles:
  validator: {keys: all, operations: [duties, VALIDATOR_REGISTRATION]}
  # These cannot be undone. Grant the role only for as long as it is needed.
  exits: {keys: all, operations: [VOLUNTARY_EXIT, DEPOSIT]}
  operator: {keys: all, operations: ["admin.*", "keymanager.*", list-keys]}
  backup: {keys: all, operations: [admin.backup]}
  viewer: {operations: [admin.status]}
clients:
