//! A variant is missing its message type.

use gossip_gloomers::requests;

requests! {
    enum Request<'a> {
        Read {},
    }
}

fn main() {}
