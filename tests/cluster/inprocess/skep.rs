//! The command line, as `Node::skep` runs it.

fn main() -> std::process::ExitCode {
    cli::run(None)
}
