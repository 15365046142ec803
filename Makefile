# What people do with a checkout of vacnet. `make` alone lists it.
#
# Every target that needs the environment makes it first (tools/bootstrap): nothing to install by hand
# but git, make and Python 3.11 or newer with venv.

SHELL := /bin/sh
# Empty: tests start some thousand programs, and each would compile all that it imports.
export PYTHONDONTWRITEBYTECODE :=
PYTHON_BIN := .venv/bin/python

# make demo FACTORIES=5 SEED=7 TILES=96 MODEL=docker
MODEL ?= process
FACTORIES ?= 3
SEED ?= 1
TILES ?=
# make testbed TESTBED="partition 1,2 / 3,4,5"; without Docker here: TESTBED="up 5 --way spaces"
TESTBED ?= up 5
# make test TESTS=tests/unit/gossip; make test-all SUBJECT="libvirt or cloud_init" (words in paths and names)
TESTS ?= tests
SUBJECT ?=
# make test-all PART="testbed guests"; tests/parts.py lists the parts, and which are "routine" or "heavy"
PART ?=
# make test-all SINCE=origin/main selects the tests of the files that differ from that commit
SINCE ?=
# make test-all RESUME=1 leaves out what passed when the same tests last ran
RESUME ?=
# Tests also wait, so two workers would leave two cores partly idle. Each worker takes seconds to start.
test test-clock test-lowest: WORKERS ?= 3
test-medium: WORKERS ?= 4
# make wording TESTS=tests/integration/queues
wording: TESTS = tests/unit
# make test-clock CLOCK_TESTS=tests/unit/cli; simulations have a calendar of their own
CLOCK_TESTS ?= tests/unit tests/fuzz
# make test-newcomer CONDA_PYTHON=python=3.14; "python" is conda-forge's newest, and empty means Debian's
CONDA_PYTHON ?=
# make bench BENCH="start-up decide" BASE=v1.0; make bench ENGINES=install JSON=figures.json
BENCH ?=
BASE ?=
JSON ?=
# make search FUZZ="--inputs 10000000 --seconds 600 --seed 7"
FUZZ ?=
# make search STORMS="--seconds 3600"
STORMS ?=
# Properties that hypothesis tries longer with make search: round trips, and that merging has no order.
LAWS := tests/unit/gossip/test_replication.py tests/unit/gossip/test_rows.py tests/unit/gossip/test_codec.py
STYLE_TESTS := tests/test_tidy.py tests/test_words.py tests/test_names.py
PYTEST = $(PYTHON_BIN) -m pytest -n $(WORKERS) --dist loadgroup -k "$(SUBJECT)"
COMPILE := $(PYTHON_BIN) -m pytest --collect-only --tier quick >/dev/null 2>&1
WITH_ENGINES := $(PYTHON_BIN) -m tests.engines run --
RUN_PARTS = $(WITH_ENGINES) $(PYTHON_BIN) -m tests.run_all $(addprefix --part=,$(PART)) --subject="$(SUBJECT)" \
	--since="$(SINCE)" --workers=$(WORKERS) $(if $(filter-out 0 no,$(RESUME)),--resume) $(TESTS)

.DEFAULT_GOAL := help
.PHONY: help demo testbed test test-medium test-all test-clock test-lowest test-newcomer wording fuzz search check docs bench deb rpm lock clean environment

help: ## list these targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-14s %s\n", $$1, $$2 }' Makefile

demo: ## three factories on this machine do real work before your eyes; MODEL=docker: in containers
	@tools/bootstrap run
	@$(PYTHON_BIN) -m tools.demo --model $(MODEL) --factories $(FACTORIES) --seed $(SEED) $(if $(TILES),--tiles $(TILES))

testbed: ## five hypervisors on this machine, each with its own engine; TESTBED=status, space, kill 2, down ...
	@./testbed $(TESTBED)

# In a new checkout, every worker would compile all tests. Two processes compile half each instead.
test: ## the quick tests: three minutes at most, with no engine and no root
	@tools/bootstrap dev
	@[ -d tests/unit/gossip/__pycache__ ] || { echo "vacnet: compiling the tests (once)"; \
		$(COMPILE) tests/unit/[d-z]*/ & $(COMPILE) --ignore-glob='tests/unit/[d-z]*' tests; wait; }
	@$(PYTEST) -q --tier quick $(addprefix --ignore=,$(STYLE_TESTS)) $(TESTS)

test-medium: ## longer tests and those with engines; ENGINES=install installs missing engines
	@tools/bootstrap dev
	@$(WITH_ENGINES) $(PYTEST) --tier medium --durations=10 $(TESTS)

