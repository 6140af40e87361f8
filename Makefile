# make help lists the targets.
GO      ?= go
SEEDS   ?= $(if $(filter sim,$(MAKECMDGOALS)),20000,$(if $(filter damage,$(MAKECMDGOALS)),200,$(if $(LONG),2000,400)))
VERSION ?= $(shell git describe --always --dirty 2>/dev/null || echo devel)
LDFLAGS  = -X main.version=$(VERSION)

# Without paths in its output, Go compiles a package once for all targets and all clones.
export GOFLAGS := $(filter-out -trimpath,$(shell $(GO) env GOFLAGS 2>/dev/null)) -trimpath

# Programs that scripts/deps.sh has unpacked.
export PATH := $(PATH):$(CURDIR)/.cache/tools/bin

PREFIX  ?= /usr/local
DESTDIR ?=
BIN     ?= bin
DIST    ?= dist

MINUTES ?= 10
NODES   ?=
AWAY    ?= 60s
MIB     ?=

.PHONY: help build install dist image test test-ci test-release test-long test-quick test-race test-matrix test-programs demo bench sim soak overload differential ids damage common-faults away fuzz lint docs reference fmt proto deps clean

help: ## list the targets
	@grep -E '^[a-z-]+:.*##' $(MAKEFILE_LIST) | awk -F ':.*## ' '{printf "  make %-12s %s\n", $$1, $$2}'

build: ## build mtmd, mtmctl and mtm-referee into bin/
	$(GO) build -ldflags "$(LDFLAGS)" -o "$(BIN)/" ./cmd/...

install: build ## install programs, units, man pages and completions below PREFIX=/usr/local (and DESTDIR=)
	BIN="$(BIN)" PREFIX="$(PREFIX)" DESTDIR="$(DESTDIR)" scripts/install.sh

dist: ## build .deb, .rpm and a tarball into dist/ (ARCH="amd64 arm64"; VERSION= names a release)
	@GO="$(GO)" VERSION="$(VERSION)" DIST="$(DIST)" ARCH="$(ARCH)" scripts/dist.sh

image: ## build the container image localhost/mtm (IMAGE=; BASE= and PG= choose the base image and PostgreSQL; ENGINE=docker)
	@GO="$(GO)" VERSION="$(VERSION)" scripts/image.sh

deps: ## install PostgreSQL if it is missing (as root), or say what is missing
	@scripts/deps.sh

test: deps ## in ten minutes: lint, unit tests, simulator, the main cluster tests (STEP= runs one step or job; LONG=1: full size, then test-long)
	@SEEDS=$(SEEDS) scripts/test.sh test
	@$(if $(LONG),$(if $(STEP),,$(MAKE) test-long))

test-ci: ## what CI runs after make test: changed tests, those that changed paths name, then the longest waiting (BUDGET=42 minutes; SINCE=commit)
	@export BEGAN=$${BEGAN:-$$(date +%s)}; scripts/deps.sh long && SEEDS=$(SEEDS) scripts/test.sh test-ci

test-release: LONG = 1
test-release: ## everything, at full size, with new seeds, and on PostgreSQL 15 to 19; it resumes where it stopped
	@scripts/deps.sh long
	@scripts/deps.sh programs
	@LONG=$(LONG) SEEDS=$(SEEDS) scripts/test.sh test-release

test-long: ## all that CI runs in turn, without a budget: the other cluster tests, packages, upgrades, -race (STEP= runs one step or job)
	@scripts/deps.sh long
	@SEEDS=$(SEEDS) scripts/test.sh test-long

test-quick: deps ## vet, unit tests, some simulator seeds, one real cluster
	@scripts/test.sh test-quick

test-race: deps ## unit tests and one real cluster with -race
	@scripts/test.sh test-race

test-matrix: deps ## core scenarios on PostgreSQL 15 to 19 and on a mixed cluster, and unit tests on 16 to 18
	@scripts/deps.sh test
	@scripts/test.sh test-matrix

test-programs: ## install Debian's PowerDNS, Tryton, Kea, Bacula and Redmine on clusters, and run each on two nodes (PROGRAM=Kea: only that one)
	@scripts/deps.sh programs
	@$(GO) test ./testcluster/internal/programs -count=1 -v -timeout 80m -run 'Test$(PROGRAM)'

