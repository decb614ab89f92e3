//! Generates `/v1/openapi.json`, the OpenAPI description of the API.

use schemars::generate::SchemaSettings;
use schemars::transform::{Transform, transform_subschemas};
use schemars::{Schema, SchemaGenerator};
use serde_json::{Map, Value, json};

use crate::calls::{CALL, CLUSTER_HEADER, IDEMPOTENCY_HEADER, REPLY_HEADERS, TIMEOUT_HEADER, WEB};
use crate::endpoint::{Content, Endpoint, Operation, SchemaFn, Verb};
use crate::events::{EVENTS, LAST_EVENT_ID};
use crate::problem::{self, Problem};

/// Returns the OpenAPI description.
pub const OPENAPI: Endpoint<(), (), Map<String, Value>> =
    Endpoint::public(Verb::Get, "/v1/openapi.json", "Get this OpenAPI description");

impl Verb {
    /// Returns the lowercase method names to list in the OpenAPI description.
    pub const fn methods(self) -> &'static [&'static str] {
        match self {
            Verb::Get => &["get"],
            Verb::Post => &["post"],
            Verb::Put => &["put"],
            Verb::Delete => &["delete"],
            Verb::Any => &["get", "head", "post", "put", "patch", "delete", "options", "trace"],
        }
    }
}

/// Builds the OpenAPI description of `operations` for this software version.
pub fn description(operations: &[Operation], version: &str) -> Value {
    let mut schemas = Schemas::new();
    let mut paths = Map::new();
    for operation in operations {
        let path = paths.entry(operation.path).or_insert_with(|| json!({}));
        for method in operation.verb.methods() {
            path[*method] = schemas.describe(operation, method);
        }
    }
    schemas.replies.subschema_for::<Problem>();
    json!({
        "openapi": "3.1.0",
        "info": { "title": "Shardloom", "version": version, "license": { "name": "Apache-2.0" } },
        "paths": paths,
        "components": {
            "securitySchemes": { "token": { "type": "http", "scheme": "bearer" } },
            "schemas": schemas.replies(),
        },
    })
}

/// The schema generators. Response schemas are named and request schemas are inlined, because a field that is
/// optional in a request is always present in a response. String enums are the same in both.
struct Schemas {
    replies: SchemaGenerator,
    requests: SchemaGenerator,
}

impl Schemas {
    fn new() -> Schemas {
        let settings = || {
            SchemaSettings::draft2020_12().with(|settings| {
                settings.definitions_path = "/components/schemas".into();
                settings.meta_schema = None;
            })
        };
        Schemas {
            replies: settings().for_serialize().into_generator(),
            requests: settings().for_deserialize().into_generator(),
        }
    }

    fn describe(&mut self, operation: &Operation, method: &str) -> Value {
        let error = json!({ "$ref": "#/components/schemas/Problem" });
        let mut success = json!({ "description": "Success" });
        if let Some(content) = self.reply(operation) {
            success["content"] = content;
        }
        let mut description = json!({
            "operationId": operation_id(operation, method),
            "summary": operation.summary,
            "parameters": self.parameters(operation),
            "responses": {
                "2XX": success,
                "default": { "description": "An error", "content": { problem::MEDIA_TYPE: { "schema": error } } },
            },
        });
        if let Some(body) = self.body(operation) {
            description["requestBody"] = body;
        }
        if operation.path == CALL.path {
            let text = json!({ "schema": { "type": "string" } });
            let names = REPLY_HEADERS.map(|name| (name.to_owned(), text.clone()));
            description["responses"]["2XX"]["headers"] = Value::Object(names.into_iter().collect());
        }
        if operation.path == WEB.path {
            let redirect =
                "The workload streams bodies. Resend the request to the shard's owner at `location`";
            description["responses"]["307"] = json!({ "description": redirect });
        }
        if let Some(role) = operation.role {
            description["security"] = json!([{ "token": [role.name()] }]);
        }
        description
    }

