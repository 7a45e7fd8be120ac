//! Parts of pages, rendered without hosts from the states of the core's scenarios.

mod data;
mod health;
#[path = "../../../../../core/tests/shared/invariants.rs"]
mod invariants;
#[path = "../../../../../core/tests/scenarios/health/states.rs"]
mod states;
#[expect(dead_code, unused_imports, reason = "the core's tests use the rest")]
#[path = "../../../../../core/tests/scenarios/world/mod.rs"]
mod world;

use crate::session::Session;
use crate::{Calls, Login, Manager, Role};
use common::domains::CertifiedKey;
use common::status::volume::VolumeView;
use manager_core::status;
use maud::Markup;
use std::sync::Arc;
use world::World;

/// A manager that gives each visitor this role, and answers no call.
#[derive(Debug)]
struct FakeManager(Role);

impl Manager for FakeManager {
    fn login(&self, _: &str) -> Option<Login> {
        Some(Login {
            role: self.0,
            calls: self.own_calls(),
        })
    }

    fn own_calls(&self) -> Calls {
        Calls::new(tower::service_fn(|_| std::future::pending()))
    }

    fn certificate(&self, _: Option<&str>) -> Option<CertifiedKey> {
        None
    }
}

fn session(role: Role) -> Session {
    let manager: Arc<dyn Manager> = Arc::new(FakeManager(role));
    Session::find(&manager, "token", "skep.local").expect("each token is valid")
}

fn world_after(commands: &str) -> World {
    world::after(&states::scenario(commands))
}

fn volumes(world: &World) -> Vec<VolumeView> {
    status::volume_views(world.view(), &[]).expect("it names no volume")
}

/// Returns what a visitor reads, with a line for each block. A button is in brackets, and a card
/// begins with its colour.
fn text_of(markup: &Markup) -> String {
    let mut text = String::new();

    for part in markup.0.split('<').skip(1) {
        let (tag, content) = part.split_once('>').expect("each tag ends");
        let name = tag.split(' ').next().unwrap_or_default();

        if let Some(tone) = tag.strip_prefix("article class=\"problem ") {
            text += &format!("({}) ", tone.trim_end_matches('"'));
        }
        text += match name {
            "/h2" | "/h3" | "/p" | "/li" | "/dd" | "/div" | "/tr" => "\n",
            "/td" | "/th" | "/dt" | "/option" | "/summary" => "  ",
            "li" => "- ",
            "code" | "/code" => "`",
            _ => "",
        };
        if name == "button" || tag.starts_with("a class=\"button\"") {
            text += &format!("[{content}] ");
        } else {
            text += content;
        }
    }

    let lines = text.lines().map(str::trim).filter(|it| !it.is_empty());
    lines.map(|it| format!("{it}\n")).collect()
}
