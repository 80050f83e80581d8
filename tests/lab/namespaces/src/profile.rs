//! The names of the cluster's profiles of times, for command lines.

use clap::ValueEnum;
use wolfpack_types::times::Profile;

/// The cluster's times.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum ProfileName {
    Standard,
    Fast,
    Turbo,
    Wan,
}

impl From<ProfileName> for Profile {
    fn from(name: ProfileName) -> Self {
        match name {
            ProfileName::Standard => Self::Standard,
            ProfileName::Fast => Self::Fast,
            ProfileName::Turbo => Self::Turbo,
            ProfileName::Wan => Self::Wan,
        }
    }
}
