//! The C ABI of `wolfpack_resource.h` as Rust types; that header documents them. A test in
//! `wolfpack-resmon` compares the layouts with the header's.

#![allow(missing_docs, reason = "the header documents each name")]

use std::ffi::{c_char, c_void};

pub const ABI: u32 = 1;

pub const OK: i32 = 0;
pub const PENDING: i32 = 1;
pub const FAILED: i32 = 2;
pub const UNWELL: i32 = 3;
pub const CANNOT_TELL: i32 = 4;

pub const NONE: i32 = -1;
pub const UNKNOWN: i32 = -2;

pub const ONLINE_START: i32 = 0;
pub const ONLINE_PROBE: i32 = 1;
pub const ONLINE_RESTORE: i32 = 2;

pub const LOG_ERROR: i32 = 1;
pub const LOG_WARNING: i32 = 2;
pub const LOG_INFO: i32 = 3;
pub const LOG_DEBUG: i32 = 4;

pub const TEXT: u32 = 0;
pub const INTEGER: u32 = 1;
pub const BYTES: u32 = 2;
pub const BOOLEAN: u32 = 3;
pub const CHOICE: u32 = 4;
pub const PATH: u32 = 5;

pub const REQUIRED: u32 = 1;
pub const UNIQUE: u32 = 2;
pub const ADDRESS: u32 = 4;

pub const RUNS_OUTSIDE: u32 = 1;
pub const TAKES_ADDRESSES: u32 = 2;

pub const CONTROL_ANNOUNCE: u32 = 1;
/// The first code that is a plug-in's own.
pub const CONTROL_OWN: u32 = 1000;

/// The name of the one exported function.
pub const ENTRY: &str = "wolfpack_resource_type";

#[repr(C)]
#[derive(Clone, Copy, Debug)]
pub struct Property {
    pub size: u32,
    pub kind: u32,
    pub name: *const c_char,
    pub doc: *const c_char,
    pub fallback: *const c_char,
    pub choices: *const c_char,
    pub min: i64,
    pub max: i64,
    pub flags: u32,
    pub reserved: u32,
}

#[repr(C)]
#[derive(Clone, Copy, Debug)]
pub struct Callbacks {
    pub size: u32,
    pub abi: u32,
    pub log: unsafe extern "C" fn(u64, i32, *const c_char),
    pub set_status: unsafe extern "C" fn(u64, i32, *const c_char),
    pub explain: unsafe extern "C" fn(u64, *const c_char),
    pub property: unsafe extern "C" fn(u64, *const c_char) -> *const c_char,
    pub authority_ms: unsafe extern "C" fn(u64) -> u64,
    pub wait: unsafe extern "C" fn(u64, u32) -> i32,
    pub get_value: unsafe extern "C" fn(u64, *const c_char, *mut c_char, u32) -> i32,
    pub set_value: unsafe extern "C" fn(u64, *const c_char, *const c_char) -> i32,
    pub dependency: unsafe extern "C" fn(u64, u32, *const c_char, *mut c_char, u32) -> i32,
    pub report_load: unsafe extern "C" fn(u64, u32),
}

/// A plug-in's own handle of a resource.
pub type Handle = *mut c_void;
/// Most functions.
pub type Act = Option<unsafe extern "C" fn(Handle) -> i32>;
/// `resource_control`.
pub type Control =
    unsafe extern "C" fn(Handle, u32, *const c_void, u32, *mut c_void, u32, *mut u32) -> i32;
/// `resource_type_control`.
pub type TypeControl =
    unsafe extern "C" fn(u32, *const c_void, u32, *mut c_void, u32, *mut u32) -> i32;

#[repr(C)]
#[derive(Clone, Copy, Debug)]
pub struct Type {
    pub size: u32,
    pub abi: u32,
    pub name: *const c_char,
    pub doc: *const c_char,
    pub version: *const c_char,
    pub properties: *const Property,
    pub property_count: u32,
    pub flags: u32,
    pub requires: *const c_char,
    pub looks_alive_ms: u32,
    pub is_alive_ms: u32,
    pub pending_timeout_ms: u32,
    pub restart_threshold: u32,
    pub restart_period_ms: u32,
    pub restart_delay_ms: u32,
    pub startup: Option<unsafe extern "C" fn(*const Callbacks) -> i32>,
    pub open: Option<unsafe extern "C" fn(u64, *const c_char) -> Handle>,
    pub close: Option<unsafe extern "C" fn(Handle)>,
    pub online: Option<unsafe extern "C" fn(Handle, i32) -> i32>,
    pub offline: Act,
    pub terminate: Act,
    pub looks_alive: Act,
    pub is_alive: Act,
    pub arbitrate: Act,
    pub release: Act,
    pub resource_control: Option<Control>,
    pub resource_type_control: Option<TypeControl>,
}
