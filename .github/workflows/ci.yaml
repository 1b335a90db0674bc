name: CI

on:
  push:
    branches: [main]
  pull_request:
  # Advisories appear without a commit.
  schedule:
    - cron: "17 4 * * 1"
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Make room, as nodes stop signing on a disk that is 95 % full
        run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet
      # Privileged, because tests make namespaces, loop devices and a Docker engine of their own.
      - name: Run .ci/run on Debian
        run: >-
          docker run --rm --init --privileged --cgroupns=host --volume /dev:/dev --volume /tmp
          --volume "$PWD:/source" --workdir /source rust:1.95.0-bookworm
          sh -c 'git config --global safe.directory /source && .ci/run'

  # The runner has Helm and Compose, which the container above lacks.
  manifests:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: helm version && python3 -c 'import yaml' && pipx install kubernetes-validate==1.37.0
      - run: .ci/check-chart
      - run: docker compose --file deploy/compose/compose.yaml --profile tools config --quiet

  dependencies:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - run: cargo install cargo-deny --version 0.20.2 --locked
      - run: cargo deny --locked check advisories bans licenses sources
