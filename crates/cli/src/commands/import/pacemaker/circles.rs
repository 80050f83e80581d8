//! Breaks cycles in ordering constraints. Pacemaker accepts them and does its best; Wolfpack would
//! reject them.

use std::collections::BTreeMap;

/// What something waits for, each with the line that says so.
pub(super) type Waits = BTreeMap<usize, usize>;

/// Takes away what closes a circle. Says of each by its line who no longer waits for whom.
pub(super) fn cut(waits: &mut [Waits]) -> Vec<(usize, usize, usize)> {
    #[derive(Clone, Copy, PartialEq)]
    enum Seen {
        Not,
        /// Its own are being looked at: who leads back to it closes a circle.
        Open,
        Done,
    }
    let mut seen = vec![Seen::Not; waits.len()];
    let mut closing = Vec::new();
    for start in 0..waits.len() {
        if seen[start] != Seen::Not {
            continue;
        }
        seen[start] = Seen::Open;
        // No recursion: a chain may be as long as the file.
        let mut path = vec![(start, waits[start].iter())];
        while let Some((at, rest)) = path.last_mut() {
            let Some((&next, &line)) = rest.next() else {
                seen[*at] = Seen::Done;
                path.pop();
                continue;
            };
            match seen[next] {
                Seen::Open => closing.push((line, *at, next)),
                Seen::Done => {}
                Seen::Not => {
                    seen[next] = Seen::Open;
                    path.push((next, waits[next].iter()));
                }
            }
        }
    }
    for &(_, who, whom) in &closing {
        waits[who].remove(&whom);
    }
    closing
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_circle_is_opened_and_a_chain_is_left() {
        let waits = |of: &[&[usize]]| -> Vec<Waits> {
            of.iter().map(|of| of.iter().map(|&n| (n, 10 + n)).collect()).collect()
        };
        let mut chain = waits(&[&[], &[0], &[0, 1]]);
        assert_eq!(cut(&mut chain), []);
        let mut circle = waits(&[&[2], &[0], &[1], &[0]]);
        assert_eq!(cut(&mut circle), [(10, 1, 0)]);
        assert_eq!(circle, waits(&[&[2], &[], &[1], &[0]]));
        let mut long: Vec<Waits> = (0..100_000).map(|n| Waits::from([(n + 1, n)])).collect();
        long.push(Waits::from([(0, 7)]));
        assert_eq!(cut(&mut long).len(), 1);
    }
}
