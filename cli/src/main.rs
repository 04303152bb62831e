//! The program `blixard`.

fn main() -> std::process::ExitCode {
    blixard::run()
}
