//! The operations of a workload as the requests of a plan, and the keys and values in those requests.

use gossip_gloomers_checker::edn::Value;
use serde_json::Value as Json;

use super::Descriptor;
use super::forms::{Form, FormError};
use super::roles::Role;
use crate::generator::Invocation;

impl Descriptor {
    fn forms(&self) -> &'static [Form] {
        self.built_in.as_ref().map_or(&[], |built_in| built_in.forms)
    }

    /// Returns the operation that a request describes.
    pub fn invocation(&self, request: &Json) -> Result<Invocation, FormError> {
        let mut fields = request.as_object().cloned().unwrap_or_default();
        let given = fields.remove("type").unwrap_or_default();
        let Some((f, template)) = self.forms().iter().find(|(f, _)| given == *f) else {
            let known = self.forms().iter().map(|(f, _)| *f).collect::<Vec<_>>().join(", ");
            return Err(FormError::UnknownType { workload: self.name, given, known });
        };

        // The template removes the fields that it uses, so any field that remains is unknown.
        let value = template.fill(&mut fields)?;
        if let Some(name) = fields.keys().next() {
            return Err(FormError::UnknownField(name.as_str().into()));
        }
        Ok(Invocation::new(f, value))
    }

    /// Returns the text of the request that describes an operation of the built-in clients.
    pub fn request(&self, f: &str, value: &Value) -> String {
        let (_, template) = self.forms().iter().find(|(name, _)| *name == f).expect("every operation has a form");
        let mut request = format!("{{\"type\":\"{f}\"");
        template.write_fields(value, &mut request);
        request + "}"
    }

    /// Calls `visit` with each key of a request, and with each of its values, which follow their keys.
    pub fn visit_request(&self, request: &mut Json, visit: &mut dyn FnMut(Role, &mut Json)) {
        let Some(&(_, fields)) = self.bodies.iter().find(|(kind, _)| request["type"] == *kind) else { return };
        for (name, role) in fields {
            if let Some(field) = request.get_mut(*name) {
                visit_field(*role, field, visit);
            }
        }
    }

    /// Returns the values in a request as `(key, value)` pairs. The key is null in a workload without keys.
    pub fn values_of(&self, request: &Json) -> Vec<(Json, Json)> {
        // Each key is visited before its values, so a value belongs to the most recent key.
        let mut current_key = Json::Null;
        let mut values = Vec::new();
        self.visit_request(&mut request.clone(), &mut |role, json| {
            if role == Role::Key {
                current_key = json.take();
            } else {
                values.push((current_key.clone(), json.take()));
            }
        });
        values
    }
}

/// Calls `visit` with each key and value in a field that has this role. Descends into lists, and skips nulls.
fn visit_field(role: Role, json: &mut Json, visit: &mut dyn FnMut(Role, &mut Json)) {
    match (role, json) {
        (_, Json::Array(items)) => {
            for (index, item) in items.iter_mut().enumerate() {
                visit_field(role.of_element(index).unwrap_or(Role::Other), item, visit);
            }
        }
        (Role::Key | Role::Values, json) if !json.is_null() => visit(role, json),
        _ => {}
    }
}
