//! The keywords that fill histories. Their names are static, so reading such a keyword allocates nothing.

use std::borrow::Cow;

/// Returns the name of a keyword, without allocating if the keyword is common in histories.
pub fn keyword_name(name: &str) -> Cow<'static, str> {
    macro_rules! common {
        ($($known:literal)*) => {
            match name {
                $($known => Cow::Borrowed($known),)*
                _ => Cow::Owned(name.to_owned()),
            }
        };
    }
    common!(
        "index" "time" "type" "process" "f" "value" "error" "final?" "key"
        "invoke" "ok" "fail" "info"
        "read" "write" "cas" "add" "broadcast" "echo" "generate" "send" "poll" "txn" "r" "w" "append"
    )
}
