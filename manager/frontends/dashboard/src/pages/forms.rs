//! Buttons, each in a form of its own. A read-only visitor gets none.

use super::widgets::prose;
use crate::actions::{ACCEPTS_RISKS, Action};
use crate::fields::Fields;
use crate::session::Session;
use crate::view::View;
use maud::{Markup, html};
use std::fmt::Display;

#[must_use]
pub(super) struct Button {
    action: Action,
    label: String,
    subject: String,
    value: Option<String>,
    inputs: Markup,
    question: Option<String>,
    is_primary: bool,
}

impl Button {
    pub(super) fn new(action: Action, subject: impl Display, label: &str) -> Button {
        Button {
            action,
            label: label.to_owned(),
            subject: subject.to_string(),
            value: None,
            inputs: html! {},
            question: None,
            is_primary: false,
        }
    }

    pub(super) fn value(mut self, value: impl Display) -> Button {
        self.value = Some(value.to_string());
        self
    }

    /// Adds fields that the visitor fills in.
    pub(super) fn inputs(mut self, inputs: Markup) -> Button {
        self.inputs = inputs;
        self
    }

    /// The browser asks this before it sends the form.
    pub(super) fn question(mut self, question: String) -> Button {
        self.question = Some(question);
        self
    }

    pub(super) fn primary(mut self, is_primary: bool) -> Button {
        self.is_primary = is_primary;
        self
    }

    pub(super) fn render(self, session: &Session) -> Markup {
        html! {
            @if session.is_admin() {
                form method="post" data-action=(self.action.name()) {
                    (token(session))
                    (hidden("action", self.action.name()))
                    (hidden("subject", &self.subject))
                    @if let Some(value) = &self.value { (hidden("value", value)) }
                    (self.inputs)
                    button.primary[self.is_primary] data-confirm=[self.question] { (self.label) }
                }
            }
        }
    }
}

pub(super) fn hidden(name: &str, value: &str) -> Markup {
    html! { input type="hidden" name=(name) value=(value); }
}

pub(super) fn token(session: &Session) -> Markup {
    hidden("token", &session.form_token())
}

/// Shows the risks of an action, and offers to send its form again.
pub(crate) fn confirmation(view: &View, form: &Fields, risks: &[String]) -> Markup {
    html! {
        section.message #confirmation {
            h1 { "Nothing has changed yet" }
            @for risk in risks { p.problem.bad { (prose(risk)) } }
            form.actions method="post" {
                @for (name, value) in form.iter() {
                    @if name != ACCEPTS_RISKS { (hidden(name, value)) }
                }
                a.button href={ "." (view.path()) } { "Cancel" }
                button.danger name=(ACCEPTS_RISKS) value=(risks.join("\n")) { "Do it anyway" }
            }
        }
    }
}
