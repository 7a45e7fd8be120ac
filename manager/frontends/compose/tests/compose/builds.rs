//! `build` in all its forms, and the images that a deployment builds.

use crate::support::{DIRECTORY, MemoryFiles, check, request};
use compose::spec::BuildMode;
use expect_test::expect;
use std::path::Path;

#[test]
fn short_and_long_form() {
    check(
        &[
            (
                "compose.yml",
                "services:
  a: {build: ./a}
  b: {image: 'b:1', build: {context: 'https://host/b.git', args: [TAG, UNSET, X=1], ssh: [a]}}
  c: {build: {dockerfile_inline: FROM scratch}}
",
            ),
            (
                "compose.more.yml",
                "services:\n  a: {build: {target: final, args: {X: 2}}}\n",
            ),
        ],
        expect![[r#"
            name: demo
            services:
              a:
                build:
                  args:
                    X: 2
                  context: "/srv/my stack: one/a"
                  target: final
                image: demo-a
              b:
                build:
                  args:
                    TAG: "7"
                    X: "1"
                  context: https://host/b.git
                image: b:1
              c:
                build:
                  context: "/srv/my stack: one"
                  dockerfile_inline: FROM scratch
                image: demo-c
            warning: compose.yml:3:85: `ssh` is ignored: pass the key as one of the build's `secrets`
        "#]],
    );
}

#[test]
fn a_deployment_builds_images_that_exist_nowhere() {
    let text = "services:
  known: {image: known, build: .}
  missing: {image: missing, build: .}
  missing-too: {image: 'missing:latest', build: .}
  pushed: {image: me/pushed, build: .}
  always: {image: me/always, build: ./always, pull_policy: build}
  redis: {image: redis}
";
    let files = MemoryFiles::of(&[("compose.yml", text)]);
    let loaded = compose::load(&request(&["compose.yml"]), &files).expect("the file is valid");
    let existing = ["docker.io/library/known:latest".to_owned()].into();
    for (mode, due, pulled) in [
        (BuildMode::Needed, "missing:latest me/always", "me/pushed"),
        (
            BuildMode::Always,
            "known missing:latest me/always me/pushed",
            "",
        ),
        (BuildMode::Never, "", "missing:latest me/always me/pushed"),
    ] {
        let builds = compose::spec::builds(&loaded, mode, &existing);
        let names: Vec<&str> = builds.due.iter().map(|it| it.image.as_given()).collect();
        assert_eq!(names.join(" "), due, "{mode:?}");
        let names: Vec<&str> = builds.pulled.iter().map(|it| it.as_given()).collect();
        assert_eq!(names.join(" "), pulled, "{mode:?}");
    }
    let always = loaded.project.services["always"]
        .build
        .as_ref()
        .expect("it has `build`");
    assert_eq!(always.context, Path::new(DIRECTORY).join("always"));
}
