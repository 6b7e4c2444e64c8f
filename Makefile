# The two commands of the README are `make dev` and `make test`. Both build with the one profile (release), and link
# RocksDB as its authors built it where that can be had; CONCLAVE_COMPILE_ROCKSDB=1 compiles it. What is given to others
# and measured has a profile of its own.

.DEFAULT_GOAL := help
BUILT = $(or $(CARGO_TARGET_DIR),target)/release
DISTRIBUTION = $(or $(CARGO_TARGET_DIR),target)/distribution
.PHONY: help dev test test-all clients references openbao lint bench bench-hour jepsen soak planted simulate fuzz properties helm-rollout distribution package install needs

# Options for `conclave dev`, as in: make dev DEV="--fresh --nodes 5"
DEV ?=
# Arguments for `cargo nextest run`, as in: make test TEST="--test product first_path::" or TEST="-p conclave-cluster --lib"
TEST ?=
# Options for `conclave-jepsen run` and `soak`, as in: make jepsen JEPSEN="--seed 7 --nodes 5 --mixed"
JEPSEN ?=
HOURS ?= 1
# Options for `conclave-benchmark run`, as in: make bench BENCH="--only put,get --rounds 3 --seconds 10"
BENCH ?=
MINUTES ?= 60
# OpenBao's program, as in: make openbao OPENBAO=/usr/bin/bao
OPENBAO ?=
# How many seeds, from which one on, as in: make simulate SEEDS=1000 FIRST=1; or one alone: SEED=7
SEEDS ?= 100
FIRST ?= 1
SEED ?=
# How long each fuzz target is explored, and which (a part of its name): make fuzz SECONDS=600 TARGET=name::
SECONDS ?= 60
TARGET ?=
# A fault of the product's own, to see that it is found, as in: make simulate PLANT=LogNotSynced
PLANT ?=
# Where `make install` puts things, as in: make install PREFIX=/usr DESTDIR=/tmp/image
PREFIX ?= /usr/local
DESTDIR ?=

help:
	@echo 'make dev     install what is missing, build, and run three nodes on this machine'
	@echo 'make test    unit, API and CLI tests; some of them: TEST="--test product streams::"'
	@echo 'make test-all  also fault and stress tests, long simulations, and clients in other languages'
	@echo 'make clients  Terraform, External Secrets and Cerbos, built and tried, and a server of Vault (Go, Python)'
	@echo 'make references  compare with a real Vault 2.0, its Agent, and a Kubernetes API server'
	@echo 'make openbao OPENBAO=PATH  an import from OpenBao, whose program bao lies there'
	@echo 'make jepsen  a few minutes of real faults on real nodes, and a verdict (root)'
	@echo 'make soak HOURS=n  the same with every fault, mixed too, for hours (root)'
	@echo 'make planted  plants faults in a build of its own, and demands that they are found (root)'
	@echo 'make bench   beside etcd and a bare handler, in turns; writes the tables of docs/dev/benchmark-report.md (root)'
	@echo 'make bench-hour MINUTES=60  mixed load for an hour: memory, files, latency over time'
	@echo 'make simulate  many seeds of the simulated cluster: SEEDS=1000, or one: SEED=7'
	@echo 'make fuzz SECONDS=60  any bytes where peers, disks, clients and people give us some'
	@echo 'make properties  make test with a random seed for the property tests; SEED=7 replays one'
	@echo 'make helm-rollout  rolling updates of the Helm chart against a real Kubernetes API server'
	@echo 'make lint    rustfmt and clippy, warnings denied'
	@echo 'make distribution  the program as it is given to others, its manual, completions and licences'
	@echo 'make package  the same as a Debian package, in target/debian'
	@echo 'make install  the same into PREFIX=/usr/local, with a unit for systemd (root)'

needs:
	@scripts/install-needs
	@scripts/install-rocksdb

dev: needs
	cargo build --release --workspace --bin conclave
	@$(BUILT)/conclave dev $(DEV)

# Tests that need what this machine lacks are skipped, and listed at the end; with
# CONCLAVE_NO_SKIPS=1 they fail instead.
test: needs
	@scripts/test $(TEST)

# Stress tests run for at least two windows of the audit log's aggregation.
test-all: needs
	@CONCLAVE_HAMMER_SECONDS=$${CONCLAVE_HAMMER_SECONDS:-20} scripts/test --all-tiers $(TEST)

