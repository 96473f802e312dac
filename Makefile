# JACO: build, test, demo, benchmarks. Every target installs what it needs on a Debian 12 machine (root).

SHELL := /bin/bash
CARGO ?= cargo
PREFIX ?= /usr/local
export CARGO_TERM_COLOR ?= auto

.PHONY: help build optimised release systemd test quick fmt lint policy unit integration e2e demo lab sim soak kernel bench install clean

help:
	@echo "make demo     a one-node cluster in a throw-away directory, with an example behind the ingress; NODES=3: three hosts, one dies"
	@echo "make lab      HOSTS=3 hosts on this machine, each with its own network, engine and jacod, to play with; jaco-lab down ends it"
	@echo "make test     everything: format, lints, policy, unit, property, crash and end-to-end tests"
	@echo "make quick    the fast part of it: format, lints, policy, unit tests"
	@echo "make sim      SEEDS=100 simulated clusters that everything happens to, from SEED=1 on; a failure prints its seed and trace"
	@echo "make soak     CUTS=50 cuts of an exclusive service's node, then MINUTES=60 of load; two must never run, nobody be elected"
	@echo "              also PULLS=50 pulled cables, 200 networks at once, all test projects, an upgrade from the last release, and make kernel"
	@echo "make kernel   the mesh and the firewall on Debian's own kernel, with its WireGuard, in an emulator"
	@echo "make bench    the figures, each beside its floor or peer"
	@echo "make systemd  packages, upgrades, metrics and backups on Debian 12 and 13 with a real systemd"
	@echo "make release  KEY=… PUBLIC_KEY=…: signed packages for x86-64 and arm64 in target/dist"
	@echo "make install  programs, units and the service user's file (PREFIX=$(PREFIX)); DESTDIR: into a folder, for a package"

build:
	@.ci/install build
	$(CARGO) build --locked --workspace

optimised:
	@.ci/install build
	$(CARGO) build --locked --release -p jacod -p jaco

# A key pair of minisign; these are the files that `minisign -G` writes.
KEY ?= $(HOME)/.minisign/minisign.key
PUBLIC_KEY ?= minisign.pub
release:
	@.ci/install release
	@packaging/release $(KEY) $(PUBLIC_KEY)

# The rings, fastest first: a typo fails within a minute or two. Every step names the whole workspace, as a build of fewer members
# resolves other features and compiles the libraries once more.
test: quick integration systemd
	@echo "make test: all rings passed"

quick: fmt lint policy unit

fmt:
	@.ci/install build
	@echo "== format"
	$(CARGO) fmt --all --check

lint:
	@.ci/install build
	@echo "== lints"
	$(CARGO) clippy --locked --workspace --all-targets -- -D warnings

policy:
	@echo "== directions, licences, error pages"
	$(CARGO) test --locked --quiet --workspace --test policy

unit:
	@echo "== unit and property tests"
	@.ci/install test
	$(CARGO) test --locked --workspace --lib --bins

# What needs the real thing: openraft's storage suite, power cuts on a loop image, sockets, a real engine, the real programs.
integration:
	@.ci/install test
	@echo "== tests on real disks, sockets and a real engine; the real programs from end to end"
	$(CARGO) build --locked --workspace --bins --tests
	JACO_SIM_SEEDS=$${JACO_SIM_SEEDS:-300} JACO_REQUIRE_ENGINE=1 $(CARGO) test --locked --workspace --test '*' -- --nocapture

# CASES: only those whose names contain one of these words, after the install.
systemd:
	@.ci/install test
	@echo "== packages and upgrades under a real systemd"
	$(CARGO) build --locked --workspace --bins --tests
	@tests/systemd/run $(CASES)

# The end-to-end tests alone.
e2e:
	@.ci/install test
	$(CARGO) build --locked --workspace --bins
	JACO_REQUIRE_ENGINE=1 $(CARGO) test --locked --workspace --test one_node --test restart --test crash --test bad_input --test lab --test cluster --test network --test https --test projects --test soak -- --nocapture

# NODES=3: several hosts, one of which is killed.
NODES ?= 1
demo:
	@NODES=$(NODES) tests/demo/run

# Several hosts, left up: target/debug/jaco-lab says what can be done with them.
HOSTS ?= 3
lab:
	@.ci/install test
	$(CARGO) build --locked --workspace --bins
	@target/debug/jaco-lab up $(HOSTS)

# A failing seed again: make sim SEEDS=1 SEED=n.
SEEDS ?= 100
SEED ?= 1
sim:
	@.ci/install build
	$(CARGO) build --locked --workspace --bins
	@target/debug/jaco-sim --seeds $(SEEDS) --seed $(SEED)

# Exclusive services under cuts (JACO_SOAK_SEED: the order of an earlier run), then load that must elect nobody.
CUTS ?= 50
MINUTES ?= 60
PULLS ?= 50
soak: kernel
	@.ci/install test
	$(CARGO) build --locked --workspace --bins
	JACO_REQUIRE_ENGINE=1 JACO_SOAK_CUTS=$(CUTS) JACO_SOAK_MINUTES=$(MINUTES) $(CARGO) test --locked --workspace --test soak -- --nocapture
	JACO_REQUIRE_ENGINE=1 JACO_SOAK_PULLS=$(PULLS) JACO_SOAK_PULL_SECONDS=30 JACO_SOAK_SCOPES=200 \
		$(CARGO) test --locked --workspace --test network -- --nocapture
	JACO_REQUIRE_ENGINE=1 JACO_SOAK_PROJECTS=1 $(CARGO) test --locked --workspace --test projects -- --nocapture
	JACO_REQUIRE_ENGINE=1 JACO_SOAK_LOSS_MINUTES=10 $(CARGO) test --locked --workspace --test rollouts -- --nocapture packet_loss
	JACO_SOAK=1 tests/systemd/run

kernel:
	@.ci/install kernel
	@tests/kernel/run

bench:
	@.ci/install bench
	@tests/bench/run

# Below PREFIX=/usr everything is where a package has it. Any other prefix has its units in /usr/local/lib, as systemd looks nowhere else.
# PROGRAMS: a folder with jacod and jaco that are built already. Nothing is put into /lib or /bin: a tree below DESTDIR can be unpacked over a
# host, whose own /etc/jaco/jacod.yaml stays as it is.
PROGRAMS ?=
FOLDER = $(or $(PROGRAMS),target/release)
LIB = $(if $(filter /usr,$(PREFIX)),/usr/lib,/usr/local/lib)
install: $(if $(PROGRAMS),,optimised)
	install -D -m 0755 $(FOLDER)/jacod $(DESTDIR)$(PREFIX)/bin/jacod
	install -D -m 0755 $(FOLDER)/jaco $(DESTDIR)$(PREFIX)/bin/jaco
	install -d $(DESTDIR)$(LIB)/systemd/system
	set -e; for unit in systemd/*.service systemd/*.socket; do \
		sed 's|/usr/local/bin/|$(PREFIX)/bin/|' $$unit | install -m 0644 /dev/stdin $(DESTDIR)$(LIB)/systemd/system/$${unit##*/}; \
	done
	install -D -m 0644 systemd/sysusers.conf $(DESTDIR)$(LIB)/sysusers.d/jaco.conf
	[ -n "$(DESTDIR)" ] || [ -e /etc/jaco/jacod.yaml ] || install -D -m 0644 packaging/jacod.yaml /etc/jaco/jacod.yaml

clean:
	$(CARGO) clean
