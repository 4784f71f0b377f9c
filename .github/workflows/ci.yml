# The gate for every change, and each long step every night. runtime/docs/contributors/testing.md describes both lists.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
    inputs:
      from:
        description: The first seed of the long steps; a fresh one if empty

permissions:
  contents: read

jobs:
  # Lists the jobs, and chooses one first seed for all long steps.
  plan:
    runs-on: ubuntu-24.04
    outputs:
      steps: ${{ steps.plan.outputs.steps }}
      from: ${{ steps.plan.outputs.from }}
    steps:
      - uses: actions/checkout@v4
      - id: plan
        env:
          FROM: ${{ inputs.from }}
        run: |
          case $GITHUB_EVENT_NAME in
            push | pull_request) steps='["gate"]' ;;
            *) steps=$(.ci/run long --list | jq -Rcn '[inputs]') ;;
          esac
          echo "steps=$steps" >>"$GITHUB_OUTPUT"
          echo "from=${FROM:-$((GITHUB_RUN_NUMBER * 1000000))}" >>"$GITHUB_OUTPUT"

  check:
    name: ${{ matrix.step }}
    needs: plan
    strategy:
      fail-fast: false
      matrix:
        step: ${{ fromJSON(needs.plan.outputs.steps) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The steps install Debian's packages, and some create network namespaces. The compiler is fixed, so that a new
    # release of Rust cannot fail a change.
    container:
      image: rust:1.100-bookworm
      options: --init --privileged
    steps:
      # The upgrade test builds the last release from the history.
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - run: rustup component add llvm-tools
      - run: git config --global --add safe.directory "$PWD"
      - if: matrix.step == 'gate'
        run: .ci/run
      - if: matrix.step != 'gate'
        env:
          FROM: ${{ needs.plan.outputs.from }}
          STEP: ${{ matrix.step }}
        run: .ci/run long --from "$FROM" "$STEP"
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.step }}
          path: target/gate
