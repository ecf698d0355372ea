//! Plays seq-kv for a counter. Every compare-and-set succeeds, so each add is three messages in and three out.

/// The number of adds that are in progress at once.
pub(crate) const CONCURRENT_ADDS: usize = 50;

/// Returns the answer to a node's line, or `None` if the line is no call to seq-kv.
pub(crate) fn answer(line: &str) -> Option<String> {
    let (_, after_key) = line.split_once(r#""msg_id":"#)?;
    if !line.contains(r#""dest":"seq-kv""#) {
        return None;
    }
    let id = after_key.split([',', '}']).next()?;
    let result = if line.contains(r#""type":"read""#) { r#""read_ok","value":1234"# } else { r#""cas_ok""# };
    Some(format!(r#"{{"id":1000,"src":"seq-kv","dest":"n0","body":{{"type":{result},"in_reply_to":{id}}}}}"#) + "\n")
}
