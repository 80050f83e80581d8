//! Divides something scarce, such as connections or bytes of memory, so that no party takes all of it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use crate::lock;

type Taken = Arc<Mutex<BTreeMap<String, usize>>>;

/// At most `each` for one party, and `all` together.
#[derive(Clone, Debug)]
pub struct Shares {
    each: usize,
    all: usize,
    taken: Taken,
}

/// It is given back when it is dropped.
#[derive(Debug)]
pub struct Share {
    party: String,
    amount: usize,
    taken: Taken,
}

impl Shares {
    #[must_use]
    pub fn new(each: usize, all: usize) -> Self {
        Self { each, all, taken: Taken::default() }
    }

    /// None: this party, or all together, would have too much.
    #[must_use]
    pub fn take(&self, party: &str, amount: usize) -> Option<Share> {
        let mut taken = lock(&self.taken);
        let own = taken.get(party).copied().unwrap_or(0);
        let all = taken.values().sum::<usize>();
        if own + amount > self.each || all + amount > self.all {
            return None;
        }
        taken.insert(party.to_owned(), own + amount);
        Some(Share { party: party.to_owned(), amount, taken: Arc::clone(&self.taken) })
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let mut taken = lock(&self.taken);
        let left = taken.remove(&self.party).unwrap_or(0).saturating_sub(self.amount);
        if left > 0 {
            taken.insert(std::mem::take(&mut self.party), left);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_party_leaves_room_for_others() {
        let shares = Shares::new(4, 6);
        let anna = [shares.take("anna", 3).unwrap(), shares.take("anna", 1).unwrap()];
        assert!(shares.take("anna", 1).is_none() && shares.take("berta", 3).is_none());
        let berta = shares.take("berta", 2).unwrap();
        drop(anna);
        assert!(shares.take("anna", 4).is_some());
        drop(berta);
        assert!(lock(&shares.taken).is_empty());
    }
}
