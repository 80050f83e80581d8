//! Shared objects: loads them, reads their tables defensively, and calls their functions.

use std::ffi::{CStr, CString, c_char, c_void};
use std::fmt;
use std::fs::File;
use std::mem::{MaybeUninit, size_of};
use std::os::fd::AsRawFd;
use std::ptr;

use wolfpack_plugin::abi;

type Entry = unsafe extern "C" fn(u32) -> *const abi::Type;

/// The exported function of a loaded plug-in.
#[derive(Clone, Copy, Debug)]
pub(super) struct LoadedEntry(Entry);

/// A table that a plug-in has pointed out. Nothing is known of it yet.
#[derive(Clone, Copy, Debug)]
pub(super) struct RawTable(usize);

impl RawTable {
    pub(super) const fn address(self) -> usize {
        self.0
    }
}

fn dl_error() -> String {
    // SAFETY: dlerror returns null or a C string that stays until the next dl call of this thread.
    unsafe {
        let text = libc::dlerror();
        if text.is_null() {
            return "no reason given".into();
        }
        CStr::from_ptr(text).to_string_lossy().into_owned()
    }
}

/// Loads an opened file for ever: its constructors run.
///
/// # Errors
/// The loader's words.
pub(super) fn open(file: &File) -> Result<LoadedEntry, String> {
    let path = CString::new(format!("/proc/self/fd/{}", file.as_raw_fd())).unwrap_or_default();
    let name = CString::new(abi::ENTRY).unwrap_or_default();
    // All symbols now, rather than a crash in a call; its own for itself.
    let flags = libc::RTLD_NOW | libc::RTLD_LOCAL | libc::RTLD_NODELETE;
    // SAFETY: C strings that outlive the calls. The code that is loaded is trusted as far as any
    // plug-in is: its file is root's alone (checked by the caller).
    let symbol = unsafe {
        let handle = libc::dlopen(path.as_ptr(), flags);
        if handle.is_null() {
            return Err(dl_error());
        }
        libc::dlsym(handle, name.as_ptr())
    };
    if symbol.is_null() {
        return Err(format!("it does not export {}()", abi::ENTRY));
    }
    // SAFETY: the header says that this name is a function of this type; it is never unloaded.
    Ok(LoadedEntry(unsafe { std::mem::transmute::<*mut c_void, Entry>(symbol) }))
}

impl LoadedEntry {
    /// Asks for the table; none: it does not speak this version.
    pub(super) fn table(self) -> Option<RawTable> {
        // SAFETY: the exported function as the header declares it.
        let table = unsafe { (self.0)(abi::ABI) };
        (!table.is_null()).then_some(RawTable(table as usize))
    }
}

/// Copies own memory that may not be there; false: it is not (all of it).
fn copy_own(at: usize, into: &mut [u8]) -> bool {
    let local = libc::iovec { iov_base: into.as_mut_ptr().cast(), iov_len: into.len() };
    let remote =
        libc::iovec { iov_base: ptr::with_exposed_provenance_mut(at), iov_len: into.len() };
    // SAFETY: the local vector is a valid buffer; the kernel checks the remote one, whatever it is,
    // and answers EFAULT.
    let copied = unsafe {
        libc::process_vm_readv(libc::getpid(), &raw const local, 1, &raw const remote, 1, 0)
    };
    usize::try_from(copied) == Ok(into.len())
}

/// Some words at an address; none: not readable.
pub(super) fn read_words<const N: usize>(at: usize) -> Option<[u32; N]> {
    let mut bytes = vec![0_u8; N * 4];
    copy_own(at, &mut bytes).then(|| {
        std::array::from_fn(|i| {
            let word = &bytes[i * 4..i * 4 + 4];
            u32::from_ne_bytes([word[0], word[1], word[2], word[3]])
        })
    })
}

/// Copies a structure of plain words and pointers.
///
/// # Safety
/// Every bit pattern is a `T`.
unsafe fn read_plain<T>(at: usize) -> Option<T> {
    let mut value = MaybeUninit::<T>::zeroed();
    // SAFETY: the bytes of `value`, which are initialised (zeroed).
    let bytes =
        unsafe { std::slice::from_raw_parts_mut(value.as_mut_ptr().cast::<u8>(), size_of::<T>()) };
    // SAFETY: the caller says that any bytes are a `T`.
    copy_own(at, bytes).then(|| unsafe { value.assume_init() })
}

