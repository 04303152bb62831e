# `just verify` checks without changing files, and `just fix` changes files. CONTRIBUTING.md lists what they need.

_default:
    @just --list --unsorted

# Runs all checks that a change must pass, as CI does.
verify:
    bash .ci/run

# Tests the framework, and then nodes, machines, networks and foreign programs.
test:
    cargo test-framework
    tests/system/run

# Checks single features, thread schedules, the programs of the release and the instructions of the hot paths.
thorough:
    bash .ci/thorough

# Runs all tests in the network lab, on an idle machine. `just network random` selects one, and `BLIXARD_SEED=..` repeats it.
network *TESTS:
    NETWORK_TESTS="{{TESTS}}" bash .ci/check network

# Runs all checks before a release, and continues an earlier run. It takes hours and needs root. `just release-check --help` lists parts and options.
[positional-arguments]
release-check *ARGS:
    @CI=true python3 .ci/parts.py "$@"

# Compares a congestion controller (bbr, bbr3, cubic, reno) with TCP on a grid of links, on virtual time.
[positional-arguments]
links *ARGS:
    cargo run --release -p links -- "$@"

# Runs the examples and the guide of the release with the current crates, and calls between the release and the current build.
released:
    bash .ci/check released-build released-run

# Runs the tests with kills, cancellations and restarts for many more rounds than CI does.
long-rounds:
    bash .ci/check long-kills long-cancellations long-schedule long-proxies

# Tests the current files with the newest compatible dependencies, which new programs get.
newest:
    bash .ci/check newest

# Formats the code, and applies the automatic fixes of the compiler and of clippy.
fix:
    cargo fmt --all
    cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged
    cargo fmt --all

# Accepts the current expansions and error messages of the macros. Read the diff before you commit it.
bless:
    UPDATE_SNAPSHOTS=1 cargo test -p blixard-rpc-macros
    TRYBUILD=overwrite cargo test -p blixard-ui-tests

# Regenerates services/proto and node/proto, and refuses changes that break existing clients. Read the diff before you commit it.
protos:
    cargo run -q --example schema -- write services/proto
    UPDATE_PROTO=1 cargo test -q -p blixard --test daemon schemas_match

# Installs the tools for tests with other languages, below target/.
tools:
    bash .ci/tools

# Tests the client and the chat in Chromium. `just browser bench` measures size and speed.
browser *ARGS:
    bash .ci/browser {{ARGS}}

# Checks other operating systems and aarch64.
platforms *NAMES:
    bash .ci/platforms {{NAMES}}

# Checks the Python client, and tests its wheel against Rust servers. `just python -k deadline` selects tests.
python *ARGS:
    cargo build --workspace --locked --bin blixard --example quickstart
    bash .ci/relay
    bash .ci/python {{ARGS}}

# Compares the Python client with a raw echo on iroh, and with grpcio over TLS. `just bench-python --rounds 9`.
bench-python *ARGS:
    cargo build --release --locked -p peers --bin peers
    BLIXARD_PROGRAMS=$PWD/target/release bash .ci/python bench {{ARGS}}

# Runs `just peers width` with the rows of the Python client. `just bench-width --only python/`.
bench-width *ARGS:
    cargo build --release --locked -p peers --bin peers
    BLIXARD_PROGRAMS=$PWD/target/release bash .ci/python width {{ARGS}}

# Runs a short selection of `just peers all`. `just bench --quick`, `just bench --only unary-256`, `just bench --json out.json`.
bench *ARGS:
    cargo run --release -p peers -- all --only unary-64,items,upload {{ARGS}}

# Measures the Raft transport over gRPC, iroh and both. `just bench-raft --list` lists the parts, and `just bench-raft --only memory` runs one.
bench-raft *ARGS:
    cargo run --release -p raft-bench -- {{ARGS}}

# Compares images with plain iroh-blobs: share, get, two providers, a kill, eight nodes. `just bench-images --only killed`, `just bench-images --mib 256`.
bench-images *ARGS:
    cargo bench -p blixard-services --features image-host --bench images -- {{ARGS}}

