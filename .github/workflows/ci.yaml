name: CI

on:
  push:
    branches: [main]
  pull_request:
  # Runs all three tiers. Also, advisories appear without a commit.
  schedule:
    - cron: "17 4 * * *"
  workflow_dispatch:
  workflow_call:
    inputs:
      everything:
        description: Run all three tiers, but for the parts in platforms.yaml
        type: boolean
        default: false

permissions:
  contents: read

# Each push gets its own result, so no later push may take its place in the queue.
concurrency:
  group: ci-${{ github.event_name }}-${{ github.ref }}-${{ github.event_name == 'push' && github.sha || '' }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    strategy:
      fail-fast: false
      matrix:
        # With the job `dependencies`, platforms.yaml and devnet.yaml, the first list is .ci/everything, but for the
        # virtual machine.
        script: >-
          ${{ fromJSON((inputs.everything || github.event_name == 'schedule' || github.event_name == 'workflow_dispatch')
          && '["run", "scheduled fuzz mutants", "scheduled planted",
          "scheduled lies/1 lies/2 lies/3 lies/4", "scheduled lies/5 lies/6 lies/7 lies/8",
          "scheduled --except advisories fuzz lies mutants planted systemd kubernetes"]'
          || '["run"]') }}
    timeout-minutes: ${{ startsWith(matrix.script, 'run') && 90 || 300 }}
    steps:
      - uses: actions/checkout@v5
        with:
          # The last release is in the history.
          fetch-depth: 0
          persist-credentials: false
      - name: Make room, as nodes stop signing on a disk that is 95 % full
        run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet
      # Privileged, because tests make namespaces, loop devices and a Docker engine of their own. The vectors come
      # first, because .ci/run would go on without them.
      - name: Run .ci/${{ matrix.script }} on Debian
        run: >-
          docker run --rm --init --privileged --cgroupns=host --volume /dev:/dev --volume /tmp
          --volume "$PWD:/source" "$(docker build --quiet - <.ci/Dockerfile)"
          sh -c '.ci/install vectors && .ci/${{ matrix.script }}'

  # The README's two commands, as an ordinary user with nothing installed.
  aarch64:
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - run: cargo run -- dev --tour
      - run: cargo test --workspace

  # Nodes and tests need Linux; an operator's commands do not.
  macos:
    runs-on: macos-15
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - run: cargo clippy --workspace --locked -- -D warnings
      - run: >-
          cargo run --locked -- init --to "$RUNNER_TEMP/cluster" --network hoodi --host 10.0.0.1,10.0.0.2,10.0.0.3
          --fee-recipient any --beacon-url http://10.0.0.8:5052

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

  # .ci/run makes the other checks of cargo-deny.
  dependencies:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - run: .ci/scheduled advisories
