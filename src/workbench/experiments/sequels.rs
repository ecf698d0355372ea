//! What followed when a message was lost or late, as far as the journal shows it: that is usually why it mattered.

use crate::network::{MessageFault, MessageRecord};

/// The end of a sentence about the message at this place among all; it begins with a comma.
pub(super) fn sequel(passages: &[MessageRecord], place: usize, mishap: MessageFault) -> Option<String> {
    let (earlier, [passage, later @ ..]) = passages.split_at(place) else { return None };
    let MessageRecord { src, dest, .. } = passage;
    let is_back = |other: &&MessageRecord| other.src == *dest && other.dest == *src;
    let answered = passage.member("in_reply_to");
    let request =
        answered.and_then(|id| earlier.iter().filter(is_back).rfind(|it| it.member("msg_id") == Some(id.clone())));
    match mishap {
        MessageFault::Lost => {
            let (kind, asked) = (request?.kind()?, request?.content());
            let mut again = later.iter().filter(is_back).filter(|other| other.has_arrived());
            again.any(|other| other.content() == asked).then(|| format!(", and {src} gets the same {kind} again"))
        }
        MessageFault::Takes(_) => {
            let is_same_way = |other: &&MessageRecord| other.src == *src && other.dest == *dest;
            let before = |message: &MessageRecord| {
                let arrived = message.arrivals().next();
                later.iter().take_while(move |other| Some(other.sent) < arrived)
            };
            let is_earlier = |other: &&MessageRecord| other.arrivals().any(|at| Some(at) < passage.arrivals().next());
            let is_request = |other: &&MessageRecord| other.member("in_reply_to").is_none();
            let is_later = |other: &&MessageRecord| passage.arrivals().any(|at| other.arrivals().next() > Some(at));
            let is_alike = |other: &&MessageRecord| is_same_way(other) && other.kind() == passage.kind();
            if request.is_some() {
                let kind = before(passage).filter(is_back).find(is_request)?.kind()?;
                Some(format!(", and {dest} sends {src} another request ({kind}) before it arrives"))
            } else if earlier.iter().rfind(is_alike).as_ref().is_some_and(is_later) {
                Some(format!(", and overtakes the {} before it", passage.kind()?))
            } else if let Some(other) = before(passage).filter(is_same_way).find(is_earlier) {
                Some(format!(", and a later {} overtakes it", other.kind()?))
            } else {
                let id = passage.member("msg_id")?;
                let answer =
                    later.iter().filter(is_back).find(|other| other.member("in_reply_to").as_ref() == Some(&id))?;
                let kind = before(answer).filter(is_same_way).find(is_request)?.kind()?;
                Some(format!(", and {src} sends {dest} another request ({kind}) before the answer arrives"))
            }
        }
        MessageFault::Repeated => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::Fate;
    use gossip_gloomers_runtime::time::{Duration, Time};

    const LATE: MessageFault = MessageFault::Takes(Duration::from_millis(50));

    /// The sequel of one of these messages between a and b: its sender, body, and when it is sent and arrives.
    fn of(place: usize, mishap: MessageFault, messages: &[(&str, &str, u64, Option<u64>)]) -> Option<String> {
        let passage = |(id, (src, body, sent, arrived)): (u64, &(&str, &str, u64, Option<u64>))| MessageRecord {
            id,
            src: (*src).into(),
            dest: if *src == "a" { "b" } else { "a" }.into(),
            body: (*body).into(),
            array: None,
            sent: Time::from_millis(*sent),
            fates: arrived.iter().map(|at| (Time::from_millis(*at), Fate::Delivered)).collect(),
            twice: false,
        };
        sequel(&(0..).zip(messages).map(passage).collect::<Vec<_>>(), place, mishap)
    }

    const ADD: &str = r#"{"type":"add","by":3,"msg_id":1}"#;
    const DONE: &str = r#"{"type":"add_ok","in_reply_to":1}"#;
    const AGAIN: &str = r#"{"type":"add","by":3,"msg_id":2}"#;
    const OTHER: &str = r#"{"type":"add","by":4,"msg_id":2}"#;

    #[test]
    fn a_request_comes_again_only_if_the_same_arrives() {
        let after = |body, arrived| {
            of(1, MessageFault::Lost, &[("a", ADD, 0, Some(1)), ("b", DONE, 1, None), ("a", body, 9, arrived)])
        };
        assert_eq!(after(AGAIN, Some(10)).as_deref(), Some(", and b gets the same add again"));
        assert_eq!([after(AGAIN, None), after(OTHER, Some(10))], [None, None]);
    }

    #[test]
    fn what_happens_while_a_message_is_late_is_told_and_what_happens_later_is_not() {
        let answer =
            |next| of(1, LATE, &[("a", ADD, 0, Some(1)), ("b", DONE, 1, Some(51)), ("a", OTHER, next, Some(70))]);
        assert_eq!(
            [answer(30), answer(51)],
            [Some(", and a sends b another request (add) before it arrives".into()), None]
        );
        let first = |arrived| of(0, LATE, &[("a", ADD, 0, Some(50)), ("a", OTHER, 9, Some(arrived))]);
        assert_eq!([first(10), first(60)], [Some(", and a later add overtakes it".into()), None]);
        let second = of(1, LATE, &[("a", ADD, 0, Some(50)), ("a", OTHER, 9, Some(10))]);
        assert_eq!(second.as_deref(), Some(", and overtakes the add before it"));
        let told = of(0, LATE, &[("a", ADD, 0, Some(50)), ("b", DONE, 50, Some(60)), ("a", AGAIN, 55, Some(65))]);
        assert_eq!(told.as_deref(), Some(", and a sends b another request (add) before the answer arrives"));
    }
}