# Measures how long machines take to start, to fail, to be adopted, to be saved in snapshots and to move. `just bench-vm --only move-linux`, `just bench-vm --times 10`.
bench-vm *ARGS:
    cargo bench -p blixard-services --features vm-host,iroh --bench machines -- {{ARGS}}

# Measures whole nodes: idle, during a backup and the replacement of a member, and after a kill. `just bench-node --only backup --mib 100`.
bench-node *ARGS:
    cargo bench -p blixard-system-tests --bench node -- {{ARGS}}

# Runs ROUNDS rounds of a Raft cluster with random faults, and checks that no write is lost. The first run builds the released node.
# `BLIXARD_SEED=.. just raft 1` repeats a round, and `RAFT_FAULTS=Damaged just raft` selects faults by the beginning of their names.
raft ROUNDS="20":
    RAFT_ROUNDS={{ROUNDS}} bash .ci/check raft

# Runs random sequences of repairs and faults on real nodes. `just repairs 1 37` repeats the seed 37.
repairs COUNT="100" FIRST="1":
    cli/tests/cli/control/sequences/run {{COUNT}} {{FIRST}}

# Runs random commands and faults, and checks that they lose no marker in a disk, a snapshot or an image.
inventory COUNT="100" FIRST="1":
    cli/tests/cli/control/sequences/run {{COUNT}} {{FIRST}} lose_no_marker_1

# Upgrades a cluster of released nodes and downgrades it again, under load. The first run builds the released node.
upgrade:
    bash .ci/check upgrade

# Runs three nodes of a commit, and stores their files in tests/compat/stored/clusters. The first run builds that node.
store COMMIT:
    bash .ci/check store-{{COMMIT}}

# Runs generated scenarios in the simulation. `just simulate 4711` prints the timeline of one seed.
simulate SEEDS="0..100000":
    SEEDS={{SEEDS}} bash .ci/check long-simulation

# The same for clusters of an application on the Raft transport.
simulate-raft SEEDS="0..10000":
    SEEDS={{SEEDS}} bash .ci/check long-raft

# Applies known bugs of connections and Raft, each of which a test must find. It patches the work tree. `just mutants any_stream_wins` applies one.
mutants *NAMES:
    tests/checks/mutants/run {{NAMES}}

# Compares calls with irpc, tonic, tarpc, raw TLS and raw iroh, as described in benches/peers/README.md. `just peers calls` is the main benchmark.
peers *ARGS:
    cargo run --release -p peers -- {{ARGS}}

# Compares the compile times of messages and services with those of tonic and prost.
bench-compile *CASES:
    python3 benches/compile.py {{CASES}}

# Compares the instruction counts of the hot paths with the checked-in counts; needs valgrind. `just instructions lane 64` prints one count.
instructions *ARGS:
    bash .ci/instructions {{ARGS}}

# Packages the crates, runs the README's program and a node from them, and compiles the examples of the release with them.
packages:
    bash release/packages

# Builds the crates, the wheel, the Debian package and their checksums in target/dist. Publishes nothing.
dist:
    bash release/dist

# Publishes the crates and the wheel. `just publish --dry-run` uploads nothing.
publish *ARGS:
    bash release/publish {{ARGS}}

# Builds the Debian package in target/debian.
deb:
    cli/debian/build

# Builds and opens the documentation of every public item.
doc:
    cargo doc --workspace --no-deps --open

# Checks the licences, sources and known vulnerabilities of all dependencies. `just deny ../advisory-db` reads the advisories from a clone.
deny *DATABASE:
    bash .ci/deny {{DATABASE}}

# Fuzzes each target for SECONDS seconds, under a memory limit. `just fuzz 600 text schema` selects targets.
fuzz SECONDS="60" *TARGETS:
    bash .ci/fuzz {{SECONDS}} {{TARGETS}}
