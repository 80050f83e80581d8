//! Bodies of heartbeats.
#![no_main]

use libfuzzer_sys::fuzz_target;
use wolfpack_types::heartbeat::Heartbeat;

fuzz_target!(|data: &[u8]| {
    if let Ok(heartbeat) = Heartbeat::decode(data) {
        let mut bytes = Vec::new();
        heartbeat.encode_into(&mut bytes);
        assert_eq!(Heartbeat::decode(&bytes), Ok(heartbeat));
    }
});
