# For a tag such as v0.5.0, builds and tests the archives and packages, and attaches them to a draft release.
name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

jobs:
  dist:
    strategy:
      matrix:
        # The training runs the binary, so each architecture is built on its own hardware.
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    # The image decides the oldest glibc that the binary runs on. The test of the package boots systemd in a namespace.
    container:
      image: rust:1.100-bookworm
      options: --init --privileged
    steps:
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$PWD"
      - name: The tag names the version
        run: test "$GITHUB_REF_NAME" = "v$(cargo pkgid -p quorate-runtime | sed 's/.*[#@]//')"
      - run: rustup component add llvm-tools
      - run: .ci/dist
      - run: .ci/packages
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.runner }}
          path: target/distrib

  release:
    needs: dist
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
      - env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          cat ./*/SHA256SUMS >SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes '' ./*/*.tgz ./*/*.deb SHA256SUMS
