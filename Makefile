# The commands of this project. Most first install or name the programs that they need; scripts/setup.sh has the lists.
#
# Cargo compiles a crate again for each other set of features. So the workspace has two sets (decision 0028): QUICK for
# `make demo` and `make test`, and ALL for every other test. Other workspaces, such as MIXED, have their own builds.

ALL      := --workspace --features tests/processes
QUICK    := --profile quick --workspace --exclude engine_rocks --exclude counts --features tests/harness
TARGET   := $(or $(CARGO_TARGET_DIR),target)
MIXED    := --manifest-path tests/raft_mixed/Cargo.toml --target-dir $(TARGET)/mixed
SURREAL  := --manifest-path tests/clients/surreal/Cargo.toml
PREFIX   ?= /usr/local
PROFILE  ?= production
# The commit from which your changes count.
BASE     ?= $(firstword $(foreach ref,origin/main HEAD~ HEAD,$(shell git rev-parse --verify --quiet $(ref))))
SHEAF     = $(abspath $(TARGET))/$(PROFILE)/sheaf

.PHONY: help check demo build setup install release test test-full lint lint-scripts lint-clients lint-commits compile unit doctests \
        sim mixed processes process-test clients s3 console deployments ext4 tikv juicefs upgrade seeds scale stores model mutants fuzz \
        deny power-loss measure soak bench bench-curve bench-large bench-alone bench-costs bench-counts

help:                         ## this list
	@awk -F ':.*## ' '/^[a-z0-9-]+:.*## / { printf "make %-13s %s\n", $$1, $$2 }' Makefile

check: lint-commits           ## the everyday command: format, layout, and Clippy and tests of the changed crates (or CRATES="store kv")
	cargo fmt --all --check
	cargo --quiet tidy
	scripts/check.sh $(BASE) $(CRATES)

# Cargo adds the features of dev-dependencies only if it builds a test. With the smallest one, this is the binary of `make test`.
demo:                         ## three stores under load, until Ctrl-C (ARGS="--exit-after 10s" ends by itself)
	@scripts/setup.sh
	scripts/rocksdb.sh cargo build $(QUICK) --bin sheaf --test mutants
	@echo "this binary is quick to compile and slow to run: \`make build\` makes the one to measure and to install"
	$(TARGET)/quick/sheaf demo $(ARGS)

# `sheaf version` prints it. The build of an image has no .git, and sets it.
build: export BUILD_COMMIT ?= $(shell git describe --always --dirty 2>/dev/null)
build: setup                  ## target/release/sheaf, optimised as a whole; PROFILE=release compiles sooner, and PROFILE=guided runs faster
	$(if $(filter guided,$(PROFILE)),scripts/guided.sh $(TARGET)/guided,cargo build --profile $(PROFILE) -p server)
	$(if $(filter-out release,$(PROFILE)),mkdir -p $(TARGET)/release && ln -f $(SHEAF) $(TARGET)/release/sheaf)

setup:                        ## installs what is missing, and compiles RocksDB
	@scripts/setup.sh
	@scripts/rocksdb.sh

needs-%:
	@scripts/setup.sh $*

install:                      ## what `make build` has built, with manual pages and completions, below PREFIX
	scripts/install.sh $(SHEAF) $(DESTDIR)$(PREFIX) $(PREFIX)

release: PROFILE = guided
release: build                ## an archive for this kind of machine, with its checksum, in target/dist
	scripts/release.sh $(SHEAF) $(TARGET)/dist

test:                         ## unit tests, and a choice of simulations and real clusters; with TEST_TIER=ci all of them
ifeq ($(TEST_TIER),)
	@scripts/setup.sh quick-processes
	@scripts/rocksdb.sh scripts/steps.sh quick-compile 'quick-sim &' quick-unit quick-processes
else
	@scripts/steps.sh setup compile 'sim mixed doctests &' unit processes $(ALSO)
endif

test-full:                    ## lint, all tests at full size on the optimised binary, and the long searches
	@TEST_TIER=full PASSED=$(TARGET)/passed scripts/steps.sh setup lint compile build unit doctests sim mixed processes s3 console deployments ext4 upgrade clients seeds scale stores model mutants fuzz bench-counts \
	    $(if $(shell command -v juicefs),juicefs,$(warning juicefs is not on the PATH, so its step is left out)) soak

# Most process tests wait for stores, so a core serves several of them.
JOBS ?= $(shell echo $$((3 * $$(nproc))))

