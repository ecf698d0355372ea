//! Finds the line of a script that spells out the type of a flood's messages.
//!
//! No stack leads to a message that a library writes in another task or thread, as Maelstrom's Python library does.

use std::path::PathBuf;

use gossip_gloomers_simulator::network::MessageRecord;

use super::sends;
use super::sources::Sources;
use crate::explain::{Evidence, Explanation, Place, Site, SiteEvent, Topic};

/// The starts of comments and patterns, which build no message.
const IGNORED_STARTS: [&str; 3] = ["#", "//", "case "];

/// Falls back on a text search if the replay found no source line for any message of a flood. If exactly one line in
/// the scripts among `programs` sets the flood's message type, that line replaces the flood's entries in `sites`.
pub(super) fn replace_flood_sites(
    sites: &mut Vec<Site>,
    evidence: &Evidence<'_>,
    explanations: &[Explanation],
    programs: &[PathBuf],
    sources: &mut Sources,
) {
    let Some(flood) = explanations.iter().find(|it| it.topic == Topic::Flood) else { return };
    let messages = sends::messages_to_locate(evidence, std::slice::from_ref(flood), &[]);
    let is_of_flood = |site: &Site| messages.iter().any(|it| site.message() == Some(it.id));
    if sites.iter().any(|site| is_of_flood(site) && site.origin().is_some()) {
        return;
    }

    if let Some(message) = messages.first()
        && let Some(spelled) = spelling_site(message, programs, sources)
    {
        sites.retain(|site| !is_of_flood(site));
        sites.push(spelled);
    }
}

/// Returns the site of the only line in the scripts among `programs` that sets the type of this message.
fn spelling_site(message: &MessageRecord, programs: &[PathBuf], sources: &mut Sources) -> Option<Site> {
    let message_type = message.kind()?;
    let places = places_of_type(&message_type, programs, sources);
    // With several matching lines, we cannot tell which one sent the message.
    if places.len() != 1 {
        return None;
    }
    Some(Site { event: SiteEvent::Spelled { message: message.id, message_type }, places })
}

/// Returns the lines that build a message of this type, in those `programs` that are scripts.
fn places_of_type(message_type: &str, programs: &[PathBuf], sources: &mut Sources) -> Vec<Place> {
    let mut places = Vec::new();
    for path in programs.iter().filter_map(|program| program.canonicalize().ok()) {
        let file = path.to_string_lossy();
        let Some(script) = sources.text(&file).filter(|text| text.starts_with("#!")) else { continue };

        let mut line_numbers = Vec::new();
        for (number, line) in (1..).zip(script.lines()) {
            if sets_type(line, message_type) {
                line_numbers.push(number);
            }
        }
        places.extend(line_numbers.into_iter().map(|number| sources.place_at(&file, number)));
    }
    places
}

/// Returns whether a line has a field or a keyword argument `type` with this value.
fn sets_type(line: &str, message_type: &str) -> bool {
    if IGNORED_STARTS.iter().any(|start| line.trim_start().starts_with(start)) {
        return false;
    }
    let compact = line.replace(' ', "").replace('\'', "\"");
    ["\"type\":", "type:", "type="].iter().any(|key| compact.contains(&format!("{key}\"{message_type}\"")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_line_that_builds_a_message_sets_its_type() {
        for line in [r#"{"type": "add"}"#, "send({ type: 'add' })", "send(type='add')"] {
            assert!(sets_type(line, "add"), "{line}");
        }
        for line in ["{'type': 'add_ok'}", "if type == 'add':", " case {'type': 'add'}:", "# {'type': 'add'}"] {
            assert!(!sets_type(line, "add"), "{line}");
        }
    }
}
