//! Returns free heap memory to the operating system.

/// The allocator of the GNU C library keeps what is free unless it lies at the end of its heap.
#[cfg(target_env = "gnu")]
#[expect(unsafe_code, reason = "the allocator has no other interface")]
pub(crate) fn trim() {
    // SAFETY: it takes no pointer, and locks what it changes.
    unsafe { nix::libc::malloc_trim(0) };
}

/// Other allocators do that by themselves.
#[cfg(not(target_env = "gnu"))]
pub(crate) fn trim() {}
