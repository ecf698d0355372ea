//! Describes the consequence of a dropped or delayed message, which usually explains why the message mattered.

use gossip_gloomers_simulator::network::{MessageFault, MessageRecord};

/// Returns a clause, starting with a comma, that describes what the journal shows after the message at index `index`.
pub(super) fn consequence(records: &[MessageRecord], index: usize, message_fault: MessageFault) -> Option<String> {
    let (earlier, record, later) = (&records[..index], &records[index], &records[index + 1..]);
    let MessageRecord { src, dest, .. } = record;
    let is_reverse = |other: &&MessageRecord| other.src == *dest && other.dest == *src;
    let in_reply_to = record.member("in_reply_to");
    let request = in_reply_to
        .and_then(|id| earlier.iter().filter(is_reverse).rfind(|it| it.member("msg_id") == Some(id.clone())));
    match message_fault {
        MessageFault::Dropped => {
            let (kind, content) = (request?.kind()?, request?.content());
            let mut again = later.iter().filter(is_reverse).filter(|other| other.has_arrived());
            again
                .any(|other| other.content() == content)
                .then(|| format!(", and {src} receives the same `{kind}` again"))
        }
        MessageFault::Delayed(_) => {
            let is_same_link = |other: &&MessageRecord| other.src == *src && other.dest == *dest;
            let before = |message: &MessageRecord| {
                let arrived = message.arrivals().next();
                later.iter().take_while(move |other| Some(other.sent) < arrived)
            };
            let is_earlier = |other: &&MessageRecord| other.arrivals().any(|at| Some(at) < record.arrivals().next());
            let is_request = |other: &&MessageRecord| other.member("in_reply_to").is_none();
            let is_later = |other: &&MessageRecord| record.arrivals().any(|at| other.arrivals().next() > Some(at));
            let is_alike = |other: &&MessageRecord| is_same_link(other) && other.kind() == record.kind();
            if request.is_some() {
                let kind = before(record).filter(is_reverse).find(is_request)?.kind()?;
                Some(format!(", and {dest} sends {src} another `{kind}` request before it arrives"))
            } else if earlier.iter().rfind(is_alike).as_ref().is_some_and(is_later) {
                Some(format!(", and overtakes the previous `{}` message", record.kind()?))
            } else if let Some(other) = before(record).filter(is_same_link).find(is_earlier) {
                Some(format!(", and a later `{}` message overtakes it", other.kind()?))
            } else {
                let id = record.member("msg_id")?;
                let reply =
                    later.iter().filter(is_reverse).find(|other| other.member("in_reply_to").as_ref() == Some(&id))?;
                let kind = before(reply).filter(is_same_link).find(is_request)?.kind()?;
                Some(format!(", and {src} sends {dest} another `{kind}` request before the reply arrives"))
            }
        }
        MessageFault::Duplicated => None,
    }
}

#[cfg(test)]
mod tests {
    use gossip_gloomers_runtime::time::{Duration, Time};
    use gossip_gloomers_simulator::network::Fate;

    use super::*;

    const LATE: MessageFault = MessageFault::Delayed(Duration::from_millis(50));

    /// Returns the consequence for one of the `messages` between a and b, each given as sender, body, send time and
    /// arrival time.
    fn of(index: usize, message_fault: MessageFault, messages: &[(&str, &str, u64, Option<u64>)]) -> Option<String> {
        let record = |(id, (src, body, sent, arrived)): (u64, &(&str, &str, u64, Option<u64>))| MessageRecord {
            id,
            src: (*src).into(),
            dest: if *src == "a" { "b" } else { "a" }.into(),
            body: (*body).into(),
            array: None,
            sent: Time::from_millis(*sent),
            fates: arrived.iter().map(|at| (Time::from_millis(*at), Fate::Delivered)).collect(),
            is_duplicated: false,
        };
        consequence(&(0..).zip(messages).map(record).collect::<Vec<_>>(), index, message_fault)
    }

    const ADD: &str = r#"{"type":"add","by":3,"msg_id":1}"#;
    const DONE: &str = r#"{"type":"add_ok","in_reply_to":1}"#;
    const AGAIN: &str = r#"{"type":"add","by":3,"msg_id":2}"#;
    const OTHER: &str = r#"{"type":"add","by":4,"msg_id":2}"#;

    #[test]
    fn a_retry_is_reported_only_if_the_same_request_arrives_again() {
        let after = |body, arrived| {
            of(1, MessageFault::Dropped, &[("a", ADD, 0, Some(1)), ("b", DONE, 1, None), ("a", body, 9, arrived)])
        };
        assert_eq!(after(AGAIN, Some(10)).as_deref(), Some(", and b receives the same `add` again"));
        assert_eq!([after(AGAIN, None), after(OTHER, Some(10))], [None, None]);
    }

    #[test]
    fn only_events_that_happen_while_a_message_is_in_flight_are_reported() {
        let reply =
            |next| of(1, LATE, &[("a", ADD, 0, Some(1)), ("b", DONE, 1, Some(51)), ("a", OTHER, next, Some(70))]);
        assert_eq!(
            [reply(30), reply(51)],
            [Some(", and a sends b another `add` request before it arrives".into()), None]
        );
        let first = |arrived| of(0, LATE, &[("a", ADD, 0, Some(50)), ("a", OTHER, 9, Some(arrived))]);
        assert_eq!([first(10), first(60)], [Some(", and a later `add` message overtakes it".into()), None]);
        let second = of(1, LATE, &[("a", ADD, 0, Some(50)), ("a", OTHER, 9, Some(10))]);
        assert_eq!(second.as_deref(), Some(", and overtakes the previous `add` message"));
        let retry = of(0, LATE, &[("a", ADD, 0, Some(50)), ("b", DONE, 50, Some(60)), ("a", AGAIN, 55, Some(65))]);
        assert_eq!(retry.as_deref(), Some(", and a sends b another `add` request before the reply arrives"));
    }
}
