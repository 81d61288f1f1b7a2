//! The fields of a form, and what is wrong with them.

use maud::{Html, html};

use crate::domain::FieldError;

/// A field.
#[derive(Debug, Clone, Copy)]
pub(super) struct Field {
    /// Its name in the request, and its id in the page.
    pub(super) name: &'static str,
    /// The visible label.
    pub(super) label: &'static str,
    /// A hint on how to fill the field in.
    pub(super) hint: Option<&'static str>,
}

/// What the control of a field tells a screen reader.
pub(super) struct Aria {
    /// `aria-invalid`.
    pub(super) invalid: Option<&'static str>,
    /// `aria-describedby`.
    pub(super) described_by: Option<String>,
}

impl Field {
    /// The field: its label, its hint, what is wrong with it, and its control.
    pub(super) fn html(self, errors: &[FieldError], control: impl FnOnce(&Aria) -> Html) -> Html {
        let Self { name, label, hint } = self;
        let error = errors.iter().find(|error| error.field == name);
        let about = [hint.map(|_| format!("{name}-hint")), error.map(|_| format!("{name}-error"))];
        let about: Vec<_> = about.into_iter().flatten().collect();
        let described_by = (!about.is_empty()).then(|| about.join(" "));
        html! {
            div.field {
                label for=(name) { (label) }
                @if let Some(hint) = hint { p.hint id={ (name) "-hint" } { (hint) } }
                @if let Some(error) = error {
                    p.field-error id={ (name) "-error" } { (self.sentence(error)) }
                }
                (control(&Aria { invalid: error.map(|_| "true"), described_by }))
            }
        }
    }

    fn sentence(self, error: &FieldError) -> String {
        format!("{} {}", self.label, error.message)
    }
}

/// A list of all errors, each linked to its field.
pub(super) fn error_summary(fields: &[Field], errors: &[FieldError]) -> Html {
    let field = |error: &FieldError| fields.iter().find(|field| field.name == error.field);
    html! {
        ul {
            @for (error, field) in errors.iter().filter_map(|error| Some((error, field(error)?))) {
                li { a href={ "#" (field.name) } { (field.sentence(error)) } }
            }
        }
    }
}
