# Commands of a developer. `verify` reads, `fix` writes; CI runs the same scripts without just (.ci/run).

default:
    @just --list

# The read-only gate: format, style, dependencies, clippy, rustdoc, layers.
verify *PARTS:
    .ci/verify {{PARTS}}

# Rewrites what can be rewritten.
fix:
    cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged
    cargo fmt --all
    cargo fmt --manifest-path fuzz/Cargo.toml

# The quick suite.
test *ARGS:
    cargo test --workspace {{ARGS}}

# Every test that the quick suite ignores.
full *ARGS:
    .ci/full-suite {{ARGS}}

# The chaos tests of the full suite: real processes, killed and paused.
chaos *ARGS:
    .ci/full-suite chaos-tests:: {{ARGS}}

# A cluster of three nodes on this machine, until Ctrl-C.
cluster *ARGS:
    cargo run -- dev {{ARGS}}

# Three nodes shown working, then stopped.
tour *ARGS:
    cargo run -- dev --tour {{ARGS}}

# What CI does for every change.
ci *ARGS:
    .ci/run {{ARGS}}

# All three tiers of CI, from where they last stopped.
everything *ARGS:
    .ci/everything {{ARGS}}
