//! Bytes that are compressed for the cluster database. UEFI variables and cloud-init media are mostly padding.

use anyhow::{Result, anyhow};
use base64::prelude::{BASE64_STANDARD, Engine};
use miniz_oxide::deflate::compress_to_vec_zlib;
use miniz_oxide::inflate::decompress_to_vec_zlib_with_limit;
use serde::{Deserialize, Serialize};

/// The UEFI variables of an Arm guest have half of this.
pub(crate) const BYTES_MAX: usize = 128 << 20;

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Packed(String);

impl Packed {
    pub(crate) fn of(bytes: &[u8]) -> Self {
        Self(BASE64_STANDARD.encode(compress_to_vec_zlib(bytes, 3)))
    }

    pub(crate) const fn size(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn bytes(&self) -> Result<Vec<u8>> {
        let zipped = BASE64_STANDARD.decode(&self.0).ok();
        zipped
            .and_then(|zipped| decompress_to_vec_zlib_with_limit(&zipped, BYTES_MAX).ok())
            .ok_or_else(|| anyhow!("its record is damaged"))
    }
}
