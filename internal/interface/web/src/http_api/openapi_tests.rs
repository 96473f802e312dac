//! Checks the routes and parameters of the OpenAPI description against the request parser, in both directions.
//!
//! Every word in the parser's source is tried as a route, a parameter and an enum value. `jaco/src/released/openapi.rs` generates the
//! response schemas.

use std::collections::BTreeSet;

use http::Method;
use jaco_types::{ErrorCode, UserError};
use serde_json::Value;

use super::command::Command;
use super::options::Options;

const BASE_PATH: &str = "/api/v1";
const UNKNOWN: &str = "no_such_name";

struct Operation {
    method: Method,
    /// The path template, such as `/status/{deployment}`.
    path: String,
    /// With references resolved.
    parameters: Vec<Value>,
}

fn description() -> Value {
    serde_json::from_str(include_str!("../../../../../docs/reference/openapi.json")).unwrap()
}

fn operations() -> Vec<Operation> {
    let description = description();
    let resolved = |value: &Value| match value["$ref"].as_str() {
        Some(reference) => description.pointer(&reference[1..]).unwrap().clone(),
        None => value.clone(),
    };
    let mut operations = Vec::new();
    for (path, methods) in description["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            let parameters = operation["parameters"].as_array().into_iter().flatten().map(resolved).collect();
            operations.push(Operation {
                method: method.to_uppercase().parse().unwrap(),
                path: path.clone(),
                parameters,
            });
        }
    }
    operations
}

fn candidates() -> BTreeSet<&'static str> {
    let is_separator = |letter: char| !letter.is_ascii_alphanumeric() && !"_-".contains(letter);
    include_str!("command.rs").split(is_separator).filter(|word| !word.is_empty()).collect()
}

fn parse(method: &Method, path: &str, query: &str) -> Result<Command, UserError> {
    Command::read(method, &format!("{BASE_PATH}{path}"), Options::read(query, b"")?)
}

fn name(parameter: &Value) -> &str {
    parameter["name"].as_str().unwrap()
}

/// A valid value: the parameter's example, or `true` for a boolean.
fn example(parameter: &Value) -> String {
    match &parameter["example"] {
        Value::Null => "true".to_owned(),
        Value::Array(items) => items[0].as_str().unwrap().to_owned(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

impl Operation {
    fn parameters_in(&self, location: &str) -> impl Iterator<Item = &Value> {
        self.parameters.iter().filter(move |parameter| parameter["in"] == location)
    }

    /// The query string with all required parameters but one.
    fn required_query(&self, except: &str) -> String {
        let required = self.parameters_in("query").filter(|other| other["required"] == true && name(other) != except);
        required.map(|other| format!("{}={}&", name(other), example(other))).collect()
    }

    fn parse_with(&self, parameter: &str, values: &[&str]) -> Result<Command, UserError> {
        let pairs: String = values.iter().map(|value| format!("{parameter}={value}&")).collect();
        parse(&self.method, &self.path, &(self.required_query(parameter) + &pairs))
    }
}

#[test]
fn the_routes_and_methods_match() {
    for server in description()["servers"].as_array().unwrap() {
        assert!(server["url"].as_str().unwrap().ends_with(BASE_PATH), "{server}");
    }
    let operations = operations();
    let mut queries = BTreeSet::from_iter(operations.iter().map(|operation| operation.required_query("")));
    queries.insert(String::new());
    let mut accepted = BTreeSet::new();
    for word in candidates() {
        if parse(&Method::GET, &format!("/{word}"), "").is_err_and(|error| error.code == ErrorCode::RouteNotFound) {
            continue;
        }
        let count = accepted.len();
        for method in [Method::GET, Method::HEAD, Method::POST, Method::PUT, Method::PATCH, Method::DELETE] {
            for names in ["", "/{deployment}", "/{deployment}/{service}", "/{deployment}/{service}/{other}"] {
                let path = format!("/{word}{names}");
                if queries.iter().any(|query| parse(&method, &path, query).is_ok()) {
                    accepted.insert(format!("{method} {path}"));
                }
            }
        }
        assert!(accepted.len() > count, "the description lacks /{word}, or one of its required parameters");
    }
    let described = operations.iter().map(|operation| format!("{} {}", operation.method, operation.path));
    assert_eq!(accepted, BTreeSet::from_iter(described), "the parser (left) and the description (right) differ");
}

#[test]
fn the_parameter_names_match() {
    for operation in operations() {
        let path = &operation.path;
        let placeholders = Vec::from_iter(path.split(['{', '}']).skip(1).step_by(2));
        assert_eq!(placeholders, Vec::from_iter(operation.parameters_in("path").map(name)), "{path}");

        // All unknown parameters cause the same error, apart from their names.
        let unknown = operation.parse_with(UNKNOWN, &["1"]).unwrap_err().message;
        let mut known = candidates();
        known.retain(|word| {
            !operation.parse_with(word, &["1"]).is_err_and(|error| error.message == unknown.replace(UNKNOWN, word))
        });
        assert_eq!(known, BTreeSet::from_iter(operation.parameters_in("query").map(name)), "{path}");
    }
}

#[test]
fn the_parameter_types_match() {
    for operation in operations() {
        for parameter in operation.parameters_in("query") {
            let accepts = |values: &[&str]| operation.parse_with(name(parameter), values).is_ok();
            let context = format!("{} {}", operation.path, name(parameter));
            let (schema, example) = (&parameter["schema"], example(parameter));
            assert!(accepts(&[&example]), "{context}");
            assert_eq!(!accepts(&[]), parameter["required"] == true, "{context}");
            let actual_type = if accepts(&[&example, &example]) {
                "array"
            } else if accepts(&["2h"]) {
                "string"
            } else if accepts(&["7"]) {
                "integer"
            } else {
                "boolean"
            };
            assert_eq!(schema["type"], actual_type, "{context}");
            if let Some(values) = schema.get("items").unwrap_or(schema)["enum"].as_array() {
                let accepted = BTreeSet::from_iter(candidates().into_iter().filter(|word| accepts(&[word])));
                assert_eq!(accepted, values.iter().map(|value| value.as_str().unwrap()).collect(), "{context}");
            }
        }
    }
}
