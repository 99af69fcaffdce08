name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

env:
  TEST_TIER: full

jobs:
  make:
    name: make ${{ matrix.targets }}
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    strategy:
      fail-fast: false
      matrix:
        include:
          - { targets: unit doctests sim mixed seeds, cache: dev }
          - { targets: mutants, cache: mutants }
          - { targets: scale model fuzz bench-counts, cache: searches }
          - { targets: build processes s3 console deployments, cache: release }
          - { targets: upgrade stores, cache: release }
          - { targets: clients, cache: release }
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - uses: ./.github/actions/setup
        with:
          cache: ${{ matrix.cache }}
      - run: make ${{ matrix.targets }}
