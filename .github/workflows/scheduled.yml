name: Scheduled

on:
  schedule:
    - cron: "17 2 * * 0"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  # The whole tier would exceed the time limit of one job.
  full:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        part:
          - --service chainfire
          - --service fiberlb
          - --service flaredb
          - --service flashdns
          - --service lightningstor
          - --service metadata-store
          - --service photon
          - --service plasmavmc
          - --service prismnet
          - --stage api
          - --stage planted
    steps:
      - uses: actions/checkout@v5
        with:
          # Upgrade scenarios and the API check build earlier releases.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/debian
        with:
          run: >-
            cargo xtask setup ${{ matrix.part == '--stage api' && '--tier full' || '' }} &&
            cargo xtask test --strict --tier full ${{ matrix.part }}

  nix:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: cachix/install-nix-action@v31
      - run: nix build --no-update-lock-file --print-build-logs
      - run: result/bin/photon --version
      - run: nix flake check --no-update-lock-file --print-build-logs

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: EmbarkStudios/cargo-deny-action@v2
        with:
          rust-version: "1.100.1"
          command: check advisories
      - run: npm audit --package-lock-only
        working-directory: photon/photon-console
