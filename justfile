# CONTRIBUTING.md lists what these commands need.

set positional-arguments

_default:
    @just --list --unsorted

# Runs all tests: the framework, the examples, and then nodes, machines and networks.
test:
    cargo test-framework
    tests/extended
    tests/system/run

# Runs one part of CI or of the release check. `just check` lists the parts.
check *PART:
    @.ci/check "$@"

# Runs all checks that a change must pass, as CI does.
verify:
    bash .ci/run

# Checks features, thread schedules, the previous release and instruction counts, after changes to `rpc`.
thorough:
    for part in features-exact schedules imported released instructions; do .ci/check $part || exit; done

# Formats the code, and applies the automatic fixes of the compiler and of clippy.
fix:
    cargo fmt --all
    cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged
    cargo fmt --all

# Accepts the current expansions and error messages of the macros. Read the diff before you commit it.
bless:
    UPDATE_SNAPSHOTS=1 cargo test -p blixard-rpc-macros
    TRYBUILD=overwrite cargo test -p blixard-ui-tests

# Regenerates services/proto and node/proto, and refuses changes that break existing clients.
protos:
    cargo run -q --example schema -- write services/proto
    UPDATE_PROTO=1 cargo test -q -p blixard --test daemon schemas_match

# Compares calls with irpc, tonic, tarpc, raw TLS and raw iroh. `just peers calls` is the main benchmark.
peers *ARGS:
    cargo run --release -p peers -- "$@"

# Runs another benchmark: `just bench NAME ARGS`. `just bench` lists the names.
bench *ARGS:
    @.ci/tools/bench "$@"

# Fuzzes each target for SECONDS seconds. `just fuzz 600 text schema` selects targets.
fuzz SECONDS="60" *TARGETS:
    @.ci/tools/fuzz "$@"

# Runs or continues all checks before a release. It takes hours and needs root.
release-check *ARGS:
    @.ci/check --release "$@"

# Publishes the crates and the wheel. `just publish --dry-run` uploads nothing.
publish *ARGS:
    @.ci/release/publish "$@"
