//! Several cores play together, without drivers.

mod contacts;
mod copies;
mod hostile;
mod mirrors;
mod networks;
mod policies;
mod quorum;
mod readiness;
mod rig;
mod stories;
mod upgrade;
