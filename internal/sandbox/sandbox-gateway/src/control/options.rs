//! Parses the options of E2B calls. Does no I/O. An option that JACO cannot honor is rejected, unless its value has no
//! effect.

use jaco_proto::v1;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use crate::response::HttpError;

const NO_PAUSE: &str = "sandboxes cannot be paused";

pub(super) fn create(fields: Map<String, Value>) -> Result<v1::CreateSandboxRequest, HttpError> {
    let mut request = v1::CreateSandboxRequest::default();
    for (name, value) in fields.into_iter().filter(|(_, value)| !value.is_null()) {
        match name.as_str() {
            "templateID" => request.template = read(&name, value)?,
            "timeout" => request.ttl_ms = Some(read::<u64>(&name, value)?.saturating_mul(1000)),
            "metadata" => request.metadata = read(&name, value)?,
            "envVars" => request.variables = Some(v1::SandboxVariables { values: read(&name, value)? }),
            // The SDKs send `true` by default, so this option can only restrict the template's egress, never extend it.
            "allow_internet_access" => request.is_offline |= !read::<bool>(&name, value)?,
            "network" => network(read(&name, value)?, &mut request)?,
            // Commands and files always require the token, and `autoPauseMemory` has no effect without `autoPause`.
            "secure" | "autoPauseMemory" => {}
            "autoPause" | "autoResume" | "pausedRetentionSeconds" => require_disabled(&name, &value, NO_PAUSE)?,
            "cpuCount" | "memoryMB" => require_disabled(&name, &value, "set `cpus` and `memory` in the template")?,
            "mcp" | "iam" | "volumeMounts" => require_disabled(&name, &value, "omit it")?,
            _ => return Err(unknown(&name)),
        }
    }
    Ok(request)
}

fn network(fields: Map<String, Value>, request: &mut v1::CreateSandboxRequest) -> Result<(), HttpError> {
    for (name, value) in fields.into_iter().filter(|(_, value)| !value.is_null()) {
        let name = format!("network.{name}");
        match name.as_str() {
            "network.allowPublicTraffic" => request.is_private = !read::<bool>(&name, value)?,
            "network.denyOut" if value == json!(["0.0.0.0/0"]) => request.is_offline = true,
            "network.exposeLocalhostPorts" if value == true => {}
            "network.allowOut" | "network.denyOut" | "network.rules" => {
                require_disabled(&name, &value, "set `egress` in the template, or deny all of 0.0.0.0/0")?;
            }
            _ => return Err(unknown(&name)),
        }
    }
    Ok(())
}

/// Returns the timeout of a `timeout` or `connect` call, in milliseconds.
pub(super) fn timeout(mut fields: Map<String, Value>) -> Result<Option<u64>, HttpError> {
    let seconds: Option<u64> = read("timeout", fields.remove("timeout").unwrap_or_default())?;
    // `true` requests the memory of a paused sandbox, which a running sandbox already has.
    fields.retain(|name, value| !value.is_null() && (name != "memory" || *value != true));
    match fields.keys().next() {
        Some(name) => Err(unknown(name)),
        None => Ok(seconds.map(|seconds| seconds.saturating_mul(1000))),
    }
}

/// Deserializes an option. Discards serde's error, which would include the value, a possible secret.
fn read<T: DeserializeOwned>(name: &str, value: Value) -> Result<T, HttpError> {
    serde_json::from_value(value).map_err(|_| HttpError::invalid(format!("`{name}` has a value of the wrong type")))
}

fn require_disabled(name: &str, value: &Value, advice: &str) -> Result<(), HttpError> {
    if [json!(false), json!([]), json!({}), json!({ "enabled": false })].contains(value) {
        return Ok(());
    }
    Err(HttpError::invalid(format!("JACO does not support `{name}`: {advice}")))
}

pub(super) fn unknown(name: &str) -> HttpError {
    HttpError::invalid(format!("JACO does not support the unknown option `{name:.80}`; omit it"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn create_with(fields: &Value) -> Result<v1::CreateSandboxRequest, String> {
        create(fields.as_object().unwrap().clone()).map_err(|error| error.message)
    }

    #[test]
    fn sdk_defaults_are_accepted_and_network_restrictions_are_honored() {
        let usual = json!({ "templateID": "base", "timeout": 300, "autoPause": false, "autoResume": { "enabled": false },
            "secure": true, "allow_internet_access": true, "mcp": null, "envVars": {}, "metadata": {} });
        let request = create_with(&usual).unwrap();
        assert_eq!((request.ttl_ms, request.is_offline, request.is_private), (Some(300_000), false, false));
        let network = json!({ "denyOut": ["0.0.0.0/0"], "allowPublicTraffic": false });
        let request = create_with(&json!({ "network": network, "allow_internet_access": true })).unwrap();
        assert!(request.is_offline && request.is_private);
    }

    #[test]
    fn an_unsupported_option_is_rejected_by_name() {
        for (fields, name) in [
            (json!({ "autoPause": true }), "autoPause"),
            (json!({ "memoryMB": 4096 }), "memoryMB"),
            (json!({ "gpu": false }), "gpu"),
            (json!({ "network": { "denyOut": ["8.8.8.8"] } }), "network.denyOut"),
            (json!({ "network": { "denyOut": ["0.0.0.0/0"], "allowOut": ["example.org"] } }), "network.allowOut"),
            (json!({ "network": { "exposeLocalhostPorts": false } }), "network.exposeLocalhostPorts"),
            (json!({ "envVars": "hunter2" }), "envVars"),
        ] {
            let message = create_with(&fields).unwrap_err();
            assert!(message.contains(&format!("`{name}`")) && !message.contains("hunter2"), "{message}");
        }
    }
}
