//! System calls for which no library has a safe wrapper. All `unsafe` code of the crate is here.

pub(crate) mod epoll;
pub(crate) mod errors;
mod outgoing;
pub(crate) mod port;
pub(crate) mod realtime;
pub(crate) mod uring;
