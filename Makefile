# JACO: build, test, demo, benchmarks. As root on Debian, a target installs what it needs.

SHELL := /bin/bash
CARGO ?= cargo
PREFIX ?= /usr/local
export CARGO_TERM_COLOR ?= auto

.PHONY: help build optimised package release client apt-repository site signing-keys publish test test-full soak quick case demo lab sim bench docs install clean

help:
	@echo "make demo      a cluster of one node with an example; NODES=3: three, one dies"
	@echo "make install   build, and install the programs and their service in $(PREFIX)"
	@echo "make package   an unsigned .deb for servers like this one, in target/package"
	@echo "make release   KEY=… PUBLIC_KEY=…: signed packages in target/dist"
	@echo "make client    only the client, also on macOS, in target/client"
	@echo "make site      APT_KEY=…: the manual and a signed apt repository, in target/site"
	@echo "make quick     format, lints, policy and unit tests; installs nothing"
	@echo "make test      what CI runs: lints, in-process tests, and some host cases"
	@echo "make test-full every case, in resumable shards; SHARD=1 runs one"
	@echo "make soak      the long cases, in resumable shards; takes hours"
	@echo "make case      CASE=name: the cases that match; without CASE, their names"
	@echo "make sim       SEEDS=100 simulated clusters, from SEED=1 on"
	@echo "make lab       HOSTS=3 hosts on this machine to play with"
	@echo "make bench     the benchmarks, each beside its baseline or peer"
	@echo "make docs      the manual as a website with search, in target/book"

build:
	@.ci/install build
	$(CARGO) build --locked --workspace

optimised:
	@.ci/install build
	$(CARGO) build --locked --release -p jacod -p jaco

# PROGRAMS: a folder with jacod and jaco that are built already, for `make package` and `make install`.
PROGRAMS ?=
FOLDER = $(or $(PROGRAMS),target/release)
# NATIVE: if those binaries are cross-compiled, a directory with native ones, which generate the man pages and shell completions.
NATIVE ?=

package: $(if $(PROGRAMS),,optimised)
	@rm -rf target/package
	@FORMATS=$${FORMATS:-deb} packaging/pack $$(uname -m) $(FOLDER) target/package
	@echo "Copy this to each server, and install it there:" target/package/*

# A key pair of minisign; these are the files that `minisign -G` writes.
KEY ?= $(HOME)/.minisign/minisign.key
PUBLIC_KEY ?= minisign.pub
release:
	@packaging/release $(KEY) $(PUBLIC_KEY)

client:
	JACO_RELEASE_URL=$(RELEASE_URL) $(if $(wildcard $(PUBLIC_KEY)),JACO_RELEASE_KEY=$$(tail -n 1 $(PUBLIC_KEY))) \
		$(CARGO) build --locked --release -p jaco
	@packaging/pack-client $$(uname -m | sed s/arm64/aarch64/)-$(if $(filter Darwin,$(shell uname)),macos,linux) target/release/jaco target/client

DIST ?= target/dist
REPOSITORY ?= target/site/apt
apt-repository:
	@.ci/install apt
	@packaging/apt-repository $(DIST) $(REPOSITORY) $(APT_KEY)

site: docs apt-repository
	cp -r target/book/. target/site

# For a workflow, which has the keys in variables.
signing-keys:
	@umask 077; printenv MINISIGN_KEY >$(KEY) && printenv OPENPGP_KEY >$(APT_KEY)

# Uploads target/dist as the GitHub release of TAG.
publish:
	gh release create $(TAG) --verify-tag --notes-file CHANGELOG.md $(DIST)/*

test:
	$(if $(SHARD),$(error make test has no shards. Run: make test-full SHARD=$(SHARD)))
	@tests/run

test-full:
	@tests/run full $(SHARD)

soak:
	@tests/run soak $(SHARD)

# Every command names the whole workspace, as a build of fewer members resolves other features and compiles the libraries once more.
quick:
	@.ci/install compiler
	tests/check-rust
	$(CARGO) test --locked --workspace --lib --bins --test policy

case:
	@tests/run case $(CASE)

# NODES=3: several hosts, one of which is killed.
NODES ?= 1
demo:
	@NODES=$(NODES) tests/demo/run

# Several hosts, left up: target/debug/jaco-lab says what can be done with them.
HOSTS ?= 3
lab:
	@.ci/install build lab
	$(CARGO) build --locked --workspace --bins
	@target/debug/jaco-lab up $(HOSTS)

# A failing seed again: make sim SEEDS=1 SEED=n.
SEEDS ?= 100
SEED ?= 1
sim:
	@.ci/install build
	$(CARGO) build --locked --workspace --bins
	@target/debug/jaco-sim --seeds $(SEEDS) --seed $(SEED)

bench:
	@.ci/install build lab images sshd registry haproxy s3 watchers browser gvisor e2b kernel drbd peers
	@tests/bench/run

# Elsewhere than on Debian as root, put mdbook and lychee on the PATH.
docs: export PATH := $(PATH):/var/cache/jaco-lab/docs/bin
docs:
	@type mdbook lychee >/dev/null 2>&1 || .ci/install docs
	mdbook build docs
	lychee --offline --include-fragments --no-progress --exclude-path '404\.html$$' target/book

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
	@packaging/install-help $(or $(NATIVE),$(FOLDER)) $(DESTDIR)$(PREFIX)/share
	@[ -n "$(DESTDIR)" ] || [ -e /etc/jaco/jacod.yaml ] || install -D -m 0644 packaging/jacod.yaml /etc/jaco/jacod.yaml
	@[ -n "$(DESTDIR)" ] || packaging/activate $(LIB) $(if $(wildcard $(LIB)/systemd/system/jaco.service),again)

clean:
	$(CARGO) clean
