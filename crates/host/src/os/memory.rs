//! Keeps the heap small.

/// Has all threads of the process share one heap. The GNU C library would give each its own, with free memory that no other
/// can use, although only one thread of an agent is ever busy.
pub fn share_heap() {
    #[cfg(target_env = "gnu")]
    #[expect(unsafe_code, reason = "the allocator has no other interface")]
    // SAFETY: it takes no pointer, and locks what it changes.
    unsafe {
        nix::libc::mallopt(nix::libc::M_ARENA_MAX, 1);
    }
}

/// Returns free memory to the operating system. The GNU C library keeps it unless it lies at the end of its heap.
#[cfg(target_env = "gnu")]
#[expect(unsafe_code, reason = "the allocator has no other interface")]
pub fn trim() {
    // SAFETY: it takes no pointer, and locks what it changes.
    unsafe { nix::libc::malloc_trim(0) };
}

/// Other allocators do that by themselves.
#[cfg(not(target_env = "gnu"))]
pub fn trim() {}
