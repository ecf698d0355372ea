//! Waits for several calls without allocating, which `join_all` and `FuturesUnordered` cannot do.

use std::future::poll_fn;
use std::task::{Poll, Waker, ready};

use smallvec::SmallVec;

use super::pending::Pending;
use crate::kv::CallError;
use crate::wire::ErrorCode;

/// The number of calls that need no allocation. The largest challenge has 25 nodes.
const INLINE_CALLS: usize = 32;

type Call<T> = Pending<Result<T, CallError>>;

/// Waits until `count` calls have succeeded, and returns `count` replies in the order of their calls. The other calls
/// are dropped.
///
/// A `count` of 1 waits for the first success, and the number of calls waits for all. Up to 32 calls need no
/// allocation.
///
/// # Errors
/// Fails as soon as too few calls are left. The error is definite only if no call can have taken effect.
pub fn quorum<T, I: IntoIterator<Item = Pending<Result<T, CallError>>>>(
    count: usize,
    calls: I,
) -> impl Future<Output = Result<Replies<T>, CallError>> {
    let mut calls: SmallVec<[Call<T>; INLINE_CALLS]> = calls.into_iter().collect();
    poll_fn(move |context| {
        ready!(tally(count, &calls, context.waker()))?;
        calls.retain(|call| outcome(call, context.waker()) == Poll::Ready(Ok(())));
        calls.truncate(count);
        Poll::Ready(Ok(Replies(std::mem::take(&mut calls).into_iter())))
    })
}

/// An iterator over the replies of a [`quorum`].
#[derive(Debug)]
pub struct Replies<T>(smallvec::IntoIter<[Call<T>; INLINE_CALLS]>);

impl<T> Iterator for Replies<T> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        Some(self.0.next()?.into_result().and_then(Result::ok).expect("the call has succeeded"))
    }
}

fn outcome<T>(call: &Call<T>, waker: &Waker) -> Poll<Result<(), CallError>> {
    call.poll_with(waker, |result| Some(result.as_ref()?.as_ref().map(drop).map_err(|error| *error)))
}

fn tally<T>(count: usize, calls: &[Call<T>], waker: &Waker) -> Poll<Result<(), CallError>> {
    let (mut succeeded, mut pending, mut refused) = (0, 0, 0);
    let (mut refusal, mut failure) = (ErrorCode::TEMPORARILY_UNAVAILABLE, CallError::Indefinite);
    for call in calls {
        match outcome(call, waker) {
            Poll::Pending => pending += 1,
            Poll::Ready(Ok(())) => succeeded += 1,
            Poll::Ready(Err(CallError::Definite(code))) => (refused, refusal) = (refused + 1, code),
            Poll::Ready(Err(CallError::Unexpected)) => failure = CallError::Unexpected,
            Poll::Ready(Err(CallError::Indefinite)) => {}
        }
    }
    if succeeded >= count {
        Poll::Ready(Ok(()))
    } else if succeeded + pending >= count {
        Poll::Pending
    } else if refused == calls.len() {
        Poll::Ready(Err(CallError::Definite(refusal)))
    } else {
        Poll::Ready(Err(failure))
    }
}
