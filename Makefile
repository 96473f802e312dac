# JACO: build, test, demo, benchmarks. Every target installs what it needs on a Debian 12 machine (root).

SHELL := /bin/bash
CARGO ?= cargo
PREFIX ?= /usr/local
export CARGO_TERM_COLOR ?= auto

.PHONY: help build optimised package release systemd test quick case demo lab sim soak kernel conformance bench install clean

help:
	@echo "make demo     a cluster of one node with an example; NODES=3: three, one dies"
	@echo "make install  build, and install the programs and their service in $(PREFIX)"
	@echo "make package  an unsigned .deb for servers like this one, in target/package"
	@echo "make release  KEY=… PUBLIC_KEY=…: signed packages in target/dist"
	@echo "make test     what CI runs; ends with a table of its steps"
	@echo "make quick    format, lints, policy and unit tests"
	@echo "make case     CASE=name: one case on real hosts; without CASE, their names"
	@echo "make systemd  packages and upgrades under a real systemd; CASES picks some"
	@echo "make kernel   the mesh and the firewall on Debian's kernel, in an emulator"
	@echo "make sim      SEEDS=100 simulated clusters, from SEED=1 on"
	@echo "make soak     make test with the full counts and the long cases; hours"
	@echo "make lab      HOSTS=3 hosts on this machine to play with"
	@echo "make bench    the figures, each beside its floor or peer"

build:
	@.ci/install build
	$(CARGO) build --locked --workspace

optimised:
	@.ci/install build
	$(CARGO) build --locked --release -p jacod -p jaco

# PROGRAMS: a folder with jacod and jaco that are built already, for `make package` and `make install`.
PROGRAMS ?=
FOLDER = $(or $(PROGRAMS),target/release)

package: $(if $(PROGRAMS),,optimised)
	@rm -rf target/package
	@FORMATS=$${FORMATS:-deb} packaging/pack $$(uname -m) $(FOLDER) target/package
	@echo "Copy this to each server, and install it there:" target/package/*

# A key pair of minisign; these are the files that `minisign -G` writes.
KEY ?= $(HOME)/.minisign/minisign.key
PUBLIC_KEY ?= minisign.pub
release:
	@.ci/install release
	@packaging/release $(KEY) $(PUBLIC_KEY)

test:
	@tests/run

# Every command names the whole workspace, as a build of fewer members resolves other features and compiles the libraries once more.
quick:
	@.ci/install lab
	$(CARGO) fmt --all --check
	$(CARGO) clippy --locked --workspace --all-targets -- -D warnings
	$(CARGO) test --locked --workspace --lib --bins --test policy

case:
	@tests/run case "$(CASE)"

# CASES: only those whose names contain one of these words, after the install.
systemd:
	@.ci/install test
	@echo "== packages and upgrades under a real systemd"
	$(CARGO) build --locked --workspace --bins --tests
	@tests/systemd/run $(CASES)

# NODES=3: several hosts, one of which is killed.
NODES ?= 1
demo:
	@NODES=$(NODES) tests/demo/run

# Several hosts, left up: target/debug/jaco-lab says what can be done with them.
HOSTS ?= 3
lab:
	@.ci/install lab
	$(CARGO) build --locked --workspace --bins
	@target/debug/jaco-lab up $(HOSTS)

# A failing seed again: make sim SEEDS=1 SEED=n.
SEEDS ?= 100
SEED ?= 1
sim:
	@.ci/install build
	$(CARGO) build --locked --workspace --bins
	@target/debug/jaco-sim --seeds $(SEEDS) --seed $(SEED)

# One suite at a time, as an hour of load would disturb the others. The releases are built first, not beside a lab.
CUTS ?= 50
MINUTES ?= 60
PULLS ?= 50
soak:
	@.ci/install test
	awk '!/^#/ { print $$1 }' tests/released/commits | xargs -n 1 tests/released/build
	CARGO_PROFILE_DEV_DEBUG_ASSERTIONS=true JACO_SOAK=1 JACO_LANES=1 JACO_SIM_SEEDS=300 \
		JACO_SOAK_CUTS=$(CUTS) JACO_SOAK_MINUTES=$(MINUTES) JACO_SOAK_PULLS=$(PULLS) tests/run

# The OCI distribution suite against the registry on loopback. It needs Go 1.24 or later.
CONFORMANCE = github.com/opencontainers/distribution-spec/conformance@v0.0.0-20260831232431-97274622c111
conformance:
	GOBIN=$(CURDIR)/target/go go install $(CONFORMANCE)
	JACO_CONFORMANCE=$(CURDIR)/target/go/conformance cargo test --locked --workspace --lib -- --ignored the_oci_conformance

kernel:
	@.ci/install kernel
	@tests/kernel/run

bench:
	@.ci/install bench
	@tests/bench/run

# Below PREFIX=/usr everything is where a package has it. Any other prefix has its units in /usr/local/lib, as systemd looks nowhere else.
# Nothing is put into /lib or /bin: a tree below DESTDIR can be unpacked over a host, whose own /etc/jaco/jacod.yaml stays as it is.
LIB = $(if $(filter /usr,$(PREFIX)),/usr/lib,/usr/local/lib)
# make expands the whole recipe before it runs a line, so `again` tells of the unit of an earlier install.
install: $(if $(PROGRAMS),,optimised)
	@install -D -m 0755 $(FOLDER)/jacod $(DESTDIR)$(PREFIX)/bin/jacod
	@install -D -m 0755 $(FOLDER)/jaco $(DESTDIR)$(PREFIX)/bin/jaco
	@install -d $(DESTDIR)$(LIB)/systemd/system
	@set -e; for unit in systemd/*.service systemd/*.socket; do \
		sed 's|/usr/local/bin/|$(PREFIX)/bin/|' $$unit | install -m 0644 /dev/stdin $(DESTDIR)$(LIB)/systemd/system/$${unit##*/}; \
	done
	@install -D -m 0644 systemd/sysusers.conf $(DESTDIR)$(LIB)/sysusers.d/jaco.conf
	@[ -n "$(DESTDIR)" ] || [ -e /etc/jaco/jacod.yaml ] || install -D -m 0644 packaging/jacod.yaml /etc/jaco/jacod.yaml
	@[ -n "$(DESTDIR)" ] || packaging/activate $(LIB) $(if $(wildcard $(LIB)/systemd/system/jaco.service),again)

clean:
	$(CARGO) clean
