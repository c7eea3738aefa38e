//! The `villein` binary. Everything is in the library, where tests can use it.

use std::ffi::OsString;
use std::process::ExitCode;
use std::{env, thread};

fn main() -> ExitCode {
    if cfg!(target_feature = "crt-static") {
        villein_host::os::declare_static();
        villein_rpc::system::resolve_with(villein_host::net::resolve::lookup);
    }
    villein_host::os::memory::share_heap();
    set_default_stack();
    villein_rt_smol::claim_reactor();
    // Nobody can set RUST_BACKTRACE after a crash.
    std::panic::set_hook(Box::new(|panic| {
        eprintln!("{panic}\n{}", std::backtrace::Backtrace::force_capture());
    }));
    let line: Vec<OsString> = env::args_os().collect();
    ExitCode::from(villein_cli::run(&line))
}

/// Gives new threads the 8 MiB of a main thread, which deeply nested templates need. The agent runs on the thread of `async-io`,
/// whose size has no other setting. The first spawn caches the variable, so handlers need not inherit it.
#[expect(unsafe_code, reason = "the standard library takes this setting only from the environment")]
fn set_default_stack() {
    const VARIABLE: &str = "RUST_MIN_STACK";
    let inherited = env::var_os(VARIABLE);
    // SAFETY: no other thread has been started.
    unsafe { env::set_var(VARIABLE, (8 << 20).to_string()) };
    // A command that needs threads reports their absence itself.
    let _ = thread::Builder::new().spawn(|| ()).map(thread::JoinHandle::join);
    // SAFETY: the only other thread has ended.
    unsafe { inherited.map_or_else(|| env::remove_var(VARIABLE), |size| env::set_var(VARIABLE, size)) };
}
