//! What only `/proc/drbd` says of a device. Reading it takes no lock that a hanging request could hold.

use std::fs;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Counters {
    /// Requests of applications that are not complete.
    pub(crate) open: u32,
    /// Requests that the volume has not answered.
    pub(crate) at_volume: u32,
    /// Requests that the peer has not answered.
    pub(crate) at_peer: u32,
    /// DRBD has stopped flushing the volume, because a flush has failed.
    pub(crate) flush_failed: bool,
}

impl Counters {
    /// Those of a device that has none, or cannot be read, are zero.
    pub(crate) fn of(minor: u32) -> Self {
        Self::parse(&fs::read_to_string("/proc/drbd").unwrap_or_default(), minor)
    }

    fn parse(all: &str, minor: u32) -> Self {
        let head = format!("{minor}: cs:");
        let line = all.lines().skip_while(|line| !line.trim_start().starts_with(&head)).nth(1);
        let fields = line.filter(|line| line.trim_start().starts_with("ns:")).unwrap_or_default();
        let field = |name: &str| fields.split_whitespace().find_map(|f| f.strip_prefix(name));
        let count = |name| field(name).and_then(|n| n.parse().ok()).unwrap_or(0);
        Self {
            open: count("ap:"),
            at_volume: count("lo:"),
            at_peer: count("pe:"),
            flush_failed: field("wo:").is_some_and(|ordering| ordering != "f"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_device_has_the_line_below_its_state() {
        let all = "version: 8.4.11 (api:1/proto:86-101)

400: cs:Unconfigured
401: cs:Connected ro:Secondary/Primary ds:UpToDate/UpToDate C r-----
    ns:0 nr:8 dw:8 dr:0 al:0 bm:0 lo:1 pe:2 ua:0 ap:3 ep:1 wo:d oos:0
";
        let counters = Counters { open: 3, at_volume: 1, at_peer: 2, flush_failed: true };
        assert_eq!(Counters::parse(all, 401), counters);
        assert_eq!([400, 1].map(|minor| Counters::parse(all, minor)), [Counters::default(); 2]);
    }
}