# The steps of `make test`, which gives them their RocksDB. `it` has the scripts of Raft.
QUICK_UNIT := --lib --test it --test tidy

# Cargo builds the binary `sheaf` for the sake of `--test server`.
quick-compile:
	cargo test $(QUICK) --no-run $(QUICK_UNIT) --test runs --test processes --test server

quick-unit:
	scripts/unit.sh $(QUICK) $(QUICK_UNIT)

quick-sim:
	$(TARGET)/quick/sim --seed 1 --virtual-seconds 5 --requests 1 --faults 1
	scripts/chosen.sh run runs $(QUICK)

quick-processes:
	RUST_TEST_THREADS=$(JOBS) scripts/chosen.sh run processes $(QUICK)

scale:                        ## placement with 100 simulated stores: 200,000 regions, and a terabyte on each
	SCALE=1 cargo test --quiet --release -p placement --lib scale:: -- --nocapture

# The workspace joins the features of its crates, so the simulator is also checked alone, with a client without gRPC.
lint:                         ## format, clippy and documentation
	cargo fmt --all --check
	cargo fmt --manifest-path tests/raft_mixed/Cargo.toml --check
	cargo fmt --manifest-path components/raft/fuzz/Cargo.toml --check
	cargo clippy --quiet $(ALL) --all-targets -- -D warnings
	cargo clippy --quiet $(MIXED) --all-targets -- -D warnings
	cargo check --quiet -p sim
	RUSTDOCFLAGS="-D warnings" cargo doc --quiet --no-deps $(ALL)

lint-scripts: needs-lint-scripts ## every shell script, the workflows, and the manual's examples
	git ls-files '*.sh' .ci/run | xargs scripts/tool.sh shellcheck
	scripts/tool.sh actionlint
	scripts/examples.sh lint $(TARGET)/clients/examples

lint-clients: needs-examples  ## the programs in Go and Rust that drive stock clients
	! gofmt -l tests/clients/go | grep .
	go -C tests/clients/go vet ./...
	go -C tests/clients/go vet -modfile newest.mod -tags recent ./...
	go -C tests/clients/go/router vet .
	cargo fmt $(SURREAL) --check
	cargo clippy --quiet --locked $(SURREAL) --target-dir $(TARGET)/clients/surreal -- -D warnings

lint-commits:                 ## the subjects of the last commit, and of those since BASE
	@subjects=$$(git log --no-merges --format=%s $(BASE).. && git log --no-merges --format=%s -1) && if echo "$$subjects" | grep -E '.{73}'; then \
	    echo "error: these subjects have more than 72 characters" >&2; exit 1; fi

compile:                      ## the binary and the tests, in the dev profile
	cargo test --quiet $(ALL) --no-run --tests

unit:                         ## the tests of every crate, and the layout
	scripts/unit.sh $(ALL) --tests

doctests:
	cargo test --quiet $(ALL) --doc

sim:                          ## the simulator's scenarios, and its first seeds
	@scripts/chosen.sh check runs $(ALL)
	cargo test --quiet $(ALL) --test runs

mixed:                        ## our Raft core and another implementation in one cluster
	cargo test --quiet $(MIXED)

PROCESSES := cargo test $(ALL) --test processes --
# These tests load every core, or ask a store what limits it.
HEAVY     := overload:: bench::bottlenecks:: commands::answers:: regions::sessions:: networks::slow_move:: \
             disks::slow::snapshots_wait_for_compactions sizing::a_store_stays_within_its_container
# These need other programs, and have targets of their own.
APART     := clients:: upgrades::rolling:: disks::full:: tikv:: backups::s3:: console:: deployments::

ifeq ($(TEST_TIER),full)
processes s3 console deployments: export SHEAF_BIN = $(SHEAF)
endif

processes: needs-processes compile ## real stores, side by side (JOBS=1 for one after the other)
	@scripts/chosen.sh check processes $(ALL)
	$(PROCESSES) --test-threads $(JOBS) $(addprefix --skip ,$(HEAVY) $(APART))
	$(PROCESSES) --test-threads 2 $(HEAVY)

process-test: needs-processes build ## those with NAME in their names, at full size on the optimised binary, with their output
	TEST_TIER=full SHEAF_BIN=$(SHEAF) $(PROCESSES) --test-threads 1 --show-output $(addprefix --skip ,$(APART)) $(NAME)

