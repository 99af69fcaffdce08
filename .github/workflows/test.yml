name: test

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

env:
  BASE: ${{ github.event.pull_request.base.sha || github.event.before }}

concurrency:
  group: test-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  make:
    name: make ${{ matrix.targets }}
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        include:
          - { targets: lint-scripts lint-clients lint-commits deny lint, cache: lint }
          - { targets: unit doctests sim mixed, cache: dev }
          - { targets: processes s3 console deployments, cache: dev }
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - uses: ./.github/actions/setup
        with:
          cache: ${{ matrix.cache }}
      - run: make ${{ matrix.targets }}
