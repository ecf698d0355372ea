//! Periodic tasks, retries and random numbers.

use std::collections::BTreeSet;

use gossip_gloomers::prelude::*;

use super::{
    AsyncHost as _, BACKGROUND_LIMIT, Message, SECOND, Scripts as _, done, failure, logged, n1, reply, run, success,
    value,
};

#[test]
fn a_periodic_task_pauses_before_each_run_and_survives_its_errors() {
    let (mut host, sent) = run(async |node| {
        node.every(SECOND, async |node| {
            node.call::<()>(n1(), 2 * SECOND, done(node.now().as_nanos())).await?;
            Err("a bug")?
        })?;
        node.reply(done(node.now().as_nanos()))
    });
    let start = value(&sent).as_u64().expect("a time");
    let log = logged(|| {
        let calls = host.advance(7 * SECOND);
        let times: Vec<_> = calls.iter().map(|call| call.body["value"].clone()).collect();
        assert_eq!(times, [1, 4, 7].map(|seconds| start + seconds * 1_000_000_000));
        host.respond(&calls[2], success(1));
        assert_eq!(host.advance(SECOND).len(), 1);
    });
    assert!(log.len() == 1 && log[0].starts_with("a periodic task goes on after the error \"a bug\""), "{log:?}");
}

#[test]
fn a_periodic_task_warns_of_a_call_that_its_receiver_does_not_understand() {
    for (code, warnings) in [(10, 1), (11, 0), (12, 1)] {
        let (mut host, _) = run(async |node| {
            node.every(SECOND, async |node| Ok(node.call(n1(), SECOND, Message::Ping).await?))?;
            node.reply(done(1))
        });
        let calls = host.advance(SECOND);
        let log = logged(|| drop(host.respond(&calls[0], failure(code))));
        assert_eq!(log.len(), warnings, "{log:?}");
    }
}

#[test]
fn a_message_is_sent_again_until_it_is_acknowledged_or_rejected() {
    for (response, warnings) in [(success(1), 0), (failure(10), 1)] {
        let log = logged(|| {
            let (mut host, sent) = run(async |node| {
                node.send_with_retry(n1(), Message::Ping)?;
                node.reply(done(1))
            });
            assert_eq!(host.respond(&sent[0], failure(11)), []);
            let again = host.advance(60 * SECOND);
            assert!(again.len() >= 10 && again.iter().all(|message| *message == sent[0]), "{again:?}");
            assert_eq!(host.respond(&sent[0], response), []);
            assert!(host.is_idle() && host.advance(60 * SECOND).is_empty());
        });
        assert!(log.len() == warnings && log.iter().all(|line| line.contains("after error 10")), "{log:?}");
    }
}

#[test]
fn a_message_that_cannot_be_retried_is_an_error_and_is_not_sent() {
    let (_, sent) = run(async |node| node.send_with_retry(n1(), 7));
    assert_eq!((sent.len(), reply(&sent).code()), (1, Some(13)));
    let (_, sent) = run(async |node| {
        for _ in 1..BACKGROUND_LIMIT {
            node.spawn(async |_| Ok(()))?;
        }
        node.reply(done(node.send_with_retry(n1(), Message::Ping).is_err()))
    });
    assert_eq!((sent.len(), value(&sent)), (1, true.into()));
}

#[test]
fn a_full_backlog_is_logged_once_even_if_each_handler_has_already_replied() {
    let (mut host, _) = run(async |node| {
        while node.spawn(async |_| std::future::pending().await).is_ok() {}
        node.reply(done(1))
    });
    let log = logged(|| {
        for _ in 0..3 {
            host.run(async |node| {
                node.reply(done(1))?;
                node.send_with_retry(n1(), Message::Ping)
            });
        }
    });
    assert!(log.len() == 1 && log[0].contains("too many unfinished tasks"), "{log:?}");
}

#[test]
fn a_policy_for_any_timeout_makes_three_attempts_or_more_and_ends_on_time() {
    let (mut host, _) = run(async |node| node.reply(done(1)));
    for timeout in [1, 20, 300, 700, 1000, 3400].repeat(20).into_iter().map(Duration::from_millis) {
        let policy = Policy::within(timeout);
        let mut sent = host.run(async move |node| Ok(node.call_with_retry(n1(), policy, Message::Ping).await?));
        sent.extend(host.advance(timeout));
        assert_eq!(reply(&sent).code(), Some(0));
        assert!((3..=8).contains(&(sent.len() - 1)), "{timeout:?}: {sent:?}");
    }
}

#[test]
fn random_numbers_fill_their_range_and_are_no_effect() {
    let (_, sent) = run(async |node| {
        for range in [0..1, 5..9, u64::MAX - 3..u64::MAX] {
            let drawn: BTreeSet<_> = (0..200).map(|_| node.random(range.clone())).collect();
            assert_eq!(drawn, range.collect());
        }
        Err(ErrorCode::ABORT)?
    });
    assert_eq!(reply(&sent).code(), Some(14));
}

#[test]
#[should_panic(expected = "cannot draw a number from the empty range 3..3")]
fn an_empty_range_is_explained() {
    run(async |node| node.reply(done(node.random(3..3))));
}