clients: needs-clients build  ## the manual's examples, stock clients, promtool, a browser and etcd with real stores
	scripts/clients.sh $(abspath $(TARGET))/clients
	scripts/examples.sh build $(TARGET)/clients/examples
	SHEAF_BIN=$(SHEAF) CLIENTS=$(abspath $(TARGET))/clients PATH="$$PATH:$(abspath $(TARGET))/clients" $(PROCESSES) clients:: --skip juicefs::

juicefs: needs-juicefs build  ## JuiceFS with its metadata in Sheaf
	SHEAF_BIN=$(SHEAF) $(PROCESSES) clients::juicefs::

s3: needs-s3 compile          ## backups into a real S3 server
	scripts/tool.sh s3 $(PROCESSES) backups::s3::

console: needs-console compile ## the console's types, lint and pages
	scripts/console.sh $(TARGET)/tools-console
	$(PROCESSES) --test-threads 1 --show-output console::

deployments: needs-deployments compile ## the generated files with Kubernetes' API server and Compose, and grpcurl
	scripts/tool.sh deploy $(PROCESSES) deployments::

tikv: needs-tikv build        ## `sheaf bench` and `sheaf key copy` against TiKV
	SHEAF_BIN=$(SHEAF) $(PROCESSES) --test-threads 1 tikv::

ext4: needs-ext4 build        ## a store fills real file systems of 500 MiB to 4 GiB
	SHEAF_BIN=$(SHEAF) $(PROCESSES) --show-output disks::full::

LAST_RELEASE := 78068525

upgrade: needs-upgrade build  ## upgrades and migrations beside the binary of the last release, which it builds once
	scripts/released.sh $(LAST_RELEASE) $(TARGET)/released
	SHEAF_BIN=$(SHEAF) OLD_SHEAF=$(abspath $(TARGET))/released/sheaf-$(LAST_RELEASE) $(PROCESSES) upgrades::rolling::

FIRST_SEED := $(shell date +%s)000

seeds: compile                ## a hundred seeds of the simulator that no run has seen (FIRST_SEED=N repeats them)
	$(TARGET)/debug/sim --seeds $(FIRST_SEED)..$$(($(FIRST_SEED) + 100))

deny: needs-deny              ## advisories, licences and sources of all dependencies
	scripts/tool.sh cargo-deny --all-features check $(CHECKS)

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

mutants:                      ## deliberate faults in a copy of Raft and of transactions, which their tests must find
	cargo test --package script --test mutants -- --run

power-loss: needs-power-loss build ## a store on real ext4 and XFS that are shut down under load
	scripts/power-loss.sh $(SHEAF) 200

MEASURE = cargo build --quiet $(ALL) --example measure && SHEAF_BIN=$(SHEAF) $(TARGET)/debug/examples/measure

measure: build                ## one measurement with real stores (ARGS=--help lists them)
	$(MEASURE) $(ARGS)

stores: build                 ## 24 real stores: the cluster grows, loses a zone and shrinks under a verified load
	$(MEASURE) stores $(ARGS)

soak: build                   ## an hour of mixed load beside a watch, backups, scrubs, moves and kills; 45 GB of disk; plots in sheaf-soak
	$(MEASURE) soak $(ARGS)

bench: bench-curve            ## Sheaf beside TiKV and etcd, if they are on the PATH; writes their tables of benchmarks.md, and sheaf-bench-table.json
	$(MEASURE) table $(ARGS)

bench-curve: build            ## the cost of a request over 1 to 100,000 regions; writes its table and picture for benchmarks.md
	$(MEASURE) alone regions

bench-large: build            ## the large tier: gigabytes, and 20 minutes of steady load for each system; 25 GB of disk, or over 40 with TiKV
	$(MEASURE) large $(ARGS)

bench-alone: build            ## faults, transactions, operations and backups; writes their tables of benchmarks.md
	$(MEASURE) alone $(ARGS)

bench-costs: needs-examples build ## every operation through client-go, the Rust client and the command line; writes its tables of benchmarks.md
	go -C tests/clients/go build -modfile newest.mod -tags recent -o $(abspath $(TARGET))/clients/go-costs ./costs
	$(MEASURE) costs $(TARGET)/clients/go-costs $(ARGS)

bench-counts: needs-bench-counts build ## instructions, cache misses, allocations and copies per request, against a budget (LOADS="put-1000"); then the kernel's part
	cargo run --quiet --release -p counts -- $(TARGET)/counts $(LOADS)
	$(MEASURE) kernel
