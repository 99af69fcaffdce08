# The commands of this project. `make demo` and `make test` need nothing but a Rust toolchain, a C++ compiler, git and make.
#
# RocksDB takes minutes to compile, so it is optimised only once: crates that link it are built with --release, and all
# others are tested in the dev profile.

LINKED   := -p engine_rocks -p server -p tests
UNLINKED := --workspace --exclude engine_rocks --exclude server --exclude tests
TARGET   := $(or $(CARGO_TARGET_DIR),target)
MIXED    := --manifest-path tests/raft_mixed/Cargo.toml --target-dir $(TARGET)/mixed
PREFIX   ?= /usr/local
PROFILE  ?= release
SHEAF     = $(abspath $(TARGET))/$(PROFILE)/sheaf

.PHONY: demo build setup install release test lint unit mixed processes deny model mutants fuzz power-loss bench bench-raft clients

# `sheaf version` prints it.
demo build: export BUILD_COMMIT = $(shell git describe --always --dirty 2>/dev/null)

demo:                         ## three stores under load, until Ctrl-C (ARGS="--exit-after 10s" ends by itself)
	@scripts/setup.sh
	scripts/rocksdb.sh cargo build --profile demo -p server
	@echo "this binary is quick to compile and slow to run: \`make build\` makes the one to measure and to install"
	$(TARGET)/demo/sheaf demo $(ARGS)

build: setup                  ## target/release/sheaf; with PROFILE=production a faster one, which takes longer
	cargo build --profile $(PROFILE) -p server

setup:                        ## installs what is missing, and compiles RocksDB
	@scripts/setup.sh
	@scripts/rocksdb.sh

install:                      ## what `make build` has built, with manual pages and completions, below PREFIX
	scripts/install.sh $(SHEAF) $(DESTDIR)$(PREFIX) $(PREFIX)

release: PROFILE = production
release: build                ## an archive for this kind of machine, with its checksum, in target/dist
	scripts/release.sh $(SHEAF) $(TARGET)/dist

test: setup lint unit mixed processes  ## everything that must pass

lint:                         ## format, clippy, documentation
	cargo fmt --all --check
	cargo fmt --manifest-path tests/raft_mixed/Cargo.toml --check
	cargo fmt --manifest-path components/raft/fuzz/Cargo.toml --check
	cargo clippy --quiet $(UNLINKED) --all-targets -- -D warnings
	cargo clippy --quiet $(MIXED) --release --all-targets -- -D warnings
	cargo clippy --quiet --release $(LINKED) --features tests/clients --all-targets -- -D warnings
	cargo check --quiet --release -p server  # without the features that only the tests switch on
	RUSTDOCFLAGS="-D warnings" cargo doc --quiet --no-deps $(UNLINKED)

unit:                         ## the deterministic crates, the layout and the simulator's seeds
	cargo test --quiet $(UNLINKED)
	cargo test --quiet -p tests --test tidy

mixed:                        ## our Raft core and another implementation in one cluster
	cargo test --quiet --release $(MIXED)

processes:                    ## RocksDB, the server, and real processes
	cargo test --release $(LINKED) --features tests/processes

deny:                         ## advisories, licences and sources of all dependencies (needs cargo-deny)
	cargo deny --all-features check

model:                        ## the Raft core in 28 million states
	RAFT_MODEL_STATES=30000000 cargo test --release -p raft --lib model -- --nocapture

# The flags that cargo-fuzz passes to rustc, without the sanitizers, so that neither that tool nor a nightly compiler is
# needed.
FUZZING  := --cfg fuzzing -Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 \
            -Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table -Ccodegen-units=1
HOST     := $(shell rustc -vV | sed -n 's/^host: //p')
SECONDS  ?= 60

fuzz:                         ## invalid messages to a Raft group, for a minute (SECONDS=600 for ten)
	RUSTFLAGS="$(FUZZING)" cargo build --release --manifest-path components/raft/fuzz/Cargo.toml \
	    --target $(HOST) --target-dir $(TARGET)/fuzz
	mkdir -p $(TARGET)/fuzz/corpus
	$(TARGET)/fuzz/$(HOST)/release/messages -max_total_time=$(SECONDS) -max_len=4096 -print_final_stats=1 \
	    -artifact_prefix=$(TARGET)/fuzz/ $(TARGET)/fuzz/corpus

mutants:                      ## deliberate faults in a copy of the Raft core, which its tests must find
	cargo test --package raft --test mutants -- --run

power-loss: build             ## a store on real ext4 and XFS that are shut down under load (needs root and xfsprogs)
	scripts/power-loss.sh $(SHEAF) 200

bench: build                  ## Sheaf beside etcd, if that is installed; also writes sheaf-bench-table.json
	cargo build --release $(LINKED) --features tests/processes --example measure
	SHEAF_BIN=$(SHEAF) $(TARGET)/release/examples/measure table $(ARGS)

bench-raft:                   ## the Raft core beside another implementation
	cargo bench $(MIXED)

clients: build                ## stock clients, promtool and a browser against real stores (needs python3, go and chromium)
	scripts/clients.sh $(abspath $(TARGET))/clients
	SHEAF_BIN=$(SHEAF) CLIENTS=$(abspath $(TARGET))/clients \
	    cargo test --release $(LINKED) --features tests/clients --test clients --test stock_client
