//! Tunes the C library's allocator, once, from `main`.

#![expect(unsafe_code, reason = "a foreign function of glibc")]

use nix::libc;

const LARGE_BYTES: libc::c_int = 256 << 10;

/// Has large buffers returned to the kernel when they are freed. By itself glibc raises that limit up
/// to 32 MiB, and the buffers of one large `config apply` then stay in the heap.
pub(crate) fn return_large_buffers() {
    // SAFETY: it takes two integers, and no other thread runs yet. A refusal only costs memory.
    unsafe { libc::mallopt(libc::M_MMAP_THRESHOLD, LARGE_BYTES) };
}
