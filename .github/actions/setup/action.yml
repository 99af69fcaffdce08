name: Set up
description: Prepares a runner for the targets of the Makefile, with RocksDB and the dependencies from a cache.
inputs:
  cache:
    description: The name of the cache. Jobs that compile the same things share one.
    required: true
runs:
  using: composite
  steps:
    - name: Allow user namespaces and perf, and install the toolchain
      shell: bash
      run: |
        sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0 kernel.perf_event_paranoid=-1
        sudo chmod -R a+rX /sys/kernel/tracing
        rustup toolchain install
    - uses: mamba-org/setup-micromamba@v2
    - uses: Swatinem/rust-cache@v2
      with:
        shared-key: ${{ inputs.cache }}
    # Caches are saved in reverse order, so this one is safe when the one above cleans the target folder.
    - uses: actions/cache@v4
      with:
        path: target/rocksdb-*
        key: rocksdb-${{ runner.arch }}-${{ hashFiles('Cargo.lock', 'scripts/rocksdb.sh') }}
        restore-keys: rocksdb-${{ runner.arch }}-
    - shell: bash
      run: make setup
