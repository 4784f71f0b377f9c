//! Checks HTTP responses against the OpenAPI document of the admin port.

use std::sync::LazyLock;

use serde_json::Value;

use crate::support::http::Response;

pub(crate) const KEY_PATH: &str = "/v1/kv/{key}";
pub(crate) const HOST_PATH: &str = "/stopz/{host}";

pub(crate) static DOCUMENT: LazyLock<Value> =
    LazyLock::new(|| serde_json::from_str(include_str!("../../../server/src/admin/openapi.json")).unwrap());

/// Panics unless the document allows `response` for the request `line`, which is a method and a target.
pub(crate) fn check(line: &str, response: &Response) {
    let (method, target) = line.split_once(' ').unwrap();
    let path = target.split('?').next().unwrap();
    let path = if path.strip_prefix("/v1/kv/").is_some_and(|key| !key.is_empty()) { KEY_PATH } else { path };
    let path = if path.starts_with("/stopz/") { HOST_PATH } else { path };
    let (status, is_head) = (response.status, method == "HEAD");
    let label = format!("{method} {path}: {status}");
    let Some(item) = DOCUMENT["paths"].get(path) else { return assert_eq!(status, 404, "{label}") };
    let Some(operation) = item.get(method.to_ascii_lowercase()) else { return assert_eq!(status, 405, "{label}") };
    // The document defines the response to HEAD as that to GET.
    let responses = if is_head { &item["get"]["responses"] } else { &operation["responses"] };
    let expected = resolve(responses.get(status.to_string()).unwrap_or_else(|| panic!("{label} is not documented")));
    for (name, header) in expected["headers"].as_object().into_iter().flatten() {
        let is_present = response.headers.contains_key(&name.to_ascii_lowercase());
        assert!(is_present || resolve(header)["required"] != true, "{label} lacks the header {name}");
    }
    let Some(content) = expected.get("content") else { return assert!(response.body.is_empty(), "{label} has a body") };
    let content_type = response.headers.get("content-type").unwrap_or_else(|| panic!("{label} has no content type"));
    let media = content.get(content_type.split(';').next().unwrap());
    let media = media.unwrap_or_else(|| panic!("{label}: {content_type} is not documented"));
    if is_head {
        assert!(response.body.is_empty(), "{label} has a body");
    } else if let Some(schema) = media.get("schema") {
        let problem = validate(&serde_json::from_slice(&response.body).unwrap(), schema);
        assert_eq!(problem, Ok(()), "{label}");
    }
}

fn resolve(value: &Value) -> &Value {
    value["$ref"].as_str().map_or(value, |reference| DOCUMENT.pointer(&reference[1..]).expect(reference))
}

/// Validates a value against the subset of JSON Schema that the document uses.
fn validate(value: &Value, schema: &Value) -> Result<(), String> {
    for (keyword, argument) in resolve(schema).as_object().unwrap() {
        let list = argument.as_array().map_or(std::slice::from_ref(argument), Vec::as_slice);
        let is_valid = match keyword.as_str() {
            "description" => true,
            "const" => value == argument,
            "type" => list.iter().any(|name| name == type_name(value)),
            "required" => list.iter().all(|name| value.get(name.as_str().unwrap()).is_some()),
            "anyOf" => list.iter().any(|option| validate(value, option).is_ok()),
            "items" => {
                value.as_array().into_iter().flatten().try_for_each(|item| validate(item, argument))?;
                true
            }
            "properties" => {
                for (name, schema) in argument.as_object().unwrap() {
                    let result = value.get(name).map_or(Ok(()), |field| validate(field, schema));
                    result.map_err(|problem| format!("{name}: {problem}"))?;
                }
                true
            }
            _ => panic!("the keyword {keyword} is not supported"),
        };
        if !is_valid {
            return Err(format!("{value} violates {keyword} {argument}"));
        }
    }
    Ok(())
}

fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "number",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

#[test]
fn documents_that_differ_from_their_schema_are_rejected() {
    let schema = &DOCUMENT["components"]["schemas"]["Ring"];
    for (text, is_valid) in [
        (r#"{"schema": "quorate.ring/1", "epoch": 1, "homes": [["n1"]], "more": 0}"#, true),
        (r#"{"schema": "quorate.ring/2", "epoch": 1, "homes": []}"#, false),
        (r#"{"schema": "quorate.ring/1", "homes": []}"#, false),
        (r#"{"schema": "quorate.ring/1", "epoch": 1, "homes": [[1]]}"#, false),
    ] {
        assert_eq!(validate(&serde_json::from_str(text).unwrap(), schema).is_ok(), is_valid, "{text}");
    }
}
