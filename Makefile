# `make dev` and `make test` both build with the dev profile, and link a prebuilt RocksDB if one is available
# (CONCLAVE_COMPILE_ROCKSDB=1 compiles it instead). Packages and benchmarks use the distribution profile.

.DEFAULT_GOAL := help
BUILT = $(or $(CARGO_TARGET_DIR),target)/debug
RELEASE = $(or $(CARGO_TARGET_DIR),target)/release
DISTRIBUTION = $(or $(CARGO_TARGET_DIR),target)/distribution
PACKAGES = $(or $(CARGO_TARGET_DIR),target)/debian
ARTIFACTS = $(or $(CARGO_TARGET_DIR),target)/artifacts
TESTED_PROGRAM = $(or $(CONCLAVE_TESTED_PROGRAM),$(BUILT)/conclave)
# The second variable is the released name of the first.
STRESS_SECONDS = $(or $(CONCLAVE_STRESS_SECONDS),$(CONCLAVE_HAMMER_SECONDS))
.PHONY: help dev docs client check-macos test test-all release-check scale speed upgrade test-console stress clients terraform references first-day openbao lint bench bench-compare bench-hour bench-siem jepsen soak planted simulate lifecycle fuzz properties regions checks quick-start helm-rollout release distribution package install deps browser-and-binary needs

# Options for `conclave dev`, as in: make dev DEV="--fresh --nodes 5"
DEV ?=
# Arguments for `cargo nextest run`, as in: make test TEST="--test product smoke::" or TEST="-p conclave-state-machine --lib"
TEST ?=
# Options for `conclave-jepsen run` and `soak`, as in: make jepsen JEPSEN="--seed 7 --nodes 5 --mixed"
JEPSEN ?=
HOURS ?= 1
# Options for `conclave-benchmark run`, as in: make bench BENCH="--only put,get --rounds 1"
BENCH ?=
# The other binaries that `make bench` compares with. By default they are built or installed; an empty one is left out,
# as in: make bench BASELINE=/tmp/conclave VAULT=
# A BASELINE of your own also replaces OLDER_BASELINE, which is compared with a million secrets. Without NEWER_ETCD, Debian's etcd is used.
BASELINE ?= $$(scripts/build-baseline)
OLDER_BASELINE ?= $(if $(filter file,$(origin BASELINE)),$$(scripts/build-baseline 96c3294))
NEWER_ETCD ?= $$(scripts/install-etcd)
VAULT ?= $$(scripts/install-vault-server)
# The two `conclave` binaries of `make bench-compare`.
BEFORE ?=
AFTER ?=
MINUTES ?= 60
# The OpenBao binary, as in: make openbao OPENBAO=/usr/bin/bao
OPENBAO ?=
# The Debian package of `make quick-start`. By default it is built.
PACKAGE ?=
# The number of seeds and the first one, as in: make simulate SEEDS=1000 FIRST=1. SEED=7 runs a single seed.
SEEDS ?= 100
FIRST ?= 1
SEED ?=
# The time per fuzz target, and a substring that selects targets, as in: make fuzz SECONDS=600 TARGET=name::
SECONDS ?= 60
TARGET ?=
# A bug to plant in the product, to check that the simulation finds it, as in: make simulate PLANT=LogNotSynced
PLANT ?=
# The steps of `make release-check`, as in: make release-check STEPS="jepsen planted". STEPS=--list shows their state.
STEPS ?=
# The destination of `make install`, as in: make install PREFIX=/usr DESTDIR=/tmp/image
PREFIX ?= /usr/local
DESTDIR ?=

