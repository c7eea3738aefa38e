//! Checks whether this process can use io_uring. glommio must not find out first, because it panics or ends the
//! process.

use io_uring::{IoUring, Probe, opcode};
use nix::libc::iovec;
use nix::sys::resource::{Resource, getrlimit};
use std::{io, thread};
use villein_host::os_words;

/// Limit of locked memory that glommio demands, in bytes.
const LOCKED_MEMORY: u64 = 512 << 10;

/// Locked memory that must be free, in bytes: enough for the rings of an event loop and its buffers, which are
/// registered three times, and some more, because another agent of the same user may start at the same moment.
const FREE_MEMORY: usize = 256 << 10;

/// Tries everything that glommio relies on, with rings of this many entries. `Err` is the reason why it would fail.
pub(crate) fn check(entries: u32) -> Result<(), String> {
    let (locked, _) = getrlimit(Resource::RLIMIT_MEMLOCK).map_err(|error| refused(&error.into()))?;
    locked_memory(locked)?;
    operations(entries).map_err(|error| refused(&error))?;
    a_thread().map_err(|error| format!("cannot start a thread: {}", os_words(&error)))
}

/// Explains to the operator why io_uring is not available.
pub(crate) fn refused(error: &io::Error) -> String {
    let hint = match error.raw_os_error().map(nix::errno::Errno::from_raw) {
        Some(nix::errno::Errno::EPERM | nix::errno::Errno::EACCES) => {
            " (blocked by the container's seccomp profile or by kernel.io_uring_disabled)"
        }
        Some(nix::errno::Errno::ENOSYS) => " (not supported by this kernel)",
        Some(nix::errno::Errno::ENOMEM) => {
            " (the locked memory limit is exhausted: raise it with `ulimit -l`)"
        }
        _ => "",
    };
    format!("io_uring: {}{hint}", os_words(error))
}

fn locked_memory(limit: u64) -> Result<(), String> {
    if limit < LOCKED_MEMORY {
        return Err(format!(
            "io_uring needs {} KiB of locked memory, but the limit is {} KiB: raise it with `ulimit -l`",
            LOCKED_MEMORY >> 10,
            limit >> 10
        ));
    }
    Ok(())
}

fn operations(entries: u32) -> io::Result<()> {
    let ring = IoUring::new(entries)?;
    ring.submit()?;
    let mut probe = Probe::new();
    ring.submitter().register_probe(&mut probe)?;
    // Kernels have gained the operations in the order of their numbers. This is the last one that glommio needs.
    if !(0..=opcode::Recv::CODE).all(|operation| probe.is_supported(operation)) {
        return Err(nix::errno::Errno::ENOSYS.into());
    }
    IoUring::builder().setup_iopoll().build(entries).map(|_: IoUring| ())?;
    free_memory(&ring)
}

/// Starts a thread, because glommio does so too.
fn a_thread() -> io::Result<()> {
    let started = thread::Builder::new().spawn(|| ())?;
    started.join().map_err(|_| io::ErrorKind::Other.into())
}

/// Checks that memory can be locked, by registering a buffer. Creating a second ring would be no good check: the kernel
/// frees the memory of a closed ring only after some time, so that the next ring may fail. It frees the memory of a
/// registered buffer at once.
fn free_memory(ring: &IoUring) -> io::Result<()> {
    let mut buffer = vec![0_u8; FREE_MEMORY];
    let parts = [iovec { iov_base: buffer.as_mut_ptr().cast(), iov_len: buffer.len() }];
    #[expect(unsafe_code, reason = "the kernel is told an address")]
    // SAFETY: the buffer exists until it is unregistered, and no operation uses it.
    unsafe {
        ring.submitter().register_buffers(&parts)?;
    }
    ring.submitter().unregister_buffers()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn low_memlock_limit_is_named_with_remedy() {
        let why = locked_memory(64 << 10).expect_err("it is too low");
        assert!(why.contains("512 KiB") && why.contains("64 KiB") && why.contains("ulimit -l"), "{why}");
        assert_eq!(locked_memory(LOCKED_MEMORY), Ok(()));
    }

    #[test]
    fn io_uring_denial_is_explained() {
        let why = refused(&nix::errno::Errno::EPERM.into());
        assert!(
            why.starts_with("io_uring: operation not permitted (blocked by the container's seccomp profile"),
            "{why}"
        );
    }
}