test-all: ## quick, medium and slow tests (hours); PART=routine, SINCE=COMMIT, TESTS=FOLDER or SUBJECT=WORD selects, RESUME=1 continues
	@tools/bootstrap dev
	@$(RUN_PARTS)

test-clock: ## the quick unit tests, run a year from now, in another time zone and language
	@tools/bootstrap dev
	@$(PYTHON_BIN) -m tests.elsewhere $(PYTEST) -q --tier quick $(CLOCK_TESTS)

test-lowest: ## the quick tests with the lowest versions of libraries that pyproject.toml allows
	@tools/bootstrap lowest
	@build/lowest/bin/python -m pytest -n $(WORKERS) --dist loadgroup -q --tier quick \
		$(addprefix --ignore=,$(STYLE_TESTS)) $(TESTS)

test-newcomer: ## the README's first commands, on a new Debian without engines, as an ordinary user (needs root)
	@tools/bootstrap dev
	@$(PYTHON_BIN) -m tests.newcomer $(if $(CONDA_PYTHON),--conda "$(CONDA_PYTHON)") \
		$(if $(filter-out tests,$(TESTS)),--tests "$(TESTS)")

wording: ## record what vacnet says in tests/wording/ again; read the difference before you commit it
	@tools/bootstrap dev
	RECORD_WORDING=1 $(PYTHON_BIN) -m pytest -q -n 2 -m "not slow" $(TESTS)

fuzz: ## further seeds, sizes and combinations, and the chaos trial (hours), selected and resumed as with test-all; if all run, also make search
	@tools/bootstrap dev
	@$(RUN_PARTS) --tier=fuzz
	@$(if $(PART)$(SINCE)$(SUBJECT)$(filter-out tests,$(TESTS)),,$(MAKE) --no-print-directory search)

search: ## new seeds: ten minutes of storms, then 200,000 bad datagrams in each frame; STORMS="--seconds S", FUZZ="--inputs N --seed X"
	@tools/bootstrap dev
	@$(PYTHON_BIN) -m tests.simulation.site_storms $(STORMS)
	@$(PYTHON_BIN) -m coverage run --branch --data-file=.coverage.fuzz --include='vacnet/gossip/*' -m tests.fuzz --inputs 30000 --seed 1
	@$(PYTHON_BIN) -m coverage report --data-file=.coverage.fuzz
	@$(PYTHON_BIN) -m pytest -q --hypothesis-profile=fuzz --timeout=1200 tests/fuzz $(LAWS)
	@$(PYTHON_BIN) -m tests.fuzz $(FUZZ)
	@$(PYTHON_BIN) -m tests.fuzz --encrypt $(FUZZ)

check: ## style, types, layers, sizes and names
	@tools/bootstrap dev
	.venv/bin/ruff check .
	.venv/bin/ruff format --check .
	.venv/bin/lint-imports
	$(PYTHON_BIN) -m pytest -q -p no:cacheprovider $(STYLE_TESTS)
	.venv/bin/mypy
	.venv/bin/mypy --scripts-are-modules conf/examples/ci-runner/forge conf/examples/ci-runner/runner

docs: ## the manual as a site with search, in build/site; fails on a broken link
	@tools/bootstrap docs
	@rm -rf build/site build/doctrees
	@build/venv/bin/sphinx-build --quiet --fail-on-warning --conf-dir tools/site --doctree-dir build/doctrees . build/site
	@echo "vacnet: open build/site/index.html in a browser. Search also shows excerpts if you serve the site:"
	@echo "    python3 -m http.server --bind 127.0.0.1 --directory build/site"

bench: ## measure; BENCH="start-up decide": only these, BASE=COMMIT: as ratios to an older commit
	@tools/bootstrap dev
	@$(PYTHON_BIN) -m tools.bench $(BENCH) $(if $(BASE),--base $(BASE)) $(if $(JSON),--json $(JSON))

deb: ## a package for Debian 12 and 13 and Ubuntu 24.04, in dist/
	@tools/bootstrap run
	@tools/deb/build

rpm: ## a package for Enterprise Linux 9, in dist/
	@tools/bootstrap run
	@tools/rpm/build

lock: ## resolve requirements/*.txt again (needs uv: .venv/bin/pip install uv)
	@tools/lock

clean: ## remove what was made here, the environment too
	rm -rf .venv .pytest_cache .mypy_cache .ruff_cache .import_linter_cache .hypothesis .coverage demo-out dist build
	find . -name __pycache__ -type d -prune -exec rm -rf {} +