# Larger programs that use the APIs, or that these ask. They are built from their registries, which takes minutes.
clients: needs
	@scripts/test --test product -- --ignored vault::clients:: scaleway::clients:: crud::decision_point:: import_vault::

# Compared with a real Vault 2.0, Vault Agent and kube-apiserver, from conda-forge.
references: needs
	@scripts/test --test product -- --ignored manual::examples:: vault_reference:: authorization::agent:: providers::kube_apiserver::

# The same import as from the server above.
openbao: needs
	@test -x "$(OPENBAO)" || { echo 'name the program bao: make openbao OPENBAO=PATH' >&2; exit 2; }
	@CONCLAVE_VAULT_SERVER="$(OPENBAO)" \
	  scripts/test --test product -- --ignored import_vault::

# Alone on the machine. All data lies in target/benchmark, unless BENCH="--folder ..." says otherwise.
bench: needs
	@scripts/install-bench-needs
	scripts/build-distribution
	@scripts/with-many-files $(DISTRIBUTION)/conclave-benchmark run $(BENCH)

bench-hour: needs
	@scripts/install-bench-needs
	scripts/build-distribution
	@scripts/with-many-files $(DISTRIBUTION)/conclave-benchmark hour --minutes $(MINUTES) $(BENCH)

# Exit code 2 of the harness, "too little was done to tell", is a failure too. See docs/dev/testing.md.
jepsen: needs
	@scripts/install-jepsen-needs
	cargo build --release --workspace --bin conclave --bin conclave-jepsen
	@scripts/with-many-files $(BUILT)/conclave-jepsen run $(JEPSEN)

# Faults are planted in a build of its own, and each must be found. The plain program is put back
# before anything runs.
planted: needs
	@scripts/install-jepsen-needs
	cargo build --release --workspace --bin conclave --features conclave/planted-faults
	cp $(BUILT)/conclave $(BUILT)/conclave-with-planted-faults
	cargo build --release --workspace --bin conclave --bin conclave-jepsen
	@scripts/with-many-files $(BUILT)/conclave-jepsen planted --conclave $(BUILT)/conclave-with-planted-faults

soak: needs
	@scripts/install-jepsen-needs
	cargo build --release --workspace --bin conclave --bin conclave-jepsen
	@scripts/with-many-files $(BUILT)/conclave-jepsen soak --hours $(HOURS) $(JEPSEN)

# A seed that fails prints the line that replays it. SIMULATE_TRACE=file writes every event of one seed.
simulate: needs
	SIMULATE_FIRST=$(or $(SEED),$(FIRST)) SIMULATE_SEEDS=$(if $(SEED),1,$(SEEDS)) SIMULATE_PLANT=$(PLANT) \
	  scripts/with-many-files cargo test --release --workspace --test simulation -- --ignored --exact many_seeds_hold --nocapture

# `scripts/fuzz seeds` and `scripts/fuzz keep` make the corpora: see docs/dev/testing.md.
fuzz: needs
	cargo build --release --workspace --bin conclave
	@scripts/fuzz $(SECONDS) $(TARGET)

# Property tests have a fixed seed in `make test`. This runs them with a random one, or with SEED.
properties: needs
	@seed=$(or $(SEED),$$(od -An -N4 -tu4 /dev/urandom | tr -d ' ')); echo "replay with: make properties SEED=$$seed"; \
	  PROPTEST_RNG_SEED=$$seed $(MAKE) test

helm-rollout: needs
	cargo build --release --workspace --bin conclave
	tests/helm-rollout.sh

lint: needs
	cargo fmt --all --check
	cargo clippy --release --workspace --all-targets -- -D warnings

distribution: needs
	scripts/build-distribution
	scripts/write-manual $(DISTRIBUTION)
	scripts/write-licences $(DISTRIBUTION)/licences

# What is in it stands in Cargo.toml. tests/package.sh installs it.
package: distribution
	@scripts/install-package-needs
	rm -rf $(DISTRIBUTION)/docs
	scripts/write-docs $(DISTRIBUTION)/docs
	cargo deb --no-build

# Builds only what is missing, so that root need not have a toolchain: `make distribution && sudo make install`.
install: $(DISTRIBUTION)/manual
	@scripts/install $(DISTRIBUTION) $(PREFIX) $(DESTDIR)

$(DISTRIBUTION)/manual:
	$(MAKE) distribution