help:
	@echo 'Develop:'
	@echo '  make dev                    build, and run a three-node cluster on loopback; installs missing dependencies'
	@echo '                              DEV="--fresh --demo" fills it with example data for the web console'
	@echo '  make client                 build the client for laptops, without the server: target/release/conclave-client'
	@echo '  make test                   run the unit, API and CLI tests; select some with TEST="--test product streams::"'
	@echo '  make test-all               also run fault and stress tests, long simulations and third-party clients'
	@echo '  make release-check          run all that a release needs, for hours; resumes on the same commit (needs root)'
	@echo '  make lint                   run rustfmt and clippy, with warnings denied'
	@echo '  make docs                   build the manual as a static site in target/site, and check its links (needs micromamba)'
	@echo '  make check-macos            type-check the client for macOS on ARM64'
	@echo 'Test against other software:'
	@echo '  make clients                test with OpenTofu, SOPS, cosign, Spring, Vault and more (needs Go, Python, Maven)'
	@echo '  make terraform              move a Vault that Terraform manages, and apply to new clusters; part of make clients'
	@echo '  make references             compare with a real Vault 2.0, Vault Agent and Kubernetes API server'
	@echo '  make test-console           test every page of the web console in Chromium; make test-all has only the core tests'
	@echo '  make first-day              set up a team by CLI and in the console, with a real OIDC provider and Kubernetes'
	@echo '  make openbao OPENBAO=PATH   test an import from OpenBao; PATH is its bao binary'
	@echo '  make upgrade                test a rolling upgrade from the last release, and its CLI against this build'
	@echo '  make helm-rollout           test rolling updates of the Helm chart against a real Kubernetes API server'
	@echo '  make quick-start            run docs/quick-start.md with the Debian package, in network namespaces (needs root)'
	@echo 'Search for bugs:'
	@echo '  make stress                 run the stress tests for a minute each, three times as long as make test-all does'
	@echo '  make scale                  run the tests with very much data, and those that measure'
	@echo '  make jepsen                 inject faults into real nodes for a few minutes and check the history (needs root)'
	@echo '  make soak HOURS=n           the same for hours, with every fault and combinations of them (needs root)'
	@echo '  make regions                rehearse the loss of a region across network namespaces (needs root)'
	@echo '  make checks                 break real nodes, and see every alert and doctor check report it and clear (needs root)'
	@echo '  make planted                check that the Jepsen harness finds deliberately planted bugs (needs root)'
	@echo '  make simulate               run the deterministic simulation with many seeds (SEEDS=1000) or one (SEED=7)'
	@echo '  make lifecycle              compare what Conclave says with what credentials can do, for 45 minutes or one SEED=7'
	@echo '  make fuzz SECONDS=60        fuzz the parsers of network, disk and user input, for SECONDS each'
	@echo '  make properties             run make test with a random seed for the property tests; SEED=7 replays one'
	@echo 'Measure:'
	@echo '  make bench                  compare with earlier releases, etcd and Vault, within an hour; writes docs/performance.md and the full report'
	@echo '  make bench-compare          compare two conclave binaries in about two minutes: BEFORE=PATH AFTER=PATH'
	@echo '  make bench-hour MINUTES=60  run a mixed load and report memory, files and latency over time'
	@echo '  make speed                  check the minimum speeds of the CRUD API and of policies, in an optimized build'
	@echo '  make bench-siem             measure the delivery of audit entries to a slow receiver'
	@echo 'Release:'
	@echo '  make release                build the archives, the Debian package, SBOMs and checksums in target/artifacts'
	@echo '  make distribution           build the optimized binary, man pages, shell completions and licence file'
	@echo '  make package                build a Debian package in target/debian'
	@echo '  make install                install the optimized build and systemd units under PREFIX=/usr/local (needs root)'

deps:
	@scripts/install-build-deps
	@scripts/install-rocksdb
	@scripts/install-node

# The released name of `deps`.
needs: deps

dev: deps
	RUSTC_WRAPPER="$${RUSTC_WRAPPER-$(CURDIR)/scripts/rustc-for-development}" cargo build --workspace --bin conclave
	@$(BUILT)/conclave dev $(DEV)

# Selecting only this package keeps the server from enabling features in its dependencies. It needs nothing from `deps`.
client:
	cargo build --release --package conclave-cli-standalone

check-macos:
	scripts/check-macos

# It compiles nothing, so it needs nothing from `deps`.
docs:
	@scripts/write-site

# Tests that need a missing program are skipped and listed at the end. With CONCLAVE_NO_SKIPS=1 they fail instead.
test: deps
	@scripts/test $(TEST)

# Stress tests run for at least two windows of the audit log's aggregation.
test-all: deps
	@CONCLAVE_STRESS_SECONDS=$(or $(STRESS_SECONDS),20) scripts/test --all-tiers $(TEST)

release-check:
	@scripts/release-check $(STEPS)

stress: deps
	@CONCLAVE_STRESS_SECONDS=$(or $(STRESS_SECONDS),60) scripts/test --test product --test faults stress:: enrolment::keys_and_devices_survive_faults
	@scripts/test --test databases -- --ignored leases::

# The names of `#[ignore]`d tests, by the target that runs them.
CLIENT_TESTS = vault::clients:: scaleway::clients:: crud::decision_point:: import_vault:: bridges::collectors:: \
  provider::programs:: lists::nginx:: proxy::stream_clients::
REFERENCE_TESTS = manual::examples:: vault_reference:: authorization::agent:: providers::kube_apiserver:: \
  drivers::mysql::mysql_ database_drivers::mysql_ ::reference:: ldap::active_directory:: github::failures::
SPEED_TESTS = crud::latency:: a_million_decisions_a_second a_team_among_2000
# Child processes of other tests, and generators of fixtures.
NOT_TESTS = one_seed fatal_log:: panics:: ::hold_a_log ::another_machine _on_request

