//! Topological order for creating or deleting objects: each comes after all its prerequisites. Runs
//! in linear time.

use std::collections::BTreeMap;

/// The names, each after those among them that it needs; by name where that leaves it open. What is on a
/// circle comes last: the service says what is wrong with it.
pub(super) fn after_needs<'a>(
    needs: &BTreeMap<&'a str, Vec<&'a str>>,
) -> impl Iterator<Item = &'a str> + use<'a> {
    let mut missing: BTreeMap<&str, usize> = needs.keys().map(|&name| (name, 0)).collect();
    let mut needed_by: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (&name, all) in needs {
        for &need in all.iter().filter(|need| needs.contains_key(**need)) {
            needed_by.entry(need).or_default().push(name);
            *missing.entry(name).or_default() += 1;
        }
    }
    let mut order = Vec::with_capacity(needs.len());
    let mut ready: Vec<&str> = missing.iter().filter(|(_, n)| **n == 0).map(|(&n, _)| n).collect();
    while !ready.is_empty() {
        let mut next = Vec::new();
        for name in ready {
            missing.remove(name);
            order.push(name);
            for waits in needed_by.remove(name).into_iter().flatten() {
                if let Some(n) = missing.get_mut(waits) {
                    *n -= 1;
                    if *n == 0 {
                        next.push(waits);
                    }
                }
            }
        }
        next.sort_unstable();
        ready = next;
    }
    order.into_iter().chain(missing.into_keys())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn order(needs: &[(&'static str, &[&'static str])]) -> Vec<&'static str> {
        after_needs(&needs.iter().map(|(name, all)| (*name, all.to_vec())).collect()).collect()
    }

    #[test]
    fn each_comes_after_what_it_needs_and_a_circle_comes_last() {
        assert_eq!(
            order(&[("app", &["disk", "ip"]), ("disk", &[]), ("ip", &["net"])]),
            ["disk", "ip", "app"]
        );
        assert_eq!(
            order(&[("a", &["b"]), ("b", &["a"]), ("c", &["a"]), ("d", &[])]),
            ["d", "a", "b", "c"]
        );
        assert_eq!(order(&[("x", &["x"]), ("y", &["y", "y"])]), ["x", "y"]);
        assert_eq!(order(&[("b", &["a", "a"]), ("a", &[])]), ["a", "b"], "named twice");
    }
}
