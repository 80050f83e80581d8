//! Safe wrappers for block device ioctls: sizes, the read-only flag, `linux/pr.h` and NVMe
//! commands.

#![expect(unsafe_code, reason = "ioctls with pointers to structures")]

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;

/// `PR_WRITE_EXCLUSIVE_REG_ONLY`.
const WE_RO: u32 = 3;
/// `PR_FL_IGNORE_KEY`.
const IGNORE_KEY: u32 = 1;
const NVME_TIMEOUT_MS: u32 = 5_000;

/// `struct pr_reservation`.
#[repr(C)]
struct Reservation {
    key: u64,
    kind: u32,
    flags: u32,
}

/// `struct pr_registration`.
#[repr(C)]
struct Registration {
    old_key: u64,
    new_key: u64,
    flags: u32,
    pad: u32,
}

/// `struct pr_preempt`.
#[repr(C)]
struct Preempt {
    old_key: u64,
    new_key: u64,
    kind: u32,
    flags: u32,
}

/// `struct pr_clear`.
#[repr(C)]
struct Clear {
    key: u64,
    flags: u32,
    pad: u32,
}

/// `struct nvme_passthru_cmd`.
#[repr(C)]
struct NvmeCommand {
    opcode: u8,
    flags: u8,
    rsvd1: u16,
    nsid: u32,
    cdw2: u32,
    cdw3: u32,
    metadata: u64,
    addr: u64,
    metadata_len: u32,
    data_len: u32,
    cdw10: u32,
    cdw11: u32,
    cdw12: u32,
    cdw13: u32,
    cdw14: u32,
    cdw15: u32,
    timeout_ms: u32,
    result: u32,
}

const _: () = {
    assert!(size_of::<Reservation>() == 16);
    assert!(size_of::<Registration>() == 24);
    assert!(size_of::<Preempt>() == 24);
    assert!(size_of::<Clear>() == 16);
    assert!(size_of::<NvmeCommand>() == 72);
};

nix::ioctl_write_ptr_bad!(pr_register, 0x4018_70c8_u32, Registration);
nix::ioctl_write_ptr_bad!(pr_reserve, 0x4010_70c9_u32, Reservation);
nix::ioctl_write_ptr_bad!(pr_release, 0x4010_70ca_u32, Reservation);
nix::ioctl_write_ptr_bad!(pr_preempt, 0x4018_70cb_u32, Preempt);
nix::ioctl_write_ptr_bad!(pr_preempt_abort, 0x4018_70cc_u32, Preempt);
nix::ioctl_write_ptr_bad!(pr_clear, 0x4010_70cd_u32, Clear);
nix::ioctl_none_bad!(nvme_id, 0x4e40_u32);
nix::ioctl_readwrite_bad!(nvme_io_command, 0xc048_4e43_u32, NvmeCommand);
nix::ioctl_read_bad!(logical_block_size, 0x1268_u32, i32);
nix::ioctl_read_bad!(read_only, 0x125e_u32, i32);
nix::ioctl_write_ptr_bad!(make_read_only, 0x125d_u32, i32);

/// Bytes of a logical block.
pub(super) fn block_size(file: &File) -> io::Result<u32> {
    let mut size = 0;
    // SAFETY: BLKSSZGET writes an int, which lives through the call.
    unsafe { logical_block_size(file.as_raw_fd(), &raw mut size) }?;
    u32::try_from(size).map_err(io::Error::other)
}

/// The number of an NVMe namespace; an error if it is none.
pub(super) fn nvme_namespace(file: &File) -> io::Result<u32> {
    // SAFETY: NVME_IOCTL_ID has no argument.
    let id = unsafe { nvme_id(file.as_raw_fd()) }?;
    u32::try_from(id).map_err(io::Error::other)
}

/// IOC_PR_REGISTER. Results of these calls: 0, or what the disk says, positive.
pub(super) fn register(file: &File, old: u64, new: u64, ignore: bool) -> io::Result<i32> {
    let flags = if ignore { IGNORE_KEY } else { 0 };
    let what = Registration { old_key: old, new_key: new, flags, pad: 0 };
    // SAFETY: the argument is a pointer to a structure of the call's own, which lives through it.
    Ok(unsafe { pr_register(file.as_raw_fd(), &raw const what) }?)
}

/// IOC_PR_RESERVE.
pub(super) fn reserve(file: &File, key: u64) -> io::Result<i32> {
    let what = Reservation { key, kind: WE_RO, flags: 0 };
    // SAFETY: as for `register`.
    Ok(unsafe { pr_reserve(file.as_raw_fd(), &raw const what) }?)
}

/// IOC_PR_RELEASE.
pub(super) fn release(file: &File, key: u64) -> io::Result<i32> {
    let what = Reservation { key, kind: WE_RO, flags: 0 };
    // SAFETY: as for `register`.
    Ok(unsafe { pr_release(file.as_raw_fd(), &raw const what) }?)
}

/// IOC_PR_CLEAR.
pub(super) fn clear(file: &File, key: u64) -> io::Result<i32> {
    let what = Clear { key, flags: 0, pad: 0 };
    // SAFETY: as for `register`.
    Ok(unsafe { pr_clear(file.as_raw_fd(), &raw const what) }?)
}

/// IOC_PR_PREEMPT, IOC_PR_PREEMPT_ABORT: the keys in the order of the structure.
pub(super) fn preempt(file: &File, first: u64, second: u64, abort: bool) -> io::Result<i32> {
    let what = Preempt { old_key: first, new_key: second, kind: WE_RO, flags: 0 };
    let fd = file.as_raw_fd();
    if abort {
        // SAFETY: as for `register`.
        return Ok(unsafe { pr_preempt_abort(fd, &raw const what) }?);
    }
    // SAFETY: as for `register`.
    Ok(unsafe { pr_preempt(fd, &raw const what) }?)
}

/// One NVMe command to a namespace, with `data` in the direction that its opcode says; its status.
pub(super) fn nvme(
    file: &File,
    namespace: u32,
    (opcode, dwords): (u8, [u32; 3]),
    data: &mut [u8],
) -> io::Result<i32> {
    let mut command = NvmeCommand {
        opcode,
        flags: 0,
        rsvd1: 0,
        nsid: namespace,
        cdw2: 0,
        cdw3: 0,
        metadata: 0,
        addr: if data.is_empty() { 0 } else { data.as_mut_ptr() as u64 },
        metadata_len: 0,
        data_len: u32::try_from(data.len()).map_err(io::Error::other)?,
        cdw10: dwords[0],
        cdw11: dwords[1],
        cdw12: dwords[2],
        cdw13: 0,
        cdw14: 0,
        cdw15: 0,
        timeout_ms: NVME_TIMEOUT_MS,
        result: 0,
    };
    // SAFETY: the command points to a buffer of the length that it names, or to none; both live through
    // the call, which is synchronous.
    Ok(unsafe { nvme_io_command(file.as_raw_fd(), &raw mut command) }?)
}

/// Whether writes to the device are refused by the kernel.
pub(crate) fn is_read_only(file: &File) -> io::Result<bool> {
    let mut is = 0;
    // SAFETY: BLKROGET writes an int, which lives through the call.
    unsafe { read_only(file.as_raw_fd(), &raw mut is) }?;
    Ok(is != 0)
}

/// Has the kernel refuse writes to the device, or carry them out again.
pub(crate) fn set_read_only(file: &File, yes: bool) -> io::Result<()> {
    let yes = i32::from(yes);
    // SAFETY: BLKROSET reads an int, which lives through the call.
    unsafe { make_read_only(file.as_raw_fd(), &raw const yes) }?;
    Ok(())
}
