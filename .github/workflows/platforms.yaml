name: Platforms

on:
  schedule:
    - cron: "47 4 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  systemd:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Make room, as nodes stop signing on a disk that is 95 % full
        run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet
      # On Debian, because a package that is built on the runner needs a newer glibc than the hosts have. Privileged,
      # because the check makes namespaces and cgroups.
      - name: Run the package under systemd
        run: >-
          docker run --rm --init --privileged --cgroupns=host --volume /tmp
          --volume "$PWD:/source" "$(docker build --quiet - <.ci/Dockerfile)"
          .ci/scheduled systemd

  kubernetes:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Make room, as nodes stop signing on a disk that is 95 % full
        run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet
      - run: kind version && kubectl version --client && helm version && python3 -c 'import yaml'
      - name: Build the image from the Dockerfile, and load it into kind
        run: |
          image=consigner:$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
          docker build --file deploy/container/Dockerfile --tag "$image" .
          docker cp "$(docker create "$image"):/usr/bin/consigner" "$RUNNER_TEMP/consigner"
          kind create cluster --kubeconfig "$RUNNER_TEMP/kubeconfig" --wait 5m
          kind load docker-image "$image"
      - name: Run the chart on Kubernetes
        run: CONSIGNER_BIN=$RUNNER_TEMP/consigner .ci/check-kubernetes "$RUNNER_TEMP/kubeconfig"
