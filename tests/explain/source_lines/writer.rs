//! An echo node that replies wrongly through a writer thread. With the argument `queue`, each type of reply has a line
//! of its own. With `one-line`, all replies share a line, and with `own-init`, the main thread prints `init_ok` itself.

use std::time::Duration;

fn field<'a>(request: &'a str, name: &str) -> &'a str {
    request.split(&format!("\"{name}\":")).nth(1).and_then(|rest| rest.split([',', '}']).next()).unwrap_or("null")
}

fn reply(request: &str) -> String {
    let (client, id) = (field(request, "src"), field(request, "msg_id"));
    let kind = field(request, "type").trim_matches('"');
    format!(r#"{{"src":"n0","dest":{client},"body":{{"type":"{kind}_ok","in_reply_to":{id},"echo":"wrong"}}}}"#)
}

fn main() {
    let mode = std::env::args().nth(1).expect("a mode");
    let (output, lines) = std::sync::mpsc::channel::<String>();
    std::thread::spawn(move || lines.iter().for_each(|line| println!("{line}")));
    for (number, line) in std::io::stdin().lines().map_while(Result::ok).enumerate() {
        // Only a writer that has begun to wait needs to be woken.
        std::thread::sleep(Duration::from_millis(20));
        match (mode.as_str(), number) {
            ("own-init", 0) => println!("{}", reply(&line)),
            ("queue", 0) => drop(output.send(reply(&line))),
            ("queue", _) => drop(output.send(reply(&line))), // enqueues
            _ => drop(output.send(reply(&line))),            // one-line
        }
    }
}
