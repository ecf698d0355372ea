//! The order of tasks, their wakers, and tasks that never rest.

use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Poll, Wake};
use std::time::Duration;

use futures::StreamExt as _;
use futures::channel::{mpsc, oneshot};
use futures::future::{Either, join_all, select};
use futures::lock::Mutex;
use futures::stream::FuturesUnordered;
use gossip_gloomers::engine::StateMachine as _;
use gossip_gloomers::tasks::{Context, Result};
use serde_json::json;

use super::{AsyncHost as _, Message, SECOND, Scripted, Scripts as _, TestNode, done, n1, run, value};

const MILLISECOND: Duration = Duration::from_millis(1);

#[test]
fn tasks_run_in_the_order_in_which_they_were_started_or_woken() {
    let (mut host, _) = run(async |node| {
        for (number, seconds) in [(1, 2), (2, 1), (3, 2)] {
            node.spawn(async move |node| {
                node.state(|state| state.0.push(number));
                node.sleep(seconds * SECOND).await;
                node.state(|state| state.0.push(10 * number));
                Ok(())
            })?;
        }
        node.state(|state| state.0.push(0));
        Ok(())
    });
    host.advance(2 * SECOND);
    assert_eq!(value(&host.ping()), json!([0, 1, 2, 3, 20, 10, 30]));
}

#[test]
fn the_channels_and_locks_of_futures_wake_tasks() {
    let (mut host, _) = run(async |node| {
        let (lock, (sender, receiver), start) = (Rc::new(Mutex::new(())), mpsc::unbounded(), node.now());
        for (lock, sender) in std::iter::repeat_n((lock, sender), 3) {
            node.spawn(async move |node| {
                let _guard = lock.lock().await;
                node.sleep(SECOND).await;
                Ok(sender.unbounded_send(node.now().since(start).as_millis())?)
            })?;
        }
        node.reply(done(receiver.collect::<Vec<_>>().await))
    });
    assert_eq!(value(&host.advance(3 * SECOND)), json!([1000, 2000, 3000]));
}

#[test]
fn the_lock_of_the_guide_is_fair_to_a_task_that_waits() {
    let (mut host, _) = run(async |node| {
        let lock = Rc::new(tokio::sync::Mutex::new(()));
        for (number, lock) in (1..=3).zip(std::iter::repeat(lock)) {
            node.spawn(async move |node| {
                for _ in 0..2 {
                    let _guard = lock.lock().await;
                    node.state(|state| state.0.push(number));
                    node.sleep(MILLISECOND).await;
                }
                Ok(())
            })?;
        }
        node.reply(done(0))
    });
    host.advance(SECOND);
    assert_eq!(value(&host.ping()), json!([1, 2, 3, 1, 2, 3]));
}

#[test]
fn a_timeout_returns_the_output_or_drops_the_future() {
    let (mut host, _) = run(async |node| {
        let start = node.now();
        node.timeout(2 * SECOND, node.sleep_until(start + SECOND)).await?;
        node.sleep_until(start).await;
        assert_eq!((node.now(), node.timeout(Duration::ZERO, async { 7 }).await?), (start + SECOND, 7));
        let (sender, receiver) = oneshot::channel::<()>();
        let result = node.timeout(SECOND, receiver).await;
        assert!(sender.is_canceled());
        Ok(result??)
    });
    assert_eq!(host.advance(1999 * MILLISECOND), []);
    assert!(host.advance(MILLISECOND)[0].code() == Some(0) && host.is_idle());
}

#[test]
fn the_combinators_of_futures_work() {
    let (mut host, _) = run(async |node| {
        let after = async |delay| {
            node.sleep(delay * MILLISECOND).await;
            delay
        };
        let unordered: Vec<u32> = FuturesUnordered::from_iter([3, 1, 2].map(after)).collect().await;
        let sum: u32 = join_all((0..100).map(after)).await.iter().sum();
        let race = select(node.call::<()>(n1(), 2 * SECOND, Message::Ping), node.sleep(MILLISECOND)).await;
        node.reply(done((unordered, sum, matches!(race, Either::Right(_)))))
    });
    assert_eq!(value(&host.advance(103 * MILLISECOND)), json!([[1, 2, 3], 4950, true]));
    assert!(host.is_idle());
}

#[test]
fn a_future_that_moves_to_another_task_wakes_that_task() {
    let (mut host, _) = run(async |node| {
        let ((), rest) = select(node.sleep(SECOND), node.sleep(MILLISECOND)).await.factor_first();
        node.spawn(async move |node| {
            rest.await;
            node.reply(done(1))
        })
    });
    assert_eq!(value(&host.advance(SECOND)), 1);
}

/// A host's waker that counts its calls.
#[derive(Default)]
struct Interrupts(AtomicUsize);

impl Wake for Interrupts {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

#[test]
fn a_task_that_another_thread_wakes_interrupts_the_host_and_runs_at_once() {
    let (mut host, interrupts) = (TestNode::started(), Arc::new(Interrupts::default()));
    host.engine.set_waker(Arc::clone(&interrupts).into());
    for round in 1..=2 {
        let (sender, receiver) = oneshot::channel();
        host.run(async |node| {
            node.sleep(SECOND).await;
            node.reply(done(receiver.await?))
        });
        host.advance(2 * SECOND + SECOND / 10);
        std::thread::scope(|scope| drop(scope.spawn(|| sender.send(5))));
        assert_eq!(interrupts.0.load(Ordering::Relaxed), round, "only another thread interrupts the host");
        assert_eq!(value(&host.advance(Duration::ZERO)), 5);
    }
}

#[test]
fn a_task_that_each_of_many_requests_wakes_is_not_paused() {
    let (sender, receiver) = mpsc::unbounded();
    let (mut host, _) = run(async |node| {
        receiver.for_each(async |()| node.send(n1(), Message::Ping)).await;
        Ok(())
    });
    for sender in std::iter::repeat_n(sender, 200) {
        assert_eq!(host.run(async move |_| Ok(sender.unbounded_send(())?)).len(), 1);
    }
}

fn count(node: &Context<Scripted>) {
    node.state(|state| state.0.push(0));
}

fn spawn_forever(node: &Context<Scripted>) -> Result {
    count(node);
    node.spawn(async |node| spawn_forever(node))
}

#[test]
fn a_task_that_never_rests_gets_64_polls_per_millisecond_and_starves_nothing() {
    let wakes_itself = run(async |node| {
        poll_fn(|context| {
            count(node);
            context.waker().wake_by_ref();
            Poll::Pending
        })
        .await
    });
    let sleeps_no_time = run(async |node| {
        loop {
            count(node);
            node.sleep(Duration::ZERO).await;
        }
    });
    let fails_at_once = run(async |node| {
        loop {
            count(node);
            node.call::<()>(n1(), SECOND, "no body").await.ok();
        }
    });
    for (mut host, _) in [wakes_itself, sleeps_no_time, fails_at_once, run(async |node| spawn_forever(node))] {
        host.advance(Duration::ZERO);
        host.run(async |node| {
            node.sleep(MILLISECOND * 5 / 2).await;
            node.reply(done(node.state(|state| state.0.len())))
        });
        assert_eq!(value(&host.advance(3 * MILLISECOND)), 3 * 64);
    }
}