# Tests with large third-party programs that call the APIs or that nodes call. Building them takes minutes.
clients: deps
	@scripts/test --test product --test logins -- --ignored $(CLIENT_TESTS)
	@$(MAKE) terraform

terraform: deps
	cargo build --workspace --bin conclave
	tests/terraform/run $(TEST)

# Tests against a real Vault 2.0, Vault Agent, kube-apiserver and MySQL, from conda-forge.
references: deps
	@scripts/install-kubernetes-deps --without-networking >/dev/null
	@scripts/test --test product --test databases --test white_box --test logins -- --ignored $(REFERENCE_TESTS)

# Benchmarks with a minimum speed, which only an optimized build reaches.
speed: distribution
	@CONCLAVE_TESTED_PROGRAM="$(DISTRIBUTION)/conclave" scripts/test --test product -- --ignored $(SPEED_TESTS)
	cargo test --release --package conclave-vault-policy --lib -- --ignored $(SPEED_TESTS)

# Every other ignored test, so that `make release-check` misses none.
scale: deps
	@scripts/test -- --ignored $(addprefix --skip ,$(CLIENT_TESTS) $(REFERENCE_TESTS) $(SPEED_TESTS) $(NOT_TESTS) many_seeds_hold many_years_hold)

browser-and-binary: deps
	@scripts/install-console-deps
	@test -x "$${CONCLAVE_CHROMIUM:-/usr/bin/chromium}" || scripts/install-bridge-deps
	cargo build --workspace --bin conclave

test-console: browser-and-binary
	@CONCLAVE_TESTED_PROGRAM="$(TESTED_PROGRAM)" npm --prefix console test

# An administrator's first day, by CLI and in Chromium. See docs/dev/testing.md.
first-day: browser-and-binary
	@kubernetes="$$(scripts/install-kubernetes-deps --without-networking)" && CONCLAVE_KUBERNETES_DIR="$$kubernetes" \
	  CONCLAVE_TESTED_PROGRAM="$(TESTED_PROGRAM)" npm --prefix console run first-day

# The Vault import tests, with OpenBao as the source.
openbao: deps
	@test -x "$(OPENBAO)" || { echo 'OPENBAO must be the path of the bao binary: make openbao OPENBAO=PATH' >&2; exit 2; }
	@CONCLAVE_VAULT_SERVER="$(OPENBAO)" \
	  scripts/test --test product -- --ignored import_vault::

# Run this on an otherwise idle host. Data is stored in target/benchmark unless you pass BENCH="--folder ...".
bench: deps
	@scripts/install-bench-deps $(if $(NEWER_ETCD),,--etcd)
	scripts/build-distribution
	@baseline="$(BASELINE)" && older="$(OLDER_BASELINE)" && etcd="$(NEWER_ETCD)" && vault="$(VAULT)" && \
	  scripts/with-max-open-files $(DISTRIBUTION)/conclave-benchmark run \
	  $${baseline:+--baseline "$$baseline"} $${older:+--older-baseline "$$older"} \
	  $${etcd:+--newer-etcd "$$etcd"} $${vault:+--vault "$$vault"} $(BENCH)

# The load generator shares the CPUs with the nodes, so it is optimized too.
bench-compare: deps
	@test -x "$(BEFORE)" && test -x "$(AFTER)" || { echo 'Name two conclave binaries: make bench-compare BEFORE=PATH AFTER=PATH' >&2; exit 2; }
	cargo build --release --workspace --bin conclave-benchmark
	@scripts/with-max-open-files $(RELEASE)/conclave-benchmark compare "$(BEFORE)" "$(AFTER)" $(BENCH)

bench-hour: deps
	@scripts/install-bench-deps
	scripts/build-distribution
	@scripts/with-max-open-files $(DISTRIBUTION)/conclave-benchmark hour --minutes $(MINUTES) $(BENCH)

bench-siem: deps
	@scripts/test --test product --no-capture -- --ignored bridges::siem::throughput

# The harness's exit code 2 (too few operations for a verdict) is also a failure. See docs/dev/testing.md.
jepsen: deps
	@scripts/install-jepsen-deps
	cargo build --workspace --bin conclave --bin conclave-jepsen
	@scripts/with-max-open-files $(BUILT)/conclave-jepsen run $(JEPSEN)

# Builds a separate binary with planted bugs, and checks that the harness finds each. The normal binary is rebuilt
# before anything runs.
planted: deps
	@scripts/install-jepsen-deps
	cargo build --workspace --bin conclave --features conclave/planted-faults
	cp $(BUILT)/conclave $(BUILT)/conclave-with-planted-faults
	cargo build --workspace --bin conclave --bin conclave-jepsen
	@scripts/with-max-open-files $(BUILT)/conclave-jepsen planted --conclave $(BUILT)/conclave-with-planted-faults

