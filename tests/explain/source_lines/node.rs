//! An echo node that fails from the third request on: it hangs if its argument is `hangs`, and otherwise replies
//! wrongly.

fn field<'a>(request: &'a str, name: &str) -> &'a str {
    request.split(&format!("\"{name}\":")).nth(1).and_then(|rest| rest.split([',', '}']).next()).unwrap_or("null")
}

fn reply(request: &str, kind: &str, echo: &str) {
    let (client, id) = (field(request, "src"), field(request, "msg_id"));
    println!(r#"{{"src":"n0","dest":{client},"body":{{"type":"{kind}","in_reply_to":{id},"echo":{echo}}}}}"#);
}

fn main() {
    let (_sender, receiver) = std::sync::mpsc::channel::<()>();
    for (number, line) in std::io::stdin().lines().map_while(Result::ok).enumerate() {
        match number {
            0 => reply(&line, "init_ok", "null"),
            1 | 2 => reply(&line, "echo_ok", field(&line, "echo")),
            _ if std::env::args().any(|bug| bug == "hangs") => drop(receiver.recv()), // hangs
            _ => reply(&line, "echo_ok", "\"wrong\""),                                // lies
        }
    }
}
