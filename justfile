# `just verify` checks without changing files, and `just fix` changes files. CONTRIBUTING.md lists what they need.

_default:
    @just --list --unsorted

# Runs all checks that a change must pass, as CI does.
verify:
    bash .ci/run

# Checks single features, thread schedules, the programs of the releases and the instructions of the hot paths.
thorough:
    bash .ci/thorough

# Runs all tests in the network lab, in about 20 minutes on an idle machine. `just network random` selects one, and `BLIXARD_SEED=..` repeats it.
network *TESTS="network::clusters network::fleet network::network_changes network::outages network::relays":
    cargo test --workspace --no-run --test cli --test iroh
    cargo build --workspace --example fleet
    bash .ci/relay
    cargo install iroh-dns-server --version 1.4.1 --locked --debug --root target/ci-tools/dns
    cargo test --workspace --test iroh -- --include-ignored --test-threads 1 --show-output {{TESTS}}

# Runs the checks that are too slow for CI, before a release. It takes hours, and needs root, `cargo-semver-checks` and a clean work tree.
release-check: verify thorough browser platforms network packages (semver "aaa05ce") (semver "70ceeb4") (upgrade "aaa05ce") (upgrade "70ceeb4") (raft "20" "aaa05ce") (raft "20" "70ceeb4") long-rounds mutants newest
    cargo check --locked -p blixard
    cargo build --locked -p blixard --features node
    CI=true bash .ci/debian

# Runs the tests with kills, cancellations and restarts for many more rounds than CI does, and the tests that take a minute.
long-rounds:
    VM_KILLS=500 cargo test --workspace --test services killed
    CANCELLED_SECONDS=60 BLIXARD_CANCELLED_SECONDS=60 cargo test --workspace --test iroh --test grpc cancellations
    SCHEDULE_SEEDS=5000 cargo test --workspace --test schedule
    PROXY_ROUNDS=10 cargo test --workspace --test grpc -- --include-ignored proxies
    cargo test --workspace --test cluster --test daemon -- --ignored --skip random_faults

# Tests the last commit with the newest compatible dependencies, which new programs get. The gRPC transport relies on details of h2.
newest:
    mkdir -p target/newest/target
    find target/newest -mindepth 1 -maxdepth 1 ! -name target -exec rm -rf {} +
    git archive HEAD | tar -xmf - -C target/newest
    ln -sfn ../../ci-tools target/newest/target/ci-tools
    cd target/newest && cargo update && cargo test --workspace --no-fail-fast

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
    UPDATE_PROTO=1 cargo test -q -p blixard-node --test daemon schemas_match

# Installs the tools for tests with other languages, below target/.
tools:
    bash .ci/tools

# Tests the client and the chat in Chromium. `just browser bench` measures size and speed.
browser *ARGS:
    bash .ci/browser {{ARGS}}

# Checks other operating systems, aarch64 and the oldest Rust.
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

# Runs a short selection of `just peers all`. `just bench --quick`, `just bench --only unary-256`, `just bench --json out.json`.
bench *ARGS:
    cargo run --release -p peers -- all --only unary-64,items,upload {{ARGS}}

# Measures the Raft transport over gRPC, iroh and both. `just bench-raft --list` lists the parts, and `just bench-raft --only memory` runs one.
bench-raft *ARGS:
    cargo bench -p blixard-raft-transport --bench cluster -- {{ARGS}}

# Compares images with plain iroh-blobs: share, get, two providers, a kill, eight nodes. `just bench-images --only killed`, `just bench-images --mib 256`.
bench-images *ARGS:
    cargo bench -p blixard-services --features image-host --bench images -- {{ARGS}}

# Measures how long machines take to start, to fail, to be adopted, to be saved in snapshots and to move. `just bench-vm --only move-linux`, `just bench-vm --times 10`.
bench-vm *ARGS:
    cargo bench -p blixard-services --features vm-host,iroh --bench machines -- {{ARGS}}

# Measures whole nodes: idle, during a backup and the replacement of a member, and after a kill. `just bench-node --only backup --mib 100`.
bench-node *ARGS:
    cargo bench -p blixard-tests --bench node -- {{ARGS}}

# Runs ROUNDS rounds of a Raft cluster with random faults, and checks that no write is lost. The first run builds the released node.
# `BLIXARD_SEED=.. just raft 1` repeats a round, and `RAFT_FAULTS=Damaged just raft` selects faults by the beginning of their names.
raft ROUNDS="20" RELEASED="aaa05ce":
    test -d target/{{RELEASED}} || git clone -q --shared --no-checkout . target/{{RELEASED}}
    git -C target/{{RELEASED}} checkout -q {{RELEASED}}
    cargo build --locked --manifest-path target/{{RELEASED}}/Cargo.toml -p blixard-tests --bin raft_node
    BLIXARD_RELEASED_RAFT=$PWD/target/{{RELEASED}}/target/debug/raft_node RAFT_ROUNDS={{ROUNDS}} cargo test --workspace --test cluster -- --ignored --nocapture random_faults

# Upgrades a cluster of released nodes and downgrades it again, under load. The first run builds the released node.
upgrade RELEASED="aaa05ce":
    test -d target/{{RELEASED}} || git clone -q --shared --no-checkout . target/{{RELEASED}}
    git -C target/{{RELEASED}} checkout -q {{RELEASED}}
    cargo build --locked --manifest-path target/{{RELEASED}}/Cargo.toml -p blixard-node --bin node
    BLIXARD_RELEASED=$PWD/target/{{RELEASED}}/target/debug/node cargo test --workspace --test cluster upgraded -- --nocapture

# Applies known bugs of Raft transports, each of which a test must find. It patches the work tree. `just mutants any_stream_wins` applies one.
mutants *NAMES:
    tests/mutants/run {{NAMES}}

# Compares calls with irpc, tonic, tarpc, raw TLS and raw iroh, as described in benches/peers/README.md. `just peers calls` is the main benchmark.
peers *ARGS:
    cargo run --release -p peers -- {{ARGS}}

# Compares the compile times of messages and services with those of tonic and prost.
bench-compile *CASES:
    python3 benches/compile.py {{CASES}}

# Compares the instruction counts of the hot paths with the checked-in counts; needs valgrind. `just instructions lane 64` prints one count.
instructions *ARGS:
    bash .ci/instructions {{ARGS}}

# Packages the crates, runs the README's program with them, and compiles the examples of both releases with them.
packages:
    bash .ci/packages

# Builds the Debian package in target/debian.
deb:
    cli/debian/build

# Compares the public API with that of a release; needs `cargo install cargo-semver-checks`.
semver RELEASED="aaa05ce":
    cargo semver-checks --workspace --all-features --release-type minor --baseline-rev {{RELEASED}}

# Builds and opens the documentation of every public item.
doc:
    cargo doc --workspace --no-deps --open

# Checks the licences, sources and known vulnerabilities of all dependencies. `just deny ../advisory-db` reads the advisories from a clone.
deny *DATABASE:
    bash .ci/deny {{DATABASE}}

# Fuzzes each target for SECONDS seconds, and writes new inputs to fuzz/corpus; needs `cargo install cargo-fuzz` and a C++ compiler.
fuzz SECONDS="60":
    cd fuzz && for target in $(RUSTC_BOOTSTRAP=1 cargo fuzz list); do \
        RUSTC_BOOTSTRAP=1 cargo fuzz run -s none "$target" -- -max_total_time={{SECONDS}} -use_value_profile=1 || exit 1; \
    done
