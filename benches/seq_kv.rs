//! Plays seq-kv for a counter. Every compare-and-set succeeds, so each add is three messages in and three out.

/// Returns the answer to a node's line, or `None` if the line is no call to seq-kv. Every read finds the same
/// value, and every compare-and-set succeeds.
pub(crate) fn answer(line: &str) -> Option<String> {
    let (_, after_id_key) = line.split_once(r#""msg_id":"#)?;
    if !line.contains(r#""dest":"seq-kv""#) {
        return None;
    }
    let id = after_id_key.split([',', '}']).next()?;

    let is_read = line.contains(r#""type":"read""#);
    let fields = if is_read { r#""type":"read_ok","value":1234"# } else { r#""type":"cas_ok""# };
    Some(format!(r#"{{"id":1000,"src":"seq-kv","dest":"n0","body":{{{fields},"in_reply_to":{id}}}}}"#) + "\n")
}
