//! The last lines of a deployment, which say where to find the application.

use super::style::Tone;
use super::{one_line, short_name};
use common::Name;
use std::time::Duration;

/// A service with a range of ports would fill the screen.
const SHOWN_PER_SERVICE_MAX: usize = 5;

/// A URL or a published port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Endpoint {
    pub(crate) service: Name,
    pub(crate) address: String,
    /// Why it doesn't work yet.
    pub(crate) problem: Option<String>,
}

pub(crate) fn summary(stack: &Name, endpoints: &[Endpoint], took: Duration) -> String {
    let headline = format!("{} is running", Tone::Strong.paint(stack.as_str()));
    let took = Tone::Faint.paint(&format!("({:.1}s)", took.as_secs_f64()));

    if let [only] = endpoints
        && only.problem.is_none()
    {
        return format!("{headline} at {} {took}\n", Tone::Link.paint(&only.address));
    }

    let name_of = |it: &Endpoint| short_name(it.service.as_str(), Some(stack)).to_owned();
    let width = endpoints.iter().map(|it| name_of(it).len()).max();
    let width = width.unwrap_or_default();

    let mut text = format!("{headline} {took}\n");
    for of_service in endpoints.chunk_by(|a, b| a.service == b.service) {
        let name = name_of(&of_service[0]);

        for endpoint in of_service.iter().take(SHOWN_PER_SERVICE_MAX) {
            text += &format!("  {name:width$}  {}\n", describe(endpoint));
        }
        if of_service.len() > SHOWN_PER_SERVICE_MAX {
            let more = of_service.len() - SHOWN_PER_SERVICE_MAX;
            text += &format!("  {name:width$}  and {more} more\n");
        }
    }
    text
}

fn describe(endpoint: &Endpoint) -> String {
    let address = Tone::Link.paint(&endpoint.address);
    match &endpoint.problem {
        None => address,
        Some(problem) => format!("{address}: {} (see `skep domain ls`)", one_line(problem)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;

    #[test]
    fn a_single_address_fits_into_the_headline() {
        let endpoint = |service: &str, address: &str, problem: Option<&str>| Endpoint {
            service: service.parse().unwrap(),
            address: address.to_owned(),
            problem: problem.map(str::to_owned),
        };
        let all = [
            endpoint("shop_web", "https://shop.local", None),
            endpoint(
                "shop_web",
                "https://shop.example",
                Some("no certificate yet"),
            ),
            endpoint("shop_db", "10.0.0.1:5432", None),
        ];

        let stack = "shop".parse().unwrap();
        let of = |count| summary(&stack, &all[..count], Duration::from_millis(4_200));
        expect![[r#"
            shop is running (4.2s)
            shop is running at https://shop.local (4.2s)
            shop is running (4.2s)
              web  https://shop.local
              web  https://shop.example: no certificate yet (see `skep domain ls`)
              db   10.0.0.1:5432
        "#]]
        .assert_eq(&[0, 1, 3].map(of).concat());
    }
}
