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
# make test TESTS=tests/unit/gossip
TESTS ?= tests
# Most tests wait for engines and factories most of their time: two workers would leave two cores idle.
WORKERS ?= 4
# make test-part PART=3
PART ?= drawn
# make test-clock CLOCK_TESTS=tests/unit/cli; simulations have a calendar of their own
CLOCK_TESTS ?= tests/unit tests/fuzz
# make test-newcomer CONDA_PYTHON=python=3.14; "python" is conda-forge's newest, and empty means Debian's
CONDA_PYTHON ?=
# make bench BENCH="start-up decide" BASE=v1.0; make bench ENGINES=install JSON=figures.json
BENCH ?=
BASE ?=
JSON ?=
# make fuzz FUZZ="--inputs 10000000 --seconds 600 --seed 7"
FUZZ ?=
# Properties that hypothesis tries longer with make fuzz: round trips, and that merging has no order.
LAWS := tests/unit/gossip/test_replication.py tests/unit/gossip/test_rows.py tests/unit/gossip/test_codec.py

.DEFAULT_GOAL := help
.PHONY: help demo testbed test test-part test-all test-clock test-newcomer wording fuzz check bench deb rpm lock clean environment

help: ## list these targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-14s %s\n", $$1, $$2 }' Makefile

demo: ## three factories on this machine do real work before your eyes; MODEL=docker: in containers
	@tools/bootstrap run
	@$(PYTHON_BIN) -m tools.demo --model $(MODEL) --factories $(FACTORIES) --seed $(SEED) $(if $(TILES),--tiles $(TILES))

testbed: ## five hypervisors on this machine, each with its own engine; TESTBED=status, space, kill 2, down ...
	@tools/bootstrap run
	@$(PYTHON_BIN) -m tools.testbed $(TESTBED)

# In a new checkout all workers would compile the same tests; here one does, while the engines are installed.
test: ## the tests (make check has those of style); ENGINES=install brings missing engines
	@tools/bootstrap dev
	@[ -d tests/unit/gossip/__pycache__ ] || $(PYTHON_BIN) -m pytest --collect-only -q tests >/dev/null 2>&1 & \
	$(PYTHON_BIN) -m tests.engines run -- $(PYTHON_BIN) -m pytest -n $(WORKERS) --dist loadgroup -m "not slow" --durations=20 --ignore=tests/test_tidy.py --ignore=tests/test_words.py --ignore=tests/test_names.py $(TESTS)

test-part: ## some of the sixty parts of the slow tests: PART=3,4, or the six of this commit
	@tools/bootstrap dev
	@$(PYTHON_BIN) -m tests.engines run -- $(PYTHON_BIN) -m pytest -n $(WORKERS) --dist loadgroup --part $(PART) --durations=20 tests

test-all: ## the same with the slow ones
	@tools/bootstrap dev
	@$(PYTHON_BIN) -m tests.engines run -- $(PYTHON_BIN) -m pytest -n $(WORKERS) --dist loadgroup $(TESTS)

test-clock: ## tests without engines, run a year from now, in another time zone and language
	@tools/bootstrap dev
	@$(PYTHON_BIN) -m tests.elsewhere $(PYTHON_BIN) -m pytest -n 2 -m "not slow and not engine" $(CLOCK_TESTS)

test-newcomer: ## the README's first commands, on a new Debian without engines, as an ordinary user (needs root)
	@tools/bootstrap dev
	@$(PYTHON_BIN) -m tests.newcomer $(if $(CONDA_PYTHON),--conda "$(CONDA_PYTHON)")

wording: ## record what vacnet says in tests/wording/ again; read the difference before you commit it
	@tools/bootstrap dev
	rm -f tests/wording/*.txt
	RECORD_WORDING=1 $(PYTHON_BIN) -m pytest -q -n 2 -m "not slow" tests/unit

fuzz: ## feed a factory what nobody should send: 200,000 inputs, or FUZZ="--inputs N --seconds S --seed X"
	@tools/bootstrap dev
	@$(PYTHON_BIN) -m coverage run --branch --data-file=.coverage.fuzz --include='vacnet/gossip/*' -m tests.fuzz --inputs 30000 --seed 1
	@$(PYTHON_BIN) -m coverage report --data-file=.coverage.fuzz
	@$(PYTHON_BIN) -m pytest -q --hypothesis-profile=fuzz --timeout=1200 tests/fuzz $(LAWS)
	@$(PYTHON_BIN) -m tests.fuzz $(FUZZ)

check: ## style, types, layers, sizes and names
	@tools/bootstrap dev
	.venv/bin/ruff check .
	.venv/bin/ruff format --check .
	.venv/bin/lint-imports
	$(PYTHON_BIN) -m pytest -q -p no:cacheprovider tests/test_tidy.py tests/test_words.py tests/test_names.py
	.venv/bin/mypy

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
	rm -rf .venv .pytest_cache .mypy_cache .ruff_cache .import_linter_cache .hypothesis .coverage demo-out dist
	find . -name __pycache__ -type d -prune -exec rm -rf {} +
