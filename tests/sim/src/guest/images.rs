//! V6 against a model of snapshots and pivots. The owner may lose power between any two steps, and the guest
//! may then boot by its first definition or its last.

use wolfpack_guests::images::{Image, Images, Sight};
use wolfpack_types::Rules;

use crate::draw::Dice;
use crate::invariants::Violation;

const NEWEST: &str = "P10.44 a guest boots only from the images to which it has last written";

fn sight(image: usize) -> Sight {
    Sight {
        disks: [("vda".into(), Image { name: image.to_string(), ..Image::default() })].into(),
        switch: None,
    }
}

pub(super) fn run(rules: &Rules, dice: &mut Dice) -> Result<(), Violation> {
    let (mut running, mut record) = (sight(0), Images { now: sight(0), ..Images::default() });
    let (defined, names) = (["0".into()], 3 + dice.index(2) * 1000);
    for _ in 0..1000 {
        match dice.index(3) {
            0 => record.see(running.clone(), &defined),
            // QEMU stands still until the announcement is recorded.
            1 if record.now != running => {}
            1 if running.switch.is_none() => running.switch = Some(String::new()),
            1 => running = sight(dice.index(names)),
            _ => {
                let mut disks =
                    if dice.permille(500) { sight(0).disks } else { record.now.disks.clone() };
                let Ok(newest) = record.replacements(rules, &disks) else { continue };
                disks.extend(newest);
                if disks != running.disks {
                    return Err(Violation {
                        invariant: NEWEST,
                        what: format!("{disks:?} after {running:?}"),
                    });
                }
            }
        }
    }
    Ok(())
}
