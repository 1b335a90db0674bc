//! Compares calls with OpenAPI documents: the published one of the key manager API, and ours of the
//! admin API. It knows only the keywords that these two use.

use consigner_testkit::need;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};

static ADMIN_API: LazyLock<Document> = LazyLock::new(|| {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/admin-api.yaml");
    Document {
        is_closed: true,
        ..Document::read(&file)
    }
});

static IS_ENABLED: AtomicBool = AtomicBool::new(false);

/// Runs tests of the quick suite again, this time with their [`check`]s, which need the
/// specification.
pub fn with_specification(tests: &[fn()]) {
    need::vectors("openapi/keymanager");
    IS_ENABLED.store(true, Ordering::Relaxed);
    tests.iter().for_each(|test| test());
}

/// Under [`with_specification`], compares an answer with a file of the specification.
pub fn check(file: &str, method: &str, answer: &super::Answer) {
    if IS_ENABLED.load(Ordering::Relaxed) {
        Document::read(&need::vectors("openapi/keymanager/apis").join(file)).check(method, answer);
    }
}

/// Our own document of the admin API.
pub fn admin_api() -> &'static Value {
    &ADMIN_API.root
}

/// Compares a call with the document of the admin API, if that has the operation. Every field must
/// be documented.
pub fn check_admin_call(method: &str, path: &str, request: &[u8], answer: &super::Answer) {
    let operation = &admin_api()["paths"][path][method.to_ascii_lowercase()];
    if operation.is_null() {
        return;
    }

    let is_success = (200..300).contains(&answer.status);
    let status = if is_success {
        answer.status.to_string()
    } else {
        "default".to_owned()
    };
    let (_, response) = ADMIN_API.resolve(&operation["responses"][status]);
    let media_type = answer.content_type().split(';').next().unwrap();
    let content = &response["content"][media_type];
    assert!(
        !content.is_null(),
        "{method} {path}: {} as {media_type} is not documented",
        answer.status
    );

    let mut bodies = vec![(&content["schema"], answer.body.as_bytes(), "answer")];
    if is_success && !request.is_empty() {
        bodies.push((
            &operation["requestBody"]["content"]["application/json"]["schema"],
            request,
            "request",
        ));
    }

    for (schema, body, name) in bodies {
        // Some tests send JSON with a byte-order mark.
        if let Some(value) = serde_json::from_slice(body)
            .ok()
            .filter(|_| !schema.is_null())
        {
            ADMIN_API
                .fits(schema, &value, name)
                .unwrap_or_else(|why| panic!("{method} {path}: {why}"));
        }
    }
}

/// One document of a specification and what it refers to.
#[derive(Clone)]
struct Document {
    path: PathBuf,
    root: Arc<Value>,
    /// Whether an object that lists its properties may have no others.
    is_closed: bool,
}

impl Document {
    fn read(path: &Path) -> Self {
        let text =
            std::fs::read_to_string(path).unwrap_or_else(|why| panic!("{}: {why}", path.display()));
        Self {
            path: path.to_owned(),
            root: Arc::new(serde_saphyr::from_str(&text).unwrap()),
            is_closed: false,
        }
    }

    /// Checks an answer of an operation: the status must be documented, and the body fit.
    fn check(&self, method: &str, answer: &super::Answer) {
        let responses = &self.root[method]["responses"];
        let response = &responses[answer.status.to_string()];
        assert!(
            !response.is_null(),
            "{method}: status {} is not documented: {}",
            answer.status,
            answer.body
        );

        let (document, response) = self.resolve(response);
        let schema = &response["content"]["application/json"]["schema"];
        assert!(
            !schema.is_null(),
            "{method} {} has no schema",
            answer.status
        );
        document.fits(schema, &answer.json(), "body").unwrap();
    }

    /// Follows `$ref`, which may lead into another document.
    fn resolve(&self, node: &Value) -> (Self, Value) {
        let Some(reference) = node["$ref"].as_str() else {
            return (self.clone(), node.clone());
        };

        let (file, pointer) = reference.split_once('#').unwrap_or((reference, ""));
        let document = if file.is_empty() {
            self.clone()
        } else {
            Self::read(&self.path.parent().unwrap().join(file))
        };
        let found = document
            .root
            .pointer(pointer)
            .unwrap_or_else(|| panic!("{reference} leads nowhere"))
            .clone();
        document.resolve(&found)
    }

    fn fits(&self, schema: &Value, value: &Value, at: &str) -> Result<(), String> {
        let (document, schema) = self.resolve(schema);
        if let Some(choices) = schema["anyOf"].as_array() {
            let errors: Option<Vec<_>> = choices
                .iter()
                .map(|choice| document.fits(choice, value, at).err())
                .collect();
            return errors.map_or(Ok(()), |errors| Err(errors.join(", and ")));
        }

        let types = schema["type"]
            .as_array()
            .map_or(std::slice::from_ref(&schema["type"]), Vec::as_slice);
        if !types.iter().any(|name| has_type(value, name)) {
            return Err(format!("{at}: {value} is no {}", schema["type"]));
        }
        if schema["enum"]
            .as_array()
            .is_some_and(|allowed| !allowed.contains(value))
        {
            return Err(format!("{at}: {value} is none of {}", schema["enum"]));
        }

        if schema["pattern"] == "^0x[a-fA-F0-9]{96}$" {
            let digits = value
                .as_str()
                .unwrap()
                .strip_prefix("0x")
                .unwrap_or_default();
            assert!(
                digits.len() == 96 && digits.bytes().all(|byte| byte.is_ascii_hexdigit()),
                "{at}: {value}"
            );
        } else {
            assert!(
                schema["pattern"].is_null(),
                "{at}: pattern {} is not known here",
                schema["pattern"]
            );
        }

        for required in schema["required"].as_array().into_iter().flatten() {
            if value[required.as_str().unwrap()].is_null() {
                return Err(format!("{at}: {required} is missing in {value}"));
            }
        }

        for (name, inner) in value.as_object().into_iter().flatten() {
            match schema["properties"]
                .get(name)
                .or_else(|| schema.get("additionalProperties"))
            {
                Some(property) => document.fits(property, inner, &format!("{at}.{name}"))?,
                None if self.is_closed && schema["properties"].is_object() => {
                    return Err(format!("{at}.{name} is not documented"));
                }
                None => {}
            }
        }

        for (index, item) in value.as_array().into_iter().flatten().enumerate() {
            document.fits(&schema["items"], item, &format!("{at}[{index}]"))?;
        }
        Ok(())
    }
}

fn has_type(value: &Value, name: &Value) -> bool {
    match name.as_str() {
        Some("object") => value.is_object(),
        Some("array") => value.is_array(),
        Some("string") => value.is_string(),
        Some("integer") => value.is_u64() || value.is_i64(),
        Some("boolean") => value.is_boolean(),
        Some("null") => value.is_null(),
        _ => panic!("type {name} is not known here"),
    }
}
