//! The enum is missing its lifetime.

use gossip_gloomers::requests;

requests! {
    enum Request {
        "add" => Add { element: &'a str },
    }
}

fn main() {}
