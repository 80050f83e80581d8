//! The house rules that need the product's types.

mod configuration_page;
mod resource_types;
