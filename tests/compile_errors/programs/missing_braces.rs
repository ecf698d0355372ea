//! A request without fields is missing its braces.

use gossip_gloomers::requests;

requests! {
    enum Request<'a> {
        "read" => Read,
    }
}

fn main() {}
