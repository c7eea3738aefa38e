//! The `villein` binary. Everything is in the library, where tests can use it.

use std::ffi::OsString;
use std::process::ExitCode;

fn main() -> ExitCode {
    if villein_host::internal::os::IS_STATIC {
        villein_rpc::system::resolve_with(villein_host::internal::net::resolve::lookup);
    }
    // Nobody can set RUST_BACKTRACE after a crash.
    std::panic::set_hook(Box::new(|panic| {
        eprintln!("{panic}\n{}", std::backtrace::Backtrace::force_capture());
    }));
    let line: Vec<OsString> = std::env::args_os().collect();
    ExitCode::from(villein_cli::run(&line))
}