pub(super) fn read_type(at: usize) -> Option<abi::Type> {
    // SAFETY: integers, raw pointers and `Option`s of function pointers; that these point to
    // functions of their types is the plug-in's promise, as for any C library.
    unsafe { read_plain(at) }
}

pub(super) fn read_property(at: usize) -> Option<abi::Property> {
    // SAFETY: integers and raw pointers.
    unsafe { read_plain(at) }
}

/// A C string at an address, at most `most` bytes long. Null: none.
///
/// # Errors
/// It is not in memory, too long, or not UTF-8: in words that follow its name.
pub(super) fn read_text(at: usize, most: usize) -> Result<Option<String>, String> {
    const PAGE: usize = 4096;
    if at == 0 {
        return Ok(None);
    }
    let mut bytes = Vec::new();
    let mut next = at;
    loop {
        // Not beyond the page: the next one may not be there, and need not be.
        let part = PAGE - next % PAGE;
        let mut buffer = vec![0; part];
        if !copy_own(next, &mut buffer) {
            return Err("is not in its memory".into());
        }
        let end = buffer.iter().position(|&b| b == 0);
        bytes.extend_from_slice(&buffer[..end.unwrap_or(part)]);
        if bytes.len() > most {
            return Err(format!("is longer than {most} bytes"));
        }
        if end.is_some() {
            break;
        }
        next += part;
    }
    String::from_utf8(bytes).map(Some).map_err(|_| "is not UTF-8".into())
}

/// A text that a plug-in gives in a callback; what cannot be read is said instead.
pub(super) fn text_of(text: *const c_char) -> String {
    let text = read_text(text as usize, 64 * 1024);
    text.unwrap_or_else(|why| Some(format!("(a text that {why})"))).unwrap_or_default()
}

/// Gives a plug-in a text as `snprintf` does; its whole length.
pub(super) fn write_text(text: &str, out: *mut c_char, size: u32) -> i32 {
    if let Some(room) = (size as usize).checked_sub(1)
        && !out.is_null()
    {
        let length = text.len().min(room);
        // SAFETY: the plug-in has promised `size` bytes there, and no more are written.
        unsafe {
            out.cast::<u8>().copy_from_nonoverlapping(text.as_ptr(), length);
            out.add(length).write(0);
        }
    }
    i32::try_from(text.len()).unwrap_or(i32::MAX)
}

/// The functions of a plug-in's table; those that must be there are.
#[derive(Clone, Copy)]
pub(crate) struct Functions {
    startup: Option<unsafe extern "C" fn(*const abi::Callbacks) -> i32>,
    open: unsafe extern "C" fn(u64, *const c_char) -> abi::Handle,
    close: unsafe extern "C" fn(abi::Handle),
    online: unsafe extern "C" fn(abi::Handle, i32) -> i32,
    offline: unsafe extern "C" fn(abi::Handle) -> i32,
    terminate: unsafe extern "C" fn(abi::Handle) -> i32,
    looks_alive: unsafe extern "C" fn(abi::Handle) -> i32,
    is_alive: unsafe extern "C" fn(abi::Handle) -> i32,
    arbitrate: abi::Act,
    release: abi::Act,
    control: Option<abi::Control>,
}

impl fmt::Debug for Functions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Functions").finish_non_exhaustive()
    }
}

/// A plug-in's own handle of a resource.
#[derive(Debug)]
pub(crate) struct Handle(abi::Handle);

// SAFETY: the header says that any thread may call the functions with it (one at a time, and
// terminate beside them); it is an opaque word to this process.
unsafe impl Send for Handle {}
// SAFETY: as above.
unsafe impl Sync for Handle {}

