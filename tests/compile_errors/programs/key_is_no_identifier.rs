//! A key that contains a dash is used as a field name.

use gossip_gloomers::requests;

requests! {
    enum Request<'a> {
        "answer" => Answer { in-reply-to: i64 },
    }
}

fn main() {}
