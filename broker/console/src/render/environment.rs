//! The templates, and the filters and functions that they can use.
//!
//! Every value is escaped for HTML, and its control and bidirectional characters are made visible. The numeric filters
//! show a missing value as "unknown".

use std::borrow::Cow;
use std::sync::LazyLock;

use minijinja::{Environment, Error, ErrorKind, HtmlEscape, State, Value, escape_formatter};

use crate::session::random_token;
use crate::{assets, format};

macro_rules! templates {
    ($($name:literal,)+) => {
        &[$(($name, include_str!(concat!("../../templates/", $name)))),+]
    };
}

const TEMPLATES: &[(&str, &str)] = templates![
    "base.html",
    "broker.html",
    "broker_macros.html",
    "brokers.html",
    "document.html",
    "error.html",
    "icons.html",
    "login.html",
    "macros.html",
    "message.html",
    "acl_confirm.html",
    "acl_form.html",
    "bucket.html",
    "buckets.html",
    "group.html",
    "group_delete.html",
    "group_reset.html",
    "groups.html",
    "groups_macros.html",
    "locks.html",
    "mirrors.html",
    "produce.html",
    "record.html",
    "records.html",
    "records_macros.html",
    "records_tail.html",
    "schema_register.html",
    "schemas.html",
    "schemas_macros.html",
    "security.html",
    "subject.html",
    "transaction.html",
    "transactions.html",
    "tree.html",
    "user_form.html",
    "overview.html",
    "topic.html",
    "topic_add_partitions.html",
    "topic_configuration.html",
    "topic_create.html",
    "topic_delete.html",
    "topic_macros.html",
    "topics.html",
];

pub(super) static ENVIRONMENT: LazyLock<Environment<'static>> = LazyLock::new(|| {
    let mut environment = Environment::new();
    environment.set_loader(|name| {
        let template = TEMPLATES.iter().find(|template| template.0 == name);
        Ok(template.map(|template| template.1.to_owned()))
    });
    environment.set_formatter(|out, state, value| {
        let text = value.as_str().filter(|_| !value.is_safe());
        match text.map(|text| format::visible(text, &['\n', '\t'])) {
            Some(Cow::Owned(text)) => escape_formatter(out, state, &Value::from(text)),
            _ if value.is_none() => Ok(()),
            _ => escape_formatter(out, state, value),
        }
    });
    environment.add_filter("number", |value: Value| numeric(value, format::number));
    environment.add_filter("bytes", |value: Value| numeric(value, format::bytes));
    environment.add_filter("rate", |value: Value| {
        numeric(value, |bytes| format::bytes(bytes) + "/s")
    });
    environment.add_filter("thousandths", |value: Value| {
        numeric(value, format::thousandths)
    });
    environment.add_filter("duration", |value: Value| numeric(value, format::duration));
    environment.add_filter("time", |value: Value| numeric(value, format::time));
    environment.add_filter("plural", |count: usize, noun: &str| {
        format::count(count, noun)
    });
    environment.add_filter("known", |value: Value| {
        match value.is_none() || value.is_undefined() {
            true => unknown(),
            false => value,
        }
    });
    // For names, where line breaks and tabs must be visible too.
    environment.add_filter("line", |text: &str| format::visible(text, &[]).into_owned());
    // For form values, which must return to the broker unchanged.
    environment.add_filter("verbatim", |value: Value| {
        let text = match value.is_none() {
            true => String::new(),
            false => value.to_string(),
        };
        Value::from_safe_string(HtmlEscape(&text).to_string())
    });
    environment.add_function("asset", asset);
    environment.add_function("submission_id", submission_id);
    environment
});

fn unknown() -> Value {
    Value::from_safe_string(r#"<span class="unknown">unknown</span>"#.to_owned())
}

fn numeric<T: TryFrom<Value>>(value: Value, show: fn(T) -> String) -> Value {
    T::try_from(value).map_or_else(|_| unknown(), |number| Value::from(show(number)))
}

fn asset(state: &State<'_, '_>, name: &str) -> Result<String, Error> {
    let missing = || Error::new(ErrorKind::InvalidOperation, format!("no asset {name}"));
    let path = assets::path(name).ok_or_else(missing)?;
    let root = state.lookup("root").unwrap_or_default();
    Ok(format!("{root}{path}"))
}

fn submission_id() -> Result<String, Error> {
    let why = "the system provides no random numbers";
    let id = random_token().ok_or_else(|| Error::new(ErrorKind::InvalidOperation, why))?;
    Ok(id.to_string())
}

#[cfg(test)]
mod tests {
    use minijinja::context;

    use super::*;

    fn render(source: &str, value: impl Into<Value>) -> String {
        let context = context! { value => value.into() };
        let rendered = ENVIRONMENT.render_named_str("test.html", source, context);
        rendered.unwrap()
    }

    #[test]
    fn every_template_compiles_and_obeys_the_content_security_policy() {
        for (name, source) in TEMPLATES {
            ENVIRONMENT.get_template(name).unwrap();
            for inline in [" style=", "<style", "<script>", " onclick=", "|safe"] {
                assert!(!source.contains(inline), "{name} contains {inline}");
            }
        }
    }

    #[test]
    fn users_text_stays_text() {
        let text = "<b>\u{202e}\n";
        assert_eq!(render("{{ value }}", text), "&lt;b&gt;\\u{202e}\n");
        assert_eq!(render("{{ value|line }}", text), r"&lt;b&gt;\u{202e}\n");
        assert_eq!(render("{{ value|verbatim }}", text), "&lt;b&gt;\u{202e}\n");
    }

    #[test]
    fn a_missing_number_is_not_zero() {
        for filter in ["number", "bytes", "rate", "duration", "time", "known"] {
            let source = format!("{{{{ value|{filter} }}}}");
            assert!(render(&source, ()).contains("unknown"), "{filter}");
            assert!(render(&source, 0).contains('0'), "{filter}");
        }
    }
}
