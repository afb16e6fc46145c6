# Lists the recipes
default:
    @just --list

# Checks formatting, lints and rustdoc
check:
    cargo fmt --all --check
    cargo clippy --workspace --all-targets -- -D warnings
    RUSTDOCFLAGS='-D warnings' cargo doc --workspace --lib --no-deps

# Runs the default suite; arguments go to cargo, as in `just test --test cluster watches`
[positional-arguments]
test *arguments:
    cargo test --workspace "$@"

# Regenerates the CRDs, manifests, chart tables, reference pages, golden files and fuzzing seeds
generate:
    manifests/render
    UPDATE_DOCS=1 UPDATE_GOLDEN=1 cargo test --workspace --lib --test reference -- reference golden
    REWRITE=1 cargo test --workspace --test scripts --test fuzz