impl Functions {
    /// # Errors
    /// A function is missing, in words.
    pub(super) fn new(t: &abi::Type) -> Result<Self, String> {
        let missing = |name: &str| format!("it has no function '{name}'");
        let is_alive = t.is_alive.ok_or_else(|| missing("is_alive"))?;
        if t.arbitrate.is_some() != t.release.is_some() {
            return Err("it has one of 'arbitrate' and 'release' only".into());
        }
        Ok(Self {
            startup: t.startup,
            open: t.open.ok_or_else(|| missing("open"))?,
            close: t.close.ok_or_else(|| missing("close"))?,
            online: t.online.ok_or_else(|| missing("online"))?,
            offline: t.offline.ok_or_else(|| missing("offline"))?,
            terminate: t.terminate.ok_or_else(|| missing("terminate"))?,
            looks_alive: t.looks_alive.unwrap_or(is_alive),
            is_alive,
            arbitrate: t.arbitrate,
            release: t.release,
            control: t.resource_control,
        })
    }

    pub(super) fn startup(&self, callbacks: &'static abi::Callbacks) -> i32 {
        // SAFETY: as the header says; the callbacks stay for ever.
        self.startup.map_or(abi::OK, |f| unsafe { f(callbacks) })
    }

    /// None: refused.
    pub(crate) fn open(&self, host: u64, name: &CStr) -> Option<Handle> {
        // SAFETY: a C string that outlives the call.
        let handle = unsafe { (self.open)(host, name.as_ptr()) };
        (!handle.is_null()).then_some(Handle(handle))
    }

    /// The last call with this handle.
    pub(crate) fn close(&self, handle: &Handle) {
        // SAFETY: made by `open`; the caller uses it no more.
        unsafe { (self.close)(handle.0) }
    }

    pub(crate) fn online(&self, handle: &Handle, mode: i32) -> i32 {
        // SAFETY: made by `open`, not closed yet; the same holds below.
        unsafe { (self.online)(handle.0, mode) }
    }

    pub(crate) fn offline(&self, handle: &Handle) -> i32 {
        // SAFETY: as in `online`.
        unsafe { (self.offline)(handle.0) }
    }

    pub(crate) fn terminate(&self, handle: &Handle) -> i32 {
        // SAFETY: as in `online`.
        unsafe { (self.terminate)(handle.0) }
    }

    pub(crate) fn looks_alive(&self, handle: &Handle) -> i32 {
        // SAFETY: as in `online`.
        unsafe { (self.looks_alive)(handle.0) }
    }

    pub(crate) fn is_alive(&self, handle: &Handle) -> i32 {
        // SAFETY: as in `online`.
        unsafe { (self.is_alive)(handle.0) }
    }

    pub(crate) fn arbitrate(&self, handle: &Handle) -> i32 {
        // SAFETY: as in `online`.
        self.arbitrate.map_or(abi::OK, |f| unsafe { f(handle.0) })
    }

    pub(crate) fn release(&self, handle: &Handle) -> i32 {
        // SAFETY: as in `online`.
        self.release.map_or(abi::OK, |f| unsafe { f(handle.0) })
    }

    pub(crate) fn control(&self, handle: &Handle, code: u32) -> i32 {
        let mut length = 0;
        // SAFETY: as in `online`; no input, no room for output.
        self.control.map_or(abi::OK, |f| unsafe {
            f(handle.0, code, ptr::null(), 0, ptr::null_mut(), 0, &raw mut length)
        })
    }

    /// A code of its own: what it returns, and how much of `out` it has filled. None: it takes no codes.
    pub(crate) fn control_with(
        &self,
        handle: &Handle,
        code: u32,
        input: &[u8],
        out: &mut [u8],
    ) -> Option<(i32, usize)> {
        let given = u32::try_from(input.len()).ok()?;
        let room = u32::try_from(out.len()).ok()?;
        let f = self.control?;
        let mut length = 0;
        // SAFETY: as in `online`; both buffers have the lengths that are passed, and outlive the call.
        let returned = unsafe {
            f(
                handle.0,
                code,
                input.as_ptr().cast(),
                given,
                out.as_mut_ptr().cast(),
                room,
                &raw mut length,
            )
        };
        Some((returned, length.min(room) as usize))
    }
}