    fn parameters(&mut self, operation: &Operation) -> Vec<Value> {
        let in_path = operation.path.split(['{', '}']).skip(1).step_by(2);
        let text = json!({ "type": "string" });
        let mut parameters: Vec<Value> = in_path
            .map(|name| json!({ "in": "path", "name": name, "required": true, "schema": text }))
            .collect();
        if let Some(query) = operation.query {
            let schema = self.request(query);
            let required = schema["required"].as_array().cloned().unwrap_or_default();
            for (name, schema) in schema["properties"].as_object().into_iter().flatten() {
                let required = required.iter().any(|field| field == name);
                parameters
                    .push(json!({ "in": "query", "name": name, "required": required, "schema": schema }));
            }
        }
        let headers: &[(&str, &str)] = match operation.path {
            path if path == CALL.path => {
                &[(TIMEOUT_HEADER, "integer"), (IDEMPOTENCY_HEADER, "string"), (CLUSTER_HEADER, "string")]
            }
            path if path == EVENTS.path => &[(LAST_EVENT_ID, "integer")],
            _ => &[],
        };
        parameters.extend(headers.iter().map(
            |(name, kind)| json!({ "in": "header", "name": name, "required": false, "schema": { "type": kind } }),
        ));
        parameters
    }

    fn body(&mut self, operation: &Operation) -> Option<Value> {
        let kind = operation.request_content.media_type();
        match (operation.request_content, operation.body) {
            (Content::Bytes(_), _) => {
                let required = operation.verb == Verb::Put;
                Some(json!({ "required": required, "content": { kind: { "schema": binary() } } }))
            }
            (_, None) => None,
            (_, Some(body)) => {
                let schema = self.request(body);
                // A body that may be empty may be left out. One that may be anything is not described.
                let required = schema.is_boolean()
                    || schema.get("required").is_some()
                    || schema.get("additionalProperties").is_some_and(|more| *more != false);
                Some(json!({ "required": required, "content": { kind: { "schema": schema } } }))
            }
        }
    }

    fn reply(&mut self, operation: &Operation) -> Option<Value> {
        let schema = match (operation.response_content, operation.reply) {
            (Content::Bytes(_), _) => binary(),
            (_, None) => return None,
            (_, Some(reply)) => reply(&mut self.replies).to_value(),
        };
        Some(json!({ operation.response_content.media_type(): { "schema": schema } }))
    }

    /// Returns the named schemas.
    fn replies(&mut self) -> Map<String, Value> {
        let mut definitions = self.replies.take_definitions(true);
        // Add the string enums that only requests use.
        let request_enums =
            self.requests.definitions().iter().filter(|(_, schema)| schema.get("enum").is_some());
        let missing_enums = request_enums.filter(|(name, _)| !definitions.contains_key(*name));
        definitions
            .extend(missing_enums.map(|(name, schema)| (name.clone(), schema.clone())).collect::<Vec<_>>());
        definitions.values_mut().for_each(|schema| {
            if let Ok(schema) = <&mut Schema>::try_from(schema) {
                WithoutDefaults.transform(schema);
            }
        });
        definitions
    }

    fn request(&mut self, schema_fn: SchemaFn) -> Value {
        let schema = schema_fn(&mut self.requests).to_value();
        let schema_name = schema["$ref"].as_str().and_then(|name| name.rsplit('/').next());
        let definition = schema_name.and_then(|name| self.requests.definitions().get(name).cloned());
        let mut schema = Schema::try_from(definition.unwrap_or(schema)).unwrap_or_default();
        WithoutNull.transform(&mut schema);
        schema.to_value()
    }
}

/// Removes defaults from a schema. They exist only so that the Rust types can parse responses from older
/// nodes.
struct WithoutDefaults;

impl Transform for WithoutDefaults {
    fn transform(&mut self, schema: &mut Schema) {
        schema.remove("default");
        transform_subschemas(self, schema);
    }
}

fn binary() -> Value {
    json!({ "type": "string", "format": "binary" })
}

