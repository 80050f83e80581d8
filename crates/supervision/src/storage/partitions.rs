//! Creates a device on the gate for each partition of a disk. The kernel's own partition devices
//! would bypass the gate.

use wolfpack_diskarb::gate::{self, Gate};
use wolfpack_host::DeviceNumber;
use wolfpack_resource::kind::Fault;

use super::tool;

/// Makes a device of each partition.
///
/// # Errors
/// The disk has no partition table, or the kernel refuses.
pub fn add(gate: &Gate, go_on: &dyn Fn() -> Result<(), Fault>) -> Result<(), Fault> {
    let node = gate.node().display().to_string();
    // With the dash it is the whole disk, whatever its name ends in.
    let args = ["--raw", "--noheadings", "--output", "NR,START,SECTORS,TYPE", "-", &node];
    let said = tool::run("partx", "util-linux", &args, go_on)?;
    if said.status != Some(0) {
        return Err(Fault(format!(
            "the partitions of the disk cannot be read ({}): create them on /dev/wolfpack/NAME \
             while the resource is online without 'partition'",
            said.line()
        )));
    }
    for (number, first, sectors) in said.words.lines().filter_map(read) {
        gate.add_partition(number, first, sectors).map_err(|e| Fault::of(&e))?;
    }
    Ok(())
}

/// A line of `partx`. An extended partition has only other partitions in it.
fn read(line: &str) -> Option<(u8, u64, u64)> {
    let [number, first, sectors, kind] = line.split(' ').collect::<Vec<_>>()[..] else {
        return None;
    };
    if matches!(kind, "0x5" | "0xf" | "0x85") {
        return None;
    }
    Some((number.parse().ok()?, first.parse().ok()?, sectors.parse().ok()?))
}

/// The device of one of them.
///
/// # Errors
/// There is none; with those that there are.
pub fn device(gate: &Gate, number: u8) -> Result<DeviceNumber, Fault> {
    let wanted = gate.partition_name(number);
    let above = gate::above(gate.number());
    let found = above.iter().find(|n| gate::mapper_name(**n).as_ref() == Some(&wanted));
    found.copied().ok_or_else(|| {
        let mut there: Vec<String> = above.iter().filter_map(|n| gate::mapper_name(*n)).collect();
        there.sort();
        let there = if there.is_empty() { "none".into() } else { there.join(", ") };
        Fault(format!("the disk has no partition {number}; existing: {there}"))
    })
}

#[cfg(test)]
mod tests {
    use super::read;

    #[test]
    fn partitions_with_data_are_taken() {
        assert_eq!(read("1 2048 204800 0x83"), Some((1, 2048, 204_800)));
        assert_eq!(read("3 34 9 0fc63daf-8483-4772-8e79-3d69d8477de4"), Some((3, 34, 9)));
        assert_eq!(read("2 206848 409600 0x5"), None);
        assert_eq!(read("partx: a warning here"), None);
    }
}
