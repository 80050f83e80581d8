//! Resource types as data: their schemas, and the checks of their properties.
//!
//! Each built-in type has a file in `built_in/` and an entry in its table. Its behaviour is in
//! `crates/resmon/src/kinds/`. All other code knows a type only by its [`schema::TypeSchema`], which plug-ins and
//! agents have too. Pure.
#![forbid(unsafe_code)]

mod built_in;
pub mod domain;
pub mod equipment;
pub mod health;
pub mod hold;
pub mod properties;
pub mod redaction;
pub mod schema;
pub mod sole;
pub mod values;

pub use built_in::*;
