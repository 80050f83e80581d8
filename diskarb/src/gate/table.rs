//! The device-mapper tables of a gate. Pure.

use wolfpack_host::DeviceNumber;

/// What a gate does with a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Table {
    /// Fails it.
    Error,
    /// Passes it to the disk.
    Linear(DeviceNumber),
    /// Of a partition: passes it to the gate, from this sector on.
    Part(DeviceNumber, u64),
}

impl Table {
    pub(super) const fn kind(&self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Linear(_) | Self::Part(..) => "linear",
        }
    }

    pub(super) fn parameters(&self) -> String {
        match self {
            Self::Error => String::new(),
            // From its first sector on.
            Self::Linear(raw) => format!("{raw} 0"),
            Self::Part(gate, first) => format!("{gate} {first}"),
        }
    }

    /// From what the kernel says; none: no table of a gate.
    pub(super) fn parse(kind: &str, parameters: &str) -> Option<Self> {
        match kind {
            "error" => Some(Self::Error),
            "linear" => {
                let (raw, start) = parameters.trim().split_once(' ')?;
                (start == "0").then_some(Self::Linear(DeviceNumber::parse(raw)?))
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_come_back() {
        for t in [Table::Error, Table::Linear(DeviceNumber { major: 8, minor: 32 })] {
            assert_eq!(Table::parse(t.kind(), &t.parameters()), Some(t));
        }
        assert_eq!(Table::parse("linear", "8:32 2048"), None, "not from the first sector");
        assert_eq!(Table::parse("crypt", "x"), None);
    }
}
