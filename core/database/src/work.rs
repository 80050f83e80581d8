//! Work counters for tests: rows indexed or encoded, and search steps. They give the cost of an
//! update as a machine-independent number. Nothing is counted outside tests.

#[cfg(test)]
thread_local! {
    static DONE: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

/// Notes so much work.
#[cfg(not(test))]
pub(super) const fn done(_: usize) {}

/// Notes so much work.
#[cfg(test)]
pub(super) fn done(steps: usize) {
    DONE.set(DONE.get() + steps);
}

/// The work that `act` does.
#[cfg(test)]
pub(crate) fn of<T>(act: impl FnOnce() -> T) -> (usize, T) {
    let before = DONE.get();
    let result = act();
    (DONE.get() - before, result)
}
