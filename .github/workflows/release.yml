# For a tag such as v0.1.1, builds the packages, the image and the Helm chart, and keeps them as the run's artifacts. It publishes nothing.
name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

jobs:
  packages:
    strategy:
      fail-fast: false
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-24.04 }
          - { architecture: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    env:
      RUSTUP_TOOLCHAIN: "1.100" # rust-version in Cargo.toml
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component llvm-tools
      - name: Check that the tag is the workspace version
        run: docker/check-version "$GITHUB_REF_NAME"
      - run: docker/package packages --pgo
      - name: Check that the image starts # It has no libraries, so only static binaries can.
        run: |
          docker load -i packages/logd-*-image.tar
          docker run --rm --pull never "logd:${GITHUB_REF_NAME#v}" --version
          docker run --rm --pull never --entrypoint logctl "logd:${GITHUB_REF_NAME#v}" --version
      - uses: actions/upload-artifact@v6
        with:
          name: logd-${{ github.ref_name }}-${{ matrix.architecture }}
          path: |
            packages/logd[-_]*
            packages/SHA256SUMS
          if-no-files-found: error
          compression-level: 0

  chart:
    runs-on: ubuntu-24.04 # has Helm
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Check that the tag is the workspace version
        run: docker/check-version "$GITHUB_REF_NAME"
      - run: docker/package-chart packages
      - uses: actions/upload-artifact@v6
        with:
          name: logd-${{ github.ref_name }}-chart
          path: packages/logd-*.tgz*
          if-no-files-found: error
