//! Instructions of classic socket filters, which drop messages before they wake the process. Loads are big-endian.

use nix::libc::{BPF_ABS, BPF_ALU, BPF_AND, BPF_JEQ, BPF_JMP, BPF_LD, BPF_RET};
use socket2::SockFilter;

pub(crate) const ACCEPT: SockFilter = SockFilter::new(BPF_RET as u16, 0, 0, u32::MAX);
pub(crate) const DROP: SockFilter = SockFilter::new(BPF_RET as u16, 0, 0, 0);

/// `size` is `BPF_B`, `BPF_H` or `BPF_W`.
pub(crate) fn load(size: u32, offset: i32) -> SockFilter {
    SockFilter::new((BPF_LD | size | BPF_ABS) as u16, 0, 0, offset as u32)
}

/// Keeps these bits of the loaded value.
pub(crate) fn mask(bits: u32) -> SockFilter {
    SockFilter::new((BPF_ALU | BPF_AND) as u16, 0, 0, bits)
}

/// Runs the next instruction only if the loaded value is this one.
pub(crate) fn if_equal(value: u32) -> SockFilter {
    SockFilter::new((BPF_JMP | BPF_JEQ) as u16, 0, 1, value)
}

/// Skips the next instruction if the loaded value is this one.
pub(crate) fn unless_equal(value: u32) -> SockFilter {
    SockFilter::new((BPF_JMP | BPF_JEQ) as u16, 1, 0, value)
}
