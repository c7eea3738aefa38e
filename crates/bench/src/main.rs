//! The benchmark. The code is a library, so that the system tests can use it.

fn main() -> std::process::ExitCode {
    villein_bench::main()
}
