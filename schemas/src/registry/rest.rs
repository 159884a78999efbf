//! The client for the registry's REST API.
use std::sync::atomic::{AtomicUsize, Ordering};

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use ureq::Agent;

use super::authorization::Authorization;
use super::{Backend, Reference, Registered, RegistryError, Result, Rule, Schema, SchemaKind};
use crate::framing::{self, SchemaId};
use crate::subject::context_of;

const CONTENT_TYPE: &str = "application/vnd.schemaregistry.v1+json";
/// The size limit of a response body. No valid registry response is larger.
const MAX_RESPONSE_BYTES: u64 = 64 << 20;
/// The error codes for an unknown subject, version and schema.
const NOT_FOUND_CODES: [u64; 3] = [40401, 40402, 40403];

pub(super) struct Rest {
    pub(super) agent: Agent,
    /// Base URLs without credentials or a trailing slash.
    pub(super) addresses: Vec<String>,
    pub(super) authorization: Option<Authorization>,
    /// Additional headers that are sent with each request, as (name, value).
    pub(super) headers: Vec<(&'static str, String)>,
    /// The index in `addresses` of the URL that responded last.
    pub(super) current: AtomicUsize,
}

impl Rest {
    /// Tries each URL in turn, starting with the one that responded last.
    fn request_with_failover(&self, what: &str, path: &str, body: Option<&Value>) -> Result<Value> {
        let first = self.current.load(Ordering::Relaxed);
        let mut last_error = None;
        for index in (first..first + self.addresses.len()).map(|index| index % self.addresses.len()) {
            let address = &self.addresses[index];
            let mut reply = self.request_from(address, what, path, body);
            if matches!(reply, Err(RegistryError::Refused { status: 401 | 403, .. }))
                && self.authorization.as_ref().is_some_and(Authorization::renew)
            {
                reply = self.request_from(address, what, path, body);
            }
            match reply {
                Err(error) if error.is_temporary() => last_error = Some(error),
                reply => {
                    self.current.store(index, Ordering::Relaxed);
                    return reply;
                }
            }
        }
        Err(last_error.unwrap_or_else(|| RegistryError::Setting("a schema registry needs an address".to_owned())))
    }

    fn request_from(&self, address: &str, what: &str, path: &str, body: Option<&Value>) -> Result<Value> {
        let unreachable = |error: ureq::Error| RegistryError::Unreachable {
            address: address.to_owned(),
            cause: error.to_string(),
        };
        let url = format!("{address}{path}");
        let mut response = match body {
            None => self.authorized(self.agent.get(&url), address)?.call(),
            Some(body) => {
                let request = self
                    .authorized(self.agent.post(&url), address)?
                    .header("Content-Type", CONTENT_TYPE);
                request.send(body.to_string())
            }
        }
        .map_err(unreachable)?;
        let status = response.status().as_u16();
        let text = response
            .body_mut()
            .with_config()
            .limit(MAX_RESPONSE_BYTES)
            .read_to_string();
        let text = text.map_err(unreachable)?;
        let reply: Option<Value> = serde_json::from_str(&text).ok();
        match (status, reply) {
            (200..300, Some(reply)) => Ok(reply),
            (status, reply) => Err(response_error(what, status, reply.as_ref())),
        }
    }

