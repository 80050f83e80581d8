//! What units say: PERSISTENT RESERVE IN, and the names of disks that administrators and peers send.
#![no_main]

use libfuzzer_sys::fuzz_target;
use wolfpack_diskarb::pr::{parse_capabilities, parse_keys, parse_reservation};
use wolfpack_types::codec;
use wolfpack_types::disks::{DiskId, DiskSpec};
use wolfpack_types::proof::ProofMessage;

fuzz_target!(|data: &[u8]| {
    let _ = parse_keys(data);
    let _ = parse_reservation(data);
    let _ = parse_capabilities(data);
    wolfpack_diskarb::fuzz_scsi(data);
    let _ = codec::decode::<ProofMessage>("proof", data);
    if let Ok(text) = std::str::from_utf8(data) {
        if let Some(id) = DiskId::parse(text) {
            assert_eq!(DiskId::parse(&id.to_string()), Some(id));
        }
        if let Ok(spec) = DiskSpec::parse(text) {
            assert_eq!(DiskSpec::parse(&spec.to_string()), Ok(spec));
        }
    }
});
