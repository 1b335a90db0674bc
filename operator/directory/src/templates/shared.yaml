# Settings for all nodes, in the form of consigner.yaml. They override those that `consigner init` has chosen. Put the
# files that they name into the folder shared beside this file, and refer to them as shared/NAME.
# After a change, run `consigner init update` and `consigner apply`.
#
# log: {format: json}
# archive:
#   postgres: {url: "postgres://archive_writer@db.example/consigner", ca: shared/db-ca.pem, password-file: shared/db.password}
