//! A limit that callers share, and that no single one can use up.

use parking_lot::{Mutex, MutexGuard};
use std::collections::HashMap;
use std::sync::Arc;

/// A shared capacity of which no caller may hold more than is still free. One caller can therefore
/// get at most half, the next half of the rest, and so on.
#[derive(Debug, Clone)]
pub struct Budget(Arc<Mutex<BudgetState>>);

#[derive(Debug)]
struct BudgetState {
    free: usize,
    by_caller: HashMap<Arc<str>, usize>,
}

/// A part of a budget, which is given back when it is dropped.
#[derive(Debug)]
#[must_use = "the share is given back at once"]
pub struct Share {
    budget: Budget,
    caller: Arc<str>,
    amount: usize,
}

impl Budget {
    /// An unused budget.
    pub fn new(capacity: usize) -> Self {
        Self(Arc::new(Mutex::new(BudgetState {
            free: capacity,
            by_caller: HashMap::new(),
        })))
    }

    /// Returns `None` if `amount` would take the caller over its share.
    pub fn take(&self, caller: &str, amount: usize) -> Option<Share> {
        let mut state = self.lock();
        let already_held = state.by_caller.get(caller).copied().unwrap_or(0);
        let caller_total = already_held.checked_add(amount)?;
        if caller_total > state.free {
            return None;
        }

        let caller = Arc::<str>::from(caller);
        state.free -= amount;
        state.by_caller.insert(Arc::clone(&caller), caller_total);
        Some(Share {
            budget: self.clone(),
            caller,
            amount,
        })
    }

    fn lock(&self) -> MutexGuard<'_, BudgetState> {
        self.0.lock()
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let mut state = self.budget.lock();
        state.free += self.amount;
        match state.by_caller.get_mut(&self.caller) {
            Some(held) if *held > self.amount => *held -= self.amount,
            Some(_) | None => drop(state.by_caller.remove(&self.caller)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_greedy_caller_leaves_half_to_the_next() {
        let budget = Budget::new(64);
        let take_all = |caller| std::iter::from_fn(|| budget.take(caller, 1)).collect::<Vec<_>>();

        let shares = ["first", "second", "third"].map(take_all);
        assert_eq!(shares.each_ref().map(Vec::len), [32, 16, 8]);

        drop(shares);
        assert!(budget.lock().by_caller.is_empty());
        assert_eq!(take_all("third").len(), 32);
    }
}