/// Returns the function name for generated clients, such as `getShardsWhy`.
fn operation_id(operation: &Operation, method: &str) -> String {
    let path = operation.path.trim_start_matches("/v1");
    let words = path.split('/').filter(|part| !part.is_empty() && !part.starts_with('{'));
    let words = words.flat_map(|part| part.trim_end_matches(".json").split('-'));
    let mut id = method.to_owned();
    for word in words {
        let (first, rest) = word.split_at(1);
        id.push_str(&first.to_uppercase());
        id.push_str(rest);
    }
    // Distinguishes the single-item endpoint from the collection endpoint.
    if path.ends_with('}') {
        id.push_str("One");
    }
    id
}

/// Describes nullable request fields as optional instead, since null and omission are equivalent.
struct WithoutNull;

impl Transform for WithoutNull {
    fn transform(&mut self, schema: &mut Schema) {
        schema.remove("default");
        if let Some(Value::Array(kinds)) = schema.get("type")
            && let [kind, Value::String(null)] = kinds.as_slice()
            && null == "null"
        {
            let kind = kind.clone();
            schema.insert("type".into(), kind);
        }
        let non_null = schema.get("anyOf").and_then(|all| match all.as_array()?.as_slice() {
            [non_null, null] if null["type"] == "null" => non_null.as_object().cloned(),
            _ => None,
        });
        if let Some(non_null) = non_null {
            schema.remove("anyOf");
            non_null.into_iter().for_each(|(name, value)| drop(schema.insert(name, value)));
        }
        transform_subschemas(self, schema);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::{applications, nodes, shards, status, workloads};

    fn sample_description() -> Value {
        let operations = [
            status::STATUS.operation(),
            nodes::REMOVE.operation(),
            shards::SHARDS.operation(),
            applications::DEPLOY.operation(),
            workloads::DEPLOY.operation(),
            workloads::SHOW.operation(),
            workloads::LIST.operation(),
            CALL.operation(),
            EVENTS.operation(),
        ];
        description(&operations, "1.2.3")
    }

    #[test]
    fn schemas_follow_endpoint_types() {
        let api = sample_description();
        let paths = &api["paths"];
        let status = &paths["/v1/status"]["get"]["responses"]["2XX"]["content"]["application/json"]["schema"];
        assert_eq!(status["$ref"], "#/components/schemas/Status");
        let schemas = &api["components"]["schemas"];
        let since_type = &schemas["Canary"]["properties"]["since"]["type"];
        assert_eq!((since_type, &schemas["NodeState"]["type"]), (&json!("integer"), &json!("string")));
        let deploy = &paths["/v1/workloads/{name}"]["put"]["requestBody"];
        assert_eq!(deploy["required"], true);
        let schema = &deploy["content"]["application/json"]["schema"];
        assert_eq!(schema["required"], json!(["component"]));
        assert_eq!(schema["properties"]["canary"]["type"], "string");
        assert_eq!(schema["properties"]["http"]["required"], json!(["key_from"]));
        let force = &paths["/v1/admin/nodes/{id}/remove"]["post"]["parameters"][1];
        assert_eq!((&force["name"], &force["schema"]["type"]), (&json!("force"), &json!("boolean")));
    }

    #[test]
    fn references_resolve_and_ids_are_unique() {
        fn references(value: &Value, names: &mut BTreeSet<String>) {
            match value {
                Value::Object(fields) => fields.iter().for_each(|(name, value)| match value {
                    Value::String(target) if name == "$ref" => drop(names.insert(target.clone())),
                    value => references(value, names),
                }),
                Value::Array(all) => all.iter().for_each(|value| references(value, names)),
                _ => {}
            }
        }
        let api = sample_description();
        let mut names = BTreeSet::new();
        references(&api, &mut names);
        for reference in &names {
            assert!(api.pointer(reference.trim_start_matches('#')).is_some(), "{reference}");
        }
        let operations =
            api["paths"].as_object().unwrap().values().flat_map(|path| path.as_object().unwrap().values());
        let ids: Vec<&str> = operations.map(|operation| operation["operationId"].as_str().unwrap()).collect();
        assert_eq!(ids.iter().collect::<BTreeSet<_>>().len(), ids.len(), "{ids:?}");
        assert!(ids.contains(&"getWorkloadsOne") && ids.contains(&"getWorkloads"), "{ids:?}");
    }
}
