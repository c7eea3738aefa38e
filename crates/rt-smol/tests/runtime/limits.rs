//! A process that lacks a thread or a descriptor gets an error with the reason, and the event loop runs once there is
//! room.

use nix::sys::resource::{Resource, getrlimit, rlim_t, setrlimit};
use std::fs;
use std::future::ready;
use villein_host::os::alone::alone;
use villein_rt_smol::block_on;

/// Size of the memory that this process has mapped, in bytes.
fn mapped() -> rlim_t {
    let pages = fs::read_to_string("/proc/self/statm").expect("this is Linux");
    let pages: rlim_t =
        pages.split(' ').next().and_then(|pages| pages.parse().ok()).expect("it begins with a number");
    pages * 4096
}

/// Returns the error that occurs while a resource is limited to `most`.
fn refused(resource: Resource, most: rlim_t) -> String {
    let (soft, hard) = getrlimit(resource).expect("every process has it");
    setrlimit(resource, most, hard).expect("it is lower");
    let result = block_on(ready(()));
    setrlimit(resource, soft, hard).expect("it was so before");
    result.expect_err("there is no room").to_string()
}

#[test]
fn missing_descriptor_or_thread_is_named() {
    alone(|| {
        let open = fs::read_dir("/proc/self/fd").expect("this is Linux").count() as rlim_t;
        let why = refused(Resource::RLIMIT_NOFILE, open);
        assert!(why.contains("descriptors: too many open files"), "{why}");
        // The room is smaller than the stack of a thread.
        let why = refused(Resource::RLIMIT_AS, mapped() + (1 << 20));
        assert!(why.contains("needs a thread"), "{why}");
        block_on(ready(())).expect("there is room again");
    });
}
