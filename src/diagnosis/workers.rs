//! A parallel map over scoped threads.

use std::sync::{Mutex, PoisonError};
use std::thread;

/// A callback that returns whether work should stop early.
pub type IsCanceled<'a> = dyn Fn() -> bool + Sync + 'a;

/// Returns the default number of threads, which is one for each CPU core.
pub fn default_threads() -> usize {
    thread::available_parallelism().map_or(1, usize::from)
}

/// Applies `work` to all items, with as many threads as items, and returns the results in item order.
pub(crate) fn map_all_at_once<T: Sync, R: Send>(items: &[T], work: impl Fn(&T) -> R + Sync) -> Vec<R> {
    let never_over = || false;
    parallel_map(items.len(), items.iter(), &never_over, |item| Some(work(item)))
}

/// Applies `work` to the items in parallel and returns the results in item order.
///
/// No new item is started once `is_over` returns true. The results always cover a prefix of the items, which ends
/// before the first item that was not started or for which `work` returned `None`.
pub fn parallel_map<T, R: Send>(
    threads: usize,
    items: impl Iterator<Item = T> + Send,
    is_over: &IsCanceled<'_>,
    work: impl Fn(T) -> Option<R> + Sync,
) -> Vec<R> {
    let items = Mutex::new(items.enumerate());
    let results = Mutex::new(Vec::new());
    let take_item = || items.lock().unwrap_or_else(PoisonError::into_inner).next();
    let worker = || {
        while !is_over() {
            let Some((index, item)) = take_item() else { return };
            if let Some(result) = work(item) {
                results.lock().unwrap_or_else(PoisonError::into_inner).push((index, result));
            }
        }
    };
    thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(worker);
        }
    });

    gapless_prefix(results.into_inner().unwrap_or_else(PoisonError::into_inner))
}

/// Returns the results in the order of their indices, up to the first index that is missing.
fn gapless_prefix<R>(mut results: Vec<(usize, R)>) -> Vec<R> {
    results.sort_by_key(|(index, _)| *index);
    let mut prefix = Vec::new();
    for (index, result) in results {
        if index != prefix.len() {
            break;
        }
        prefix.push(result);
    }
    prefix
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[test]
    fn results_are_in_order_whatever_the_number_of_threads() {
        let squares: Vec<u64> = (0..100).map(|number| number * number).collect();
        for threads in [1, 2, 7, 200] {
            assert_eq!(parallel_map(threads, 0..100, &|| false, |number| Some(number * number)), squares);
        }
    }

    #[test]
    fn stopping_finishes_the_started_items_and_starts_no_others() {
        for threads in [1, 2, 7] {
            let started = AtomicUsize::new(0);
            let is_over = || started.load(Ordering::Relaxed) >= 10;
            let work = |number: usize| (started.fetch_add(1, Ordering::Relaxed), Some(number)).1;
            let done = parallel_map(threads, 0..100, &is_over, work);
            assert_eq!(done, (0..started.into_inner()).collect::<Vec<_>>());
            assert!((10..10 + threads).contains(&done.len()), "{}", done.len());
        }
    }

    #[test]
    fn results_end_at_the_first_item_without_a_result() {
        let done = parallel_map(2, 0..100, &|| false, |number| (number != 50).then_some(number));
        assert_eq!(done, (0..50).collect::<Vec<_>>());
    }
}
