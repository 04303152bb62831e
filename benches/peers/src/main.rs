//! Benchmark of RPC stacks: `cargo run --release -p peers -- calls`. See README.md.

fn main() -> std::process::ExitCode {
    peers::main(None)
}
