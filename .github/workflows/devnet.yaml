name: Devnet

on:
  schedule:
    - cron: "37 4 * * *"
  workflow_dispatch:

permissions:
  contents: read

env:
  PRYSM: v7.1.6
  GETH: v1.17.10

jobs:
  prysm:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        include:
          # With mainnet's preset, so few validators hold all 512 seats of the sync committee, and two clients are late.
          - {preset: minimal, run: ".ci/full-suite devnet::two_prysm_clients"}
          - {preset: mainnet, run: target/release/consigner-chaos devnet --client prysm}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Make room, as nodes stop signing on a disk that is 95 % full
        run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet
      - name: Download the releases of Prysm and geth
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          mkdir "$RUNNER_TEMP/clients" && cd "$RUNNER_TEMP/clients"
          for program in beacon-chain validator prysmctl; do
            gh release download "$PRYSM" --repo OffchainLabs/prysm --pattern "$program-$PRYSM-linux-amd64" --output "$program"
            chmod +x "$program"
            "./$program" --help >/dev/null
          done
          docker cp "$(docker create "ethereum/client-go:$GETH"):/usr/local/bin/geth" geth
          ./geth version
      - name: Build Prysm for the minimal preset, of which there is no release
        if: matrix.preset == 'minimal'
        run: |
          git clone --depth 1 --branch "$PRYSM" https://github.com/OffchainLabs/prysm "$RUNNER_TEMP/prysm"
          go -C "$RUNNER_TEMP/prysm" build -tags minimal -o "$RUNNER_TEMP/clients/" ./cmd/{beacon-chain,validator,prysmctl}
      # Privileged, because the devnet makes namespaces.
      - name: Run ${{ matrix.run }} on Debian
        run: >-
          docker run --rm --init --privileged --volume /tmp --volume "$RUNNER_TEMP/clients:/opt/clients:ro"
          --env CI --env CONSIGNER_BIN=/source/target/release/consigner
          --volume "$PWD:/source" "$(docker build --quiet - <.ci/Dockerfile)"
          sh -c 'export PATH="$PATH:/opt/clients"
          && .ci/install cargo-nextest haproxy iproute2 jq postgres prometheus
          && cargo build --release --locked && ${{ matrix.run }}'
