//! An echo node in which three threads panic at the second request, and which goes on serving.

use std::{io, thread};

fn main() {
    for (count, line) in io::stdin().lines().map_while(Result::ok).enumerate() {
        if count == 2 {
            for _ in 0..3 {
                thread::spawn(|| panic!("a gap"));
            }
        }
        let [src, dest, id] = ["src", "dest", "msg_id"].map(|key| field(&line, key));
        let fields = match count {
            0 => r#""type":"init_ok""#.to_owned(),
            _ => format!(r#""type":"echo_ok","echo":{}"#, field(&line, "echo")),
        };
        println!(r#"{{"src":{dest},"dest":{src},"body":{{"in_reply_to":{id},{fields}}}}}"#);
    }
}

fn field<'a>(line: &'a str, key: &str) -> &'a str {
    let (_, rest) = line.split_once(&format!("\"{key}\":")).expect("the request has the key");
    rest.split([',', '}']).next().expect("the key has a value")
}