demo: deps build ## three nodes, in one minute
	@scripts/demo.sh

bench: deps build ## measure against Galera, PgBouncer and one PostgreSQL, and write docs/performance.md (QUICK=1: shorter; BENCH=-h lists the options)
	@scripts/deps.sh bench
	@$(GO) run ./testcluster/bench $(if $(QUICK),-quick) $(if $(QUICK)$(BENCH),$(BENCH),-page docs/performance.md)

sim: ## simulate SEEDS seeds: crashes and cuts, elections and recovery, members, a referee
	@SEEDS=$(SEEDS) scripts/sim.sh

soak: deps ## random faults on real clusters for MINUTES each: all, or NODES=3, NODES=2+1, NODES=databases or NODES=queue; SEED= repeats a choice
	@LONG=1 MTM_MEMORY_DIR=$${TMPDIR:-/tmp} MTM_SOAK=$(MINUTES)m MTM_SOAK_SEED=$(SEED) MTM_KEEP=1 $(GO) test ./testcluster/scenario -count=1 -v -timeout 0 \
		-run 'TestSoak$(if $(NODES),/$(if $(filter 2%,$(NODES)),two,$(subst 3,three,$(NODES))))'

overload: deps ## MINUTES of overload on all nodes, with loads of a million rows; no node may be excluded
	@LONG=1 MTM_MEMORY_DIR=$${TMPDIR:-/tmp} MTM_OVERLOAD=$(MINUTES)m MTM_KEEP=1 $(GO) test ./testcluster/scenario -count=1 -v -timeout 0 -run TestOverloadExcludesNobody

differential: deps ## generated SQL on a cluster and on one plain PostgreSQL for MINUTES; SEED= is the first episode, MINUTES=0 runs only that
	@MTM_DIFFERENTIAL=$(MINUTES)m MTM_DIFFERENTIAL_SEED=$(SEED) $(GO) test ./testcluster/differential -count=1 -v -timeout 0

ids: deps ## random programs on sequences, checked against a model of one server: SEEDS=2000 programs; SEED= is the first
	@MTM_SEEDS=$(or $(SEEDS),2000) MTM_SEED=$(SEED) $(GO) test ./testcluster/ids -count=1 -v -timeout 0 -run TestIDsFollowTheModel

damage: deps ## damage random pages, and follow mtmctl's advice: SEEDS=200 seeds; SEED= is the first
	@MTM_DAMAGE_SEEDS=$(SEEDS) MTM_DAMAGE_SEED=$(SEED) $(GO) test ./testcluster/scenario -count=1 -v -timeout 0 -run TestDamagedPagesAreRepaired

common-faults: deps ## give each lasting fault to all nodes at once, and follow mtm's advice; FAULT= is a pattern such as space/WAL
	@LONG=1 MTM_KEEP=1 $(GO) test ./testcluster/scenario -count=1 -v -timeout 0 -run 'TestCommonFaults$$/$(FAULT)'

away: deps ## a node comes back under full load after AWAY=60s, or after MIB= of changes that it missed
	@MTM_AWAY=$(AWAY) MTM_AWAY_MIB=$(MIB) MTM_KEEP=1 $(GO) test ./testcluster/scenario -count=1 -v -timeout 0 -run 'TestAway$$'

fuzz: ## fuzz every parser for MINUTES each, JOBS=1 at a time; TARGETS= is a pattern
	@MINUTES=$(MINUTES) scripts/fuzz.sh

lint: ## run golangci-lint on the newer Go files
	@scripts/lint.sh

docs: ## build the manual as a site with search, into dist/manual (SERVE=1: show it on 127.0.0.1:8000)
	@scripts/deps.sh docs
	@PYTHONDONTWRITEBYTECODE=1 mkdocs $(if $(SERVE),serve,build --quiet) --config-file scripts/site/mkdocs.yml

reference: deps ## update the lists of the manual that are generated from the code
	$(GO) test ./daemon/config ./cmd/mtmd ./sql/schema ./cmd/mtmctl -run 'Reference$$' -update

fmt: ## format the code
	gofmt -w $$(git ls-files '*.go')

proto: ## generate proto/mtmpb
	$(GO) generate ./proto/mtmpb

clean: ## remove what was built
	rm -rf bin dist .cache
