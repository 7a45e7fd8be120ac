//! `skep-client`: only the command line, for laptops with Linux or macOS. Its archive names it
//! `skep`.

fn main() -> std::process::ExitCode {
    cli::run(None)
}