soak: deps
	@scripts/install-jepsen-deps
	cargo build --workspace --bin conclave --bin conclave-jepsen
	@scripts/with-max-open-files $(BUILT)/conclave-jepsen soak --hours $(HOURS) $(JEPSEN)

# A failing seed prints the command that replays it. SIMULATE_TRACE=file writes every event of one seed.
simulate: deps
	SIMULATE_FIRST=$(or $(SEED),$(FIRST)) SIMULATE_SEEDS=$(if $(SEED),1,$(SEEDS)) SIMULATE_PLANT=$(PLANT) \
	  scripts/with-max-open-files cargo test --workspace --test simulation -- --ignored --exact many_seeds_hold --nocapture

# By default, as many seeds as fit in 45 minutes, and at least 20. CONCLAVE_TESTED_PROGRAM=PATH tests another binary.
# The theme `upgrade` starts with the last release, which the first run builds. CONCLAVE_RELEASED_PROGRAM=PATH names your own.
given = $(if $(filter-out file,$(origin $(1))),$($(1)))
lifecycle: deps
	@case upgrade in "$$LIFECYCLE_THEME"*) \
	  CONCLAVE_RELEASED_PROGRAM=$${CONCLAVE_RELEASED_PROGRAM:-$$(scripts/build-baseline --dev)} || exit; \
	  export CONCLAVE_RELEASED_PROGRAM ;; \
	esac; \
	LIFECYCLE_FIRST=$(or $(SEED),$(FIRST)) LIFECYCLE_SEEDS=$(if $(SEED),1,$(or $(call given,SEEDS),20)) \
	  LIFECYCLE_MINUTES=$(or $(call given,MINUTES),$(if $(SEED)$(call given,SEEDS),0,45)) \
	  scripts/test --test lifecycle --no-capture -- --ignored many_years_hold

# `scripts/fuzz seeds` and `scripts/fuzz keep` maintain the corpora. See docs/dev/testing.md.
fuzz: deps
	cargo build --workspace --bin conclave
	@scripts/fuzz $(SECONDS) $(TARGET)

# Property tests have a fixed seed in `make test`. This runs them with a random one, or with SEED.
properties: deps
	@seed=$(or $(SEED),$$(od -An -N4 -tu4 /dev/urandom | tr -d ' ')); echo "replay with: make properties SEED=$$seed"; \
	  PROPTEST_RNG_SEED=$$seed $(MAKE) test

# The first run also builds the last release.
upgrade: deps
	cargo build --workspace --bin conclave
	python="$$(scripts/install-tool python)" && PATH="$$python/bin:$$PATH" tests/upgrade.sh
	tests/compatibility/commands/replay.py "$$(scripts/build-baseline --dev)" $(BUILT)/conclave
	CONCLAVE_RELEASED_MANUAL=1 scripts/test --all-tiers --test databases --test logins of_the_manual_work botocore_log_in

helm-rollout: deps
	cargo build --workspace --bin conclave
	tests/helm-rollout.sh

regions: deps
	cargo build --workspace --bin conclave
	tests/regions.py

checks: deps
	@scripts/install-monitoring-deps
	cargo build --workspace --bin conclave
	tests/checks/run $(TEST)

quick-start: $(if $(PACKAGE),,package)
	tests/quick-start.py $(PACKAGE)

lint: deps
	cargo fmt --all --check
	cargo clippy --workspace --all-targets -- -D warnings

# The client is built alone, so that the server enables no feature in its dependencies, and first, because it fails sooner.
# tests/release.sh tests the result.
release: deps
	@scripts/release-commit >/dev/null
	@scripts/install-release-deps
	cargo build --locked --profile distribution --package conclave-cli-standalone
	scripts/build-distribution --no-benchmark --locked
	rm -rf "$(ARTIFACTS)"
	scripts/assemble-release "$(DISTRIBUTION)" "$(ARTIFACTS)"

distribution: deps
	scripts/build-distribution --no-benchmark
	scripts/write-manual $(DISTRIBUTION)
	scripts/write-licences $(DISTRIBUTION)/licences

# Cargo.toml lists the package's contents. tests/package.sh tests it.
package: distribution
	scripts/write-package $(DISTRIBUTION)/conclave $(PACKAGES)

# Builds only if the output is missing, so root needs no toolchain: `make distribution && sudo make install`.
install: $(DISTRIBUTION)/manual
	@scripts/install $(DISTRIBUTION) $(PREFIX) $(DESTDIR)

$(DISTRIBUTION)/manual:
	$(MAKE) distribution
