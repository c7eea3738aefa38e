//! The `villein` binary. Everything is in the library, where tests can use it.

use std::ffi::OsString;
use std::process::ExitCode;

fn main() -> ExitCode {
    if cfg!(target_feature = "crt-static") {
        villein_host::internal::os::declare_static();
        villein_rpc::system::resolve_with(villein_host::internal::net::resolve::lookup);
    }
    villein_host::internal::os::share_heap();
    villein_rt_smol::internal::claim_reactor();
    // Nobody can set RUST_BACKTRACE after a crash.
    std::panic::set_hook(Box::new(|panic| {
        eprintln!("{panic}\n{}", std::backtrace::Backtrace::force_capture());
    }));
    let line: Vec<OsString> = std::env::args_os().collect();
    ExitCode::from(villein_cli::run(&line))
}
