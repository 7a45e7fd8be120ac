//! Finds the images that a Dockerfile uses. Errors are left to the builder.

use crate::passes::interpolate::expand;
use common::image::ImageRef;
use std::collections::{BTreeMap, BTreeSet};

/// Returns the images in `FROM`, `COPY --from`, `RUN --mount` and `# syntax`, up to the stage
/// `target`. `arguments` are the values of `--build-arg`.
pub fn base_images(
    dockerfile: &str,
    arguments: &BTreeMap<String, String>,
    target: &str,
) -> BTreeSet<ImageRef> {
    let mut names: Vec<String> = syntax(dockerfile).into_iter().collect();
    let mut stages = BTreeSet::from(["scratch".to_owned()]);
    let mut variables = arguments.clone();
    for line in instructions(dockerfile) {
        let Ok(line) = expand(&line, &|name| variables.get(name).cloned()) else {
            continue;
        };
        let line = line.text.replace(['"', '\''], "");
        let words: Vec<&str> = line.split_whitespace().collect();
        let Some((command, words)) = words.split_first() else {
            continue;
        };

        let flag_count = words.iter().take_while(|it| it.starts_with("--")).count();
        let (flags, words) = words.split_at(flag_count);
        let is_image =
            |it: &&str| !stages.contains(&it.to_lowercase()) && it.parse::<u32>().is_err();
        match (command.to_uppercase().as_str(), words) {
            ("ARG", _) => {
                for (name, value) in words.iter().filter_map(|it| it.split_once('=')) {
                    variables
                        .entry(name.to_owned())
                        .or_insert_with(|| value.to_owned());
                }
            }
            // Python in a here-document.
            ("FROM", [_, "import", ..]) => {}
            ("FROM", _) if stages.contains(&target.to_lowercase()) => break,
            ("FROM", [image, stage @ ..]) => {
                if is_image(image) {
                    names.push((*image).to_owned());
                }
                if let Some(stage) = stage.last() {
                    stages.insert(stage.to_lowercase());
                }
            }
            ("COPY" | "RUN", _) => {
                let options = flags.iter().flat_map(|it| it.split(','));
                let sources = options.filter_map(|it| Some(it.split_once("from=")?.1));
                names.extend(sources.filter(is_image).map(str::to_owned));
            }
            _ => {}
        }
    }

    names.iter().filter_map(|it| it.parse().ok()).collect()
}

/// Returns the image that interprets the Dockerfile, from the directive `# syntax=IMAGE`.
fn syntax(dockerfile: &str) -> Option<String> {
    let mut directives = dockerfile
        .lines()
        .map_while(|it| it.strip_prefix('#')?.split_once('='));
    directives
        .find(|(name, _)| name.trim() == "syntax")
        .map(|(_, image)| image.trim().to_owned())
}

/// Removes comments, and joins the lines that end with a backslash.
fn instructions(dockerfile: &str) -> Vec<String> {
    let lines = dockerfile
        .lines()
        .filter(|it| !it.trim_start().starts_with('#'));
    let lines: Vec<&str> = lines.map(str::trim_end).collect();
    lines
        .join("\n")
        .replace("\\\n", "")
        .lines()
        .map(str::to_owned)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn images_are_found_but_not_stages() {
        for (dockerfile, expected) in [
            ("FROM scratch", ""),
            (
                "# syntax=docker/dockerfile:1\n# FROM a\nfrom b:1\r\n",
                "b:1 docker/dockerfile:1",
            ),
            (
                "FROM --platform=$BUILDPLATFORM \\\n a AS Build\nFROM build\nCOPY --from=0 / /",
                "a",
            ),
            (
                "FROM node AS node\nCOPY --from=node / /\nCOPY --from=b / /",
                "b node",
            ),
            (
                "FROM a\nRUN --mount=type=bind,from=b,target=/b sync --from=c",
                "a b",
            ),
            (
                "ARG NAME=\"a\" TAG=1\nFROM ${NAME}:$TAG${SLIM:--slim}",
                "a:2-slim",
            ),
            ("FROM a\nRUN python <<END\nfrom os import path\nEND", "a"),
            ("FROM a AS last\nCOPY --from=b / /\nFROM c", "a b"),
        ] {
            let arguments = [("TAG".to_owned(), "2".to_owned())].into();
            let found = base_images(dockerfile, &arguments, "last");
            let found: Vec<&str> = found.iter().map(ImageRef::as_given).collect();
            assert_eq!(found.join(" "), expected, "{dockerfile}");
        }
    }
}