    fn authorized<B>(&self, mut request: ureq::RequestBuilder<B>, address: &str) -> Result<ureq::RequestBuilder<B>> {
        for (name, value) in &self.headers {
            request = request.header(*name, value);
        }
        if let Some(authorization) = &self.authorization {
            request = request.header("Authorization", authorization.header(&self.agent, address)?);
        }
        Ok(request.header("Accept", CONTENT_TYPE))
    }
}

fn with_normalize(path: String, normalize: bool) -> String {
    if normalize { path + "?normalize=true" } else { path }
}

fn response_error(what: &str, status: u16, reply: Option<&Value>) -> RegistryError {
    let code = reply.and_then(|reply| reply["error_code"].as_u64());
    let message = reply.and_then(|reply| reply["message"].as_str());
    if status == 404 && code.is_some_and(|code| NOT_FOUND_CODES.contains(&code)) {
        return RegistryError::Missing { what: what.to_owned() };
    }
    let hint = match status {
        401 | 403 => ". Check user, password or token of the registry",
        404 => ". Is this the address of a schema registry? Some have it below a path, such as /apis/ccompat/v7",
        409 => {
            ". Records with earlier versions could not be read with this schema: give new fields a default, or change the compatibility of the subject"
        }
        _ => "",
    };
    RegistryError::Refused {
        what: what.to_owned(),
        status,
        code: code.unwrap_or_else(|| status.into()),
        message: message.unwrap_or("no readable error message").to_owned(),
        hint,
    }
}

fn body(schema: &Schema) -> Value {
    let references = schema
        .references
        .iter()
        .map(|reference| json!({"name": reference.name, "subject": reference.subject, "version": reference.version}));
    let mut body = json!({"schema": schema.text});
    // Old registries support neither `schemaType` nor `references`, so each field is sent only if it is needed.
    if schema.kind != SchemaKind::Avro {
        body["schemaType"] = schema.kind.name().into();
    }
    if !schema.references.is_empty() {
        body["references"] = references.collect();
    }
    body
}

fn schema(reply: &Value) -> Result<Schema> {
    let text = |value: &Value| value.as_str().map(str::to_owned);
    let kind = reply["schemaType"].as_str();
    let kind = SchemaKind::parse(kind).ok_or_else(|| {
        let kind = kind.unwrap_or_default();
        RegistryError::Schema(format!("the schema type `{kind}` is not supported"))
    })?;
    let references = reply["references"].as_array().into_iter().flatten();
    let references = references.filter_map(|reference| {
        Some(Reference {
            name: text(&reference["name"])?,
            subject: text(&reference["subject"])?,
            version: number(&reference["version"])?,
        })
    });
    Ok(Schema {
        kind,
        text: text(&reply["schema"]).ok_or_else(|| incomplete_response("a schema"))?,
        references: references.collect(),
    })
}

fn parse_registration(reply: &Value) -> Result<Registered> {
    Ok(Registered {
        id: number(&reply["id"]).ok_or_else(|| incomplete_response("the schema ID"))?,
        guid: reply["guid"].as_str().and_then(framing::guid),
        version: number(&reply["version"]),
        schema: reply["schema"].is_string().then(|| schema(reply)).transpose()?,
        rules: Rule::parse_all(&reply["ruleSet"]),
    })
}

fn number(value: &Value) -> Option<u32> {
    value.as_u64().and_then(|number| u32::try_from(number).ok())
}

fn incomplete_response(what: &str) -> RegistryError {
    RegistryError::Schema(format!("the response of the schema registry lacks {what}"))
}

/// Returns the URL path of a subject. It is percent-encoded, because a subject may contain any character, even a slash.
fn subject_path(subject: &str) -> String {
    format!("/subjects/{}", utf8_percent_encode(subject, NON_ALPHANUMERIC))
}

impl Backend for Rest {
    fn address(&self) -> String {
        self.addresses.join(",")
    }
    fn by_id(&self, id: SchemaId, subject: &str) -> Result<(Schema, Vec<Rule>)> {
        let path = match id {
            SchemaId::Number(number) if context_of(subject).is_some() => format!(
                "/schemas/ids/{number}?subject={}",
                utf8_percent_encode(subject, NON_ALPHANUMERIC)
            ),
            SchemaId::Number(number) => format!("/schemas/ids/{number}"),
            SchemaId::Guid(_) => format!("/schemas/guids/{id}"),
        };
        let reply = self.request_with_failover("a schema with this ID", &path, None)?;
        Ok((schema(&reply)?, Rule::parse_all(&reply["ruleSet"])))
    }
    fn versions_of(&self, id: SchemaId, subject: &str) -> Result<Vec<(String, u32)>> {
        let (what, context) = ("the subjects of a schema", context_of(subject));
        let id = match id {
            SchemaId::Number(number) => number,
            // A GUID has an ID in each schema context.
            SchemaId::Guid(_) => {
                let reply = self.request_with_failover(what, &format!("/schemas/guids/{id}/ids"), None)?;
                let name = context.map_or(".", |context| context.trim_matches(':'));
                let own = reply.as_array().into_iter().flatten().find(|id| id["context"] == name);
                own.and_then(|own| number(&own["id"]))
                    .ok_or_else(|| incomplete_response("the schema ID"))?
            }
        };
        let scope = context.map(|_| format!("&subject={}", utf8_percent_encode(subject, NON_ALPHANUMERIC)));
        let path = format!("/schemas/ids/{id}/versions?deleted=true{}", scope.unwrap_or_default());
        let reply = self.request_with_failover(what, &path, None)?;
        let pair = |entry: &Value| Some((entry["subject"].as_str()?.to_owned(), number(&entry["version"])?));
        Ok(reply.as_array().into_iter().flatten().filter_map(pair).collect())
    }
    fn register(&self, subject: &str, schema: &Schema, normalize: bool) -> Result<Registered> {
        let what = format!("to register this schema under the subject `{subject}`");
        let path = format!("{}/versions", subject_path(subject));
        parse_registration(&self.request_with_failover(&what, &with_normalize(path, normalize), Some(&body(schema)))?)
    }
    fn find(&self, subject: &str, schema: &Schema, normalize: bool) -> Result<Registered> {
        let what = format!("this schema under the subject `{subject}`");
        parse_registration(&self.request_with_failover(
            &what,
            &with_normalize(subject_path(subject), normalize),
            Some(&body(schema)),
        )?)
    }
    fn version(&self, subject: &str, version: Option<u32>) -> Result<Registered> {
        // Include soft-deleted versions, because the schema of an old record may still reference a deleted version.
        let query = if version.is_some() { "?deleted=true" } else { "" };
        let version = version.map_or_else(|| "latest".to_owned(), |version| version.to_string());
        let what = format!("version {version} of the subject `{subject}`");
        let path = format!("{}/versions/{version}{query}", subject_path(subject));
        parse_registration(&self.request_with_failover(&what, &path, None)?)
    }
}
