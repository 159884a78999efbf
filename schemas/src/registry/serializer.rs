//! The settings of Confluent's serializers. A setting that affects records is applied, rejected or logged as ignored.
use super::Result;
use super::builder::setting_error;
use crate::subject::SubjectName;

/// The settings for unimplemented features, each with the value that disables the feature. That value is accepted.
const UNSUPPORTED: [(&str, &str); 10] = [
    ("use.schema.id", "-1"),
    ("use.schema.guid", ""),
    ("use.latest.with.metadata", ""),
    ("context.name.strategy", "NullContextNameStrategy"),
    ("reference.subject.name.strategy", "DefaultReferenceSubjectNameStrategy"),
    ("rule.executors", ""),
    ("rule.actions", ""),
    ("json.fail.invalid.schema", "false"),
    ("avro.remove.java.properties", "false"),
    ("skip.known.types", "true"),
];

/// The unsupported settings that do not affect the content of a valid record. They cause only a warning.
const WARN_ONLY: [&str; 4] = [
    "reference.subject.name.strategy",
    "json.fail.invalid.schema",
    "avro.remove.java.properties",
    "skip.known.types",
];

/// The default settings of all serdes of a registry. In the arrays, index 0 is for values and index 1 is for keys.
#[derive(Clone, Default)]
pub(crate) struct SerializerSettings {
    pub(crate) application_id: Option<String>,
    pub(crate) auto_register: Option<bool>,
    pub(crate) use_latest: bool,
    pub(crate) normalize: bool,
    pub(crate) subject: [SubjectName; 2],
    pub(crate) id_in_header: [bool; 2],
}

impl SerializerSettings {
    /// Applies a setting. Returns `false` if it is not a serializer setting.
    pub(super) fn set(&mut self, name: &str, value: &str) -> Result<bool> {
        let flag = || {
            value
                .to_lowercase()
                .parse::<bool>()
                .map_err(|_| setting_error(name, "expected `true` or `false`"))
        };
        let class = value.rsplit('.').next().unwrap_or(value);
        let is_key = usize::from(name.starts_with("key."));
        match name {
            "application.id" => self.application_id = Some(value.to_owned()),
            "auto.register.schemas" => self.auto_register = Some(flag()?),
            "use.latest.version" => self.use_latest = flag()?,
            "normalize.schemas" => self.normalize = flag()?,
            "key.subject.name.strategy" | "value.subject.name.strategy" => {
                self.subject[is_key] = strategy(name, class)?
            }
            "subject.name.strategy" => self.subject.fill(strategy(name, class)?),
            "key.schema.id.serializer" | "value.schema.id.serializer" => {
                self.id_in_header[is_key] = match class {
                    "HeaderSchemaIdSerializer" => true,
                    "PrefixSchemaIdSerializer" => false,
                    _ => {
                        return Err(setting_error(
                            name,
                            "expected HeaderSchemaIdSerializer or PrefixSchemaIdSerializer",
                        ));
                    }
                };
            }
            _ => match UNSUPPORTED.iter().find(|(known, _)| *known == name) {
                None => return Ok(false),
                Some((_, disabling_value)) if disabling_value.eq_ignore_ascii_case(class) => {}
                Some(_) if WARN_ONLY.contains(&name) => {
                    tracing::warn!(
                        setting = name,
                        "this serializer setting is not supported and has no effect"
                    );
                }
                Some(_) => return Err(setting_error(name, "this setting is not supported; remove it")),
            },
        }
        Ok(true)
    }
}

fn strategy(name: &str, class: &str) -> Result<SubjectName> {
    match class {
        "TopicNameStrategy" => Ok(SubjectName::Topic),
        "RecordNameStrategy" => Ok(SubjectName::Record),
        "TopicRecordNameStrategy" => Ok(SubjectName::TopicRecord),
        _ => Err(setting_error(
            name,
            "expected TopicNameStrategy, RecordNameStrategy or TopicRecordNameStrategy",
        )),
    }
}
