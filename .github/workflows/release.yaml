name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

jobs:
  ci:
    uses: ./.github/workflows/ci.yaml
    with:
      everything: true

  platforms:
    uses: ./.github/workflows/platforms.yaml

  # Runs the dependencies' build scripts, so it may write nothing.
  build:
    strategy:
      matrix:
        include:
          - {architecture: amd64, runner: ubuntu-24.04}
          - {architecture: arm64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 150
    env:
      ARCHITECTURE: ${{ matrix.architecture }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: The tag names the version
        run: |
          grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml ||
            { echo "::error::Cargo.toml has another version than $GITHUB_REF_NAME"; exit 1; }
      - name: Build twice, as two users, and compare
        run: |
          docker build --file deploy/container/Dockerfile --target tools --tag consigner-tools .
          docker run --rm --volume "$PWD:/source" consigner-tools deploy/reproduce
          cp -r target/dist dist
      - name: Try package and image
        run: |
          sudo apt-get install -y ./dist/consigner_*.deb
          glibc=$(objdump -T /usr/bin/consigner | grep -oP 'GLIBC_\K[0-9.]+' | sort -V | tail -n 1)
          dpkg --compare-versions "$glibc" le 2.34 || { echo "::error::the binary needs glibc $glibc"; exit 1; }
          consigner dev --tour --dir "$RUNNER_TEMP/tour"
          docker load --input dist/consigner-*.image.tar
          docker run --rm --read-only --cap-drop ALL "consigner:${GITHUB_REF_NAME#v}" dev --tour
      - name: Hand over
        run: mv dist/SHA256SUMS "dist/$ARCHITECTURE.sums"
      - uses: actions/upload-artifact@v6
        with:
          name: ${{ matrix.architecture }}
          path: dist
          if-no-files-found: error
          retention-days: 7

  publish:
    needs: [ci, platforms, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write # the release
      packages: write # the image
      id-token: write # signs the provenance
      attestations: write # stores it
    env:
      GH_TOKEN: ${{ github.token }}
      GH_REPO: ${{ github.repository }}
    steps:
      - uses: actions/download-artifact@v7
        with:
          pattern: a*64
          path: dist
          merge-multiple: true
      - name: Checksums
        working-directory: dist
        run: |
          sort -k 2 ./*.sums >SHA256SUMS
          sha256sum --check --strict SHA256SUMS
      # There is no tag "latest": a signer's version is chosen, and changed node by node.
      - name: Push the image
        id: image
        run: |
          name=ghcr.io/${GITHUB_REPOSITORY,,}
          image=$name:${GITHUB_REF_NAME#v}
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          for architecture in amd64 arm64; do
            docker load --input dist/consigner-*-"$architecture.image.tar"
            docker tag "consigner:${GITHUB_REF_NAME#v}" "$image-$architecture"
            docker push "$image-$architecture"
          done
          docker buildx imagetools create --tag "$image" "$image-amd64" "$image-arm64"
          digest=$(docker buildx imagetools inspect "$image" --format '{{json .Manifest}}' | jq -er .digest)
          printf 'name=%s\ndigest=%s\n' "$name" "$digest" >>"$GITHUB_OUTPUT"
      - uses: actions/attest-build-provenance@v3
        with:
          subject-checksums: dist/SHA256SUMS
      - uses: actions/attest-build-provenance@v3
        with:
          subject-name: ${{ steps.image.outputs.name }}
          subject-digest: ${{ steps.image.outputs.digest }}
          push-to-registry: true
      - name: Release
        run: |
          options=(--verify-tag --notes "[Changelog]($GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME/CHANGELOG.md)")
          [[ $GITHUB_REF_NAME != *-* ]] || options+=(--prerelease)
          gh release create "$GITHUB_REF_NAME" "${options[@]}" dist/consigner* dist/SHA256SUMS
