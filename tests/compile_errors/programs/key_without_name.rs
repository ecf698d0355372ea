//! A quoted key has no field name.

use gossip_gloomers::requests;

requests! {
    enum Request<'a> {
        "answer" => Answer { "in-reply": i64 },
    }
}

fn main() {}
